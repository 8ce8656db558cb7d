//! The far node's side: runs a request that another gateway has handed over.
use super::Remote;
use super::choice::{keys, needs_pd_nearby};
use crate::transactions::resolver::ReadContext;
use crate::{CallOptions, ScanOptions, ServiceError, StoppedBy, TxnScanPage};
use serde::Serialize;
use troupe_types::codec::encoded_bytes;
use troupe_types::command::SMALL_READ;
use troupe_types::txn::session::{CommittedBy, OneShot};
use troupe_types::txn::whole::{Declined, WholeReply, WholeRequest};
use troupe_types::{Class, Code, Key, KeyRange, Timestamp};

fn is_small(reply: &impl Serialize) -> bool {
    encoded_bytes(reply) as u64 <= SMALL_READ
}

fn had_no_effect(error: &ServiceError) -> bool {
    matches!(error.code.class(), Class::Retry | Class::Conflict)
}

fn too_large(read_ts: Timestamp) -> WholeReply {
    WholeReply::Declined(Declined::TooLarge { read_ts })
}

impl Remote {
    /// Runs `request` here, and never hands it on. It declines if the gateway has misjudged the places,
    /// which the gateway would otherwise never learn.
    pub(crate) async fn serve(
        &self,
        request: WholeRequest,
        options: &CallOptions,
    ) -> Result<WholeReply, ServiceError> {
        let is_stopping = self.is_stopping.subscribe();
        if *is_stopping.borrow() || !keys(&request).first().is_some_and(|key| self.leads(key)) {
            return Ok(WholeReply::Declined(Declined::NotLeader));
        }
        let has_lane = || keys(&request).into_iter().all(|key| self.client.lane.serves(key));
        if needs_pd_nearby(&request) && self.client.distance_to_pd().is_some() && !has_lane() {
            return Ok(WholeReply::Declined(Declined::PdIsFar));
        }
        match request {
            WholeRequest::Txn(request) => self.serve_txn(request, options).await,
            WholeRequest::Get { keys } => self.serve_get(&keys, options).await,
            WholeRequest::Scan { range, limit, max_bytes, reverse, keys_only } => {
                let max_bytes = max_bytes.min(SMALL_READ);
                self.serve_scan(
                    range,
                    ScanOptions { limit, max_bytes, reverse, keys_only },
                    options,
                )
                .await
            }
            WholeRequest::Etcd(call) => self.serve_etcd(call, options).await.map(WholeReply::Etcd),
        }
    }

    /// Declines further requests, and returns once the running ones have ended.
    pub(crate) async fn stop_serving(&self) {
        self.is_stopping.send_replace(true);
        self.is_stopping.closed().await;
    }

    fn leads(&self, key: &Key) -> bool {
        let local = &self.client.local;
        let region = local.region_of(key).map(|(_, region)| region.id);
        region.is_some_and(|region| local.leaseholder(region, self.client.now()).is_some())
    }

    async fn serve_txn(
        &self,
        request: OneShot,
        options: &CallOptions,
    ) -> Result<WholeReply, ServiceError> {
        let mut is_stopping = self.is_stopping.subscribe();
        let stops = async { drop(is_stopping.wait_for(|it| *it).await) };
        let fits = |results: &[_]| is_small(&results);
        let outcome = match self.coordinator.run_one_shot_if(request, fits, stops, options).await {
            Ok(outcome) => outcome,
            // It may have given up early, so the gateway goes on waiting in its place.
            Err(error) if *is_stopping.borrow() && had_no_effect(&error) => {
                return Ok(WholeReply::Declined(Declined::NotLeader));
            }
            Err(error) => return Err(error),
        };
        // Sums may commit before their results are known, and must then be returned at any size.
        if outcome.committed_by == CommittedBy::Nothing && !is_small(&outcome.results) {
            return Ok(too_large(outcome.commit_ts));
        }
        Ok(WholeReply::Outcome(outcome))
    }

    async fn serve_get(
        &self,
        keys: &[Key],
        options: &CallOptions,
    ) -> Result<WholeReply, ServiceError> {
        let read = async |mut context: ReadContext| {
            context.max_bytes = context.max_bytes.min(SMALL_READ);
            match self.reader.read_rows(keys, &context, options).await {
                Ok(rows) => Ok(WholeReply::Values { rows, read_ts: context.ts() }),
                Err(error) if error.code == Code::TooLarge => Ok(too_large(context.ts())),
                Err(error) => Err(error),
            }
        };
        let lane = &self.client.lane;
        if keys.iter().all(|key| lane.serves(key))
            && let Some(reply) = lane.read(|ts| read(self.reader.context(ts).in_lane())).await?
        {
            return Ok(reply);
        }
        read(self.reader.context(self.oracle.timestamp(options).await?)).await
    }

    async fn serve_scan(
        &self,
        range: KeyRange,
        scan: ScanOptions,
        options: &CallOptions,
    ) -> Result<WholeReply, ServiceError> {
        let TxnScanPage { rows, rest, stopped_by, read_ts, .. } =
            self.reader.scan(range, scan, None, options).await?;
        let is_whole = matches!(stopped_by, StoppedBy::End | StoppedBy::Limit) && is_small(&rows);
        Ok(if is_whole { WholeReply::Page { rows, rest, read_ts } } else { too_large(read_ts) })
    }
}
