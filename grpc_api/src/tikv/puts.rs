//! Runs small puts that arrive together and go to the same Region as a single write. They may be in
//! one batch, or be unary calls on any connections. They are concurrent, so any order is valid.
use super::failure::{Failure, Fallible};
use super::record::Subject;
use super::{Method, raw, run, run_as, unary};
use crate::call::{Call, Client};
use crate::exchange::Exchange;
use crate::proto::errorpb;
use crate::proto::kvrpcpb::{RawBatchPutRequest, RawPair, RawPutRequest, RawPutResponse};
use crate::shared::Shared;
use crate::view::{self, View};
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tonic::Status;
use troupe_actors::client::memory::MemoryShare;

/// A group fits in the smallest Raft entry that can be configured.
const MAX_GROUP_BYTES: usize = 32 << 10;
/// The size of a put in an entry, apart from its key and value.
const PUT_OVERHEAD_BYTES: usize = 32;

/// A put. `id` says where its response goes.
pub(super) struct Put<T> {
    pub(super) id: T,
    pub(super) client: Rc<Client>,
    pub(super) request: RawPutRequest,
}

type Answer<T> = (T, Result<RawPutResponse, Status>);

impl<T> Put<T> {
    fn bytes(&self) -> usize {
        self.request.key.len() + self.request.value.len() + PUT_OVERHEAD_BYTES
    }

    fn region_id(&self) -> u64 {
        self.request.context.as_ref().map_or(0, |it| it.region_id)
    }

    async fn write(self) -> Answer<T> {
        let result = run(self.client.begin(None), self.request, raw::put).await;
        (self.id, result.or_else(Failure::into_response))
    }
}

/// One or more puts that can share a call.
pub(super) struct Group<T> {
    puts: Vec<Put<T>>,
    bytes: usize,
}

pub(super) fn group<T>(puts: Vec<Put<T>>) -> Vec<Group<T>> {
    let (mut open, mut groups) = (BTreeMap::<u64, Group<T>>::new(), Vec::new());
    for put in puts {
        let (region_id, bytes) = (put.region_id(), put.bytes());
        match open.get_mut(&region_id).filter(|group| group.accepts(&put)) {
            Some(group) => {
                group.bytes += bytes;
                group.puts.push(put);
            }
            None => groups.extend(open.insert(region_id, Group { puts: vec![put], bytes })),
        }
    }
    groups.extend(open.into_values());
    groups
}

impl<T> Group<T> {
    fn accepts(&self, put: &Put<T>) -> bool {
        let first = &self.puts[0];
        self.bytes + put.bytes() <= MAX_GROUP_BYTES
            && first.request.context == put.request.context
            && first.request.cf == put.request.cf
            && first.client.can_act_for(&put.client)
    }

    pub(super) fn len(&self) -> usize {
        self.puts.len()
    }

    pub(super) fn into_puts(self) -> impl Iterator<Item = Put<T>> {
        self.puts.into_iter()
    }

    fn as_batch(&self) -> RawBatchPutRequest {
        let (puts, first) = (self.puts.iter().map(|put| &put.request), &self.puts[0].request);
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
    fn report_load(&self, shared: &Shared, view: View) {
        let region = view::region_id(self.puts[0].region_id());
        let mut keys = self.puts[1..].iter().map(|put| view.stored(put.request.key.clone()));
        shared.parts.service.count_writes(region, &mut keys);
    }

    /// In a batch, only the first put gets the current Regions, whose keys may be long.
    fn refuse(self, mut error: Box<errorpb::Error>) -> Vec<Answer<T>> {
        let answer = |put: Put<T>| {
            let response = RawPutResponse::with_region_error(error.clone());
            if put.client.is_batch() {
                error.epoch_not_match.iter_mut().for_each(|it| it.current_regions.clear());
            }
            (put.id, Ok(response))
        };
        self.into_puts().map(answer).collect()
    }

    async fn write_separately(self) -> Vec<Answer<T>> {
        join_all(self.into_puts().map(Put::write)).await
    }

    pub(super) async fn write(self, call: Call) -> Vec<Answer<T>> {
        let (client, view) = (call.client.clone(), call.view());
        let _message = call.message.clone();
        let subject = Subject { requests: self.len() as u64, ..self.puts[0].request.subject() };
        let result = match run_as(subject, Ok(call), self.as_batch(), raw::batch_put).await {
            Ok(_) => {
                self.report_load(&client.shared, view);
                Ok(RawPutResponse::default())
            }
            // Nothing was written, and one bad put must not fail the others.
            Err(failure) if failure.may_concern_one_key() => return self.write_separately().await,
            Err(Failure::Region(error)) => return self.refuse(error),
            Err(unknown) => unknown.into_response(),
        };
        self.into_puts().map(|put| (put.id, result.clone())).collect()
    }
}

/// A unary call, and the memory of its message.
type Unary = (Exchange, Arc<MemoryShare>);

/// Serves unary `RawPut` calls. Those whose message is still on its way hold up no others.
pub(crate) async fn serve_unary(exchanges: Vec<Exchange>) {
    let (mut puts, running) = (Vec::with_capacity(exchanges.len()), FuturesUnordered::new());
    for mut exchange in exchanges {
        exchange.allow_user_data();
        match exchange.request().now_or_never() {
            Some(Ok((request, memory))) => {
                puts.push(Put { client: exchange.client.clone(), id: (exchange, memory), request })
            }
            Some(Err(status)) => exchange.finish(Err(status)),
            None => running.push(serve_late(exchange).boxed_local()),
        }
    }
    group(puts).into_iter().for_each(|group| running.push(serve_group(group).boxed_local()));
    running.collect().await
}

async fn serve_late(mut exchange: Exchange) {
    let result = unary(&mut exchange, raw::put).await;
    exchange.finish(result);
}

async fn serve_group(group: Group<Unary>) {
    let answers = match (group.len() > 1).then(|| group.puts[0].client.try_begin(None)) {
        Some(Ok(call)) => group.write(call).await,
        Some(Err(_)) | None => group.write_separately().await,
    };
    for ((mut exchange, _memory), response) in answers {
        let result = match response {
            Ok(response) => exchange.send(&response).await,
            Err(status) => Err(status),
        };
        exchange.finish(result);
    }
}
