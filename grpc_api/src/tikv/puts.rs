//! Runs the small puts of one batch that go to the same Region as a single write. They are concurrent,
//! so any order is valid.
use super::batch::Answer;
use super::failure::{Failure, Fallible};
use super::{Request, Response, raw, run, start};
use crate::call::Call;
use crate::gateway::Shared;
use crate::proto::errorpb;
use crate::proto::kvrpcpb::{RawBatchPutRequest, RawPair, RawPutRequest, RawPutResponse};
use crate::view;
use futures::future::join_all;
use std::collections::BTreeMap;

/// A group fits in the smallest Raft entry that can be configured.
const MAX_GROUP_BYTES: usize = 32 << 10;
/// The size of a put in an entry, apart from its key and value.
const PUT_OVERHEAD_BYTES: usize = 32;

/// Puts with the same context, and their ids.
#[derive(Default)]
pub(super) struct Group {
    puts: Vec<(u64, RawPutRequest)>,
    bytes: usize,
}

fn size(put: &RawPutRequest) -> usize {
    put.key.len() + put.value.len() + PUT_OVERHEAD_BYTES
}

/// Separates the puts that can be grouped from the other requests.
pub(super) fn group(requests: Vec<(u64, Request)>) -> (Vec<Group>, Vec<(u64, Request)>) {
    let (mut open, mut groups, mut others) =
        (BTreeMap::<u64, Group>::new(), Vec::new(), Vec::new());
    for (id, request) in requests {
        let Request::RawPut(put) = request else {
            others.push((id, request));
            continue;
        };
        let group = open.entry(put.context.as_ref().map_or(0, |it| it.region_id)).or_default();
        if !group.accepts(&put) {
            groups.push(std::mem::take(group));
        }
        group.bytes += size(&put);
        group.puts.push((id, put));
    }
    groups.extend(open.into_values());
    others.extend(groups.extract_if(.., |it| it.puts.len() == 1).flat_map(Group::into_requests));
    (groups, others)
}

impl Group {
    fn accepts(&self, put: &RawPutRequest) -> bool {
        self.puts.first().is_none_or(|(_, first)| {
            self.bytes + size(put) <= MAX_GROUP_BYTES
                && first.context == put.context
                && first.cf == put.cf
        })
    }

    pub(super) fn into_requests(self) -> impl Iterator<Item = (u64, Request)> {
        self.puts.into_iter().map(|(id, put)| (id, Request::RawPut(put)))
    }

    fn as_batch(&self) -> RawBatchPutRequest {
        let (puts, first) = (self.puts.iter().map(|(_, put)| put), &self.puts[0].1);
        let pair = |put: &RawPutRequest| RawPair { key: put.key.clone(), value: put.value.clone() };
        RawBatchPutRequest {
            context: first.context.clone(),
            cf: first.cf.clone(),
            pairs: puts.clone().map(pair).collect(),
            ttls: puts.map(|put| put.ttl).collect(),
            ..Default::default()
        }
    }

    /// The Region has counted one request, but the others matter for splitting it by load.
    fn report_load(&self, shared: &Shared) {
        let region = view::region_id(self.puts[0].1.context.as_ref().map_or(0, |it| it.region_id));
        let mut keys = self.puts[1..].iter().map(|(_, put)| shared.view.stored(put.key.clone()));
        shared.parts.service.count_writes(region, &mut keys);
    }

    /// Only the first put gets the current Regions, whose keys may be long.
    fn refuse(self, mut error: Box<errorpb::Error>) -> Vec<Answer> {
        let answer = |(id, _)| {
            let response = RawPutResponse::with_region_error(error.clone());
            error.epoch_not_match.iter_mut().for_each(|it| it.current_regions.clear());
            (id, Ok(Response::RawPut(response)))
        };
        self.puts.into_iter().map(answer).collect()
    }

    pub(super) async fn write(self, call: Call) -> Vec<Answer> {
        let client = call.client.clone();
        let (env, _message) = (client.shared.env(), call.message.clone());
        let began = env.now();
        let result = match run(Ok(call), self.as_batch(), raw::batch_put).await {
            Ok(_) => {
                self.report_load(&client.shared);
                Ok(RawPutResponse::default())
            }
            Err(Failure::Region(error)) if error.key_not_in_region.is_none() => {
                return self.refuse(error);
            }
            Err(unknown @ Failure::Unknown(_)) => unknown.into_response(),
            // Nothing was written, and one bad put must not fail the others.
            Err(Failure::Region(_) | Failure::Key(_)) => {
                let alone = async |(id, request)| (id, start(client.begin(None), request).await);
                return join_all(self.into_requests().map(alone)).await;
            }
        };
        // `run` has counted the first.
        let took = env.now().since(began);
        self.puts[1..].iter().for_each(|_| env.observer.writes.record(took));
        self.puts.iter().map(|(id, _)| (*id, result.clone().map(Response::RawPut))).collect()
    }
}
