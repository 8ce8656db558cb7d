//! Blind writes of single keys and batches.
use super::KvService;
use crate::routing::{Causes, MAX_CONCURRENT_COMMANDS, RequestOutcome};
use crate::{CallOptions, ServiceError, WriteOutcome};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::{BTreeMap, VecDeque};
use troupe_types::command::RawChange;
use troupe_types::request::{RegionBody, RegionReply};
use troupe_types::{Key, WriteCommand, WriteReply};

/// Size and count limits for one command, well below the limit for a Raft entry. A single larger
/// value gets a command of its own.
const COMMAND_BYTES: usize = 1 << 20;
const COMMAND_CHANGES: usize = 1024;

/// Changes that go into one command, in key order.
type ChangeGroup = Vec<(Key, RawChange)>;

impl KvService {
    /// Writes `changes` unconditionally, grouped by Region. The last change to a key wins.
    pub async fn raw_write(
        &self,
        changes: Vec<(Key, RawChange)>,
        options: &CallOptions,
    ) -> WriteOutcome {
        let fits = self.limits.check_batch(changes.len());
        self.write_if(fits, changes, options).await
    }

    /// Like [`Self::raw_write`], for a client that cannot be told to send fewer changes.
    pub async fn external_raw_write(
        &self,
        changes: Vec<(Key, RawChange)>,
        options: &CallOptions,
    ) -> WriteOutcome {
        let fits = self.reserve_for_keys(changes.len(), options).await;
        self.write_if(fits, changes, options).await
    }

    async fn write_if(
        &self,
        fits: Result<(), ServiceError>,
        changes: Vec<(Key, RawChange)>,
        options: &CallOptions,
    ) -> WriteOutcome {
        let admit = |(key, change): &(Key, RawChange)| self.admit_change(key, change, options);
        if let Err(error) = fits.and_then(|()| changes.iter().try_for_each(admit)) {
            return WriteOutcome::refused(changes[0].0.clone(), error);
        }
        let expires =
            |(_, it): &(Key, RawChange)| matches!(it, RawChange::Put { expires_at: Some(_), .. });
        if changes.iter().any(expires)
            && !self.client.env.is_clock_checked()
            && let Err(error) = Box::pin(self.oracle.wait_for_clock(options)).await
        {
            return WriteOutcome::refused(changes[0].0.clone(), error);
        }
        let options = &self.traced("raw_write", options);
        match changes.first() {
            Some((key, _)) if changes.len() == 1 => {
                self.write_one(key.clone(), changes, options).await
            }
            // Boxed, so that the future of a single write stays small.
            Some(_) | None => Box::pin(self.write_many(changes, options)).await,
        }
    }

    /// Fast path for the common single-key write, which needs no grouping or concurrency.
    async fn write_one(
        &self,
        key: Key,
        change: ChangeGroup,
        options: &CallOptions,
    ) -> WriteOutcome {
        let body = RegionBody::Write(WriteCommand::RawWrite { changes: change });
        let mut causes = Causes::default();
        let error = loop {
            match self.client.send_to_leader(&key, &body, options, &mut causes).await {
                Ok(RequestOutcome::Reply(RegionReply::Write(WriteReply::Done), served_by)) => {
                    return WriteOutcome {
                        written: 1,
                        failed: Vec::new(),
                        served_by: Some(served_by),
                    };
                }
                Ok(RequestOutcome::Reply(other, _)) => break ServiceError::unexpected(&other),
                // A single key cannot span Regions, so only its route has changed. Retry.
                Ok(RequestOutcome::Moved) => {}
                Err(error) => break error,
            }
        };
        WriteOutcome::refused(key, error)
    }

    async fn write_many(
        &self,
        mut changes: Vec<(Key, RawChange)>,
        options: &CallOptions,
    ) -> WriteOutcome {
        // Commands run concurrently, so duplicate keys must be resolved here.
        let overwritten = keep_last_changes(&mut changes);
        let mut outcome = WriteOutcome::default();
        let mut servers = BTreeMap::new();
        let mut groups = VecDeque::new();
        self.group_changes(changes, options, &mut groups, &mut outcome).await;
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < MAX_CONCURRENT_COMMANDS
                && let Some(group) = groups.pop_front()
            {
                running.push(self.write_group(group, options));
            }
            let Some((group, result)) = running.next().await else { break };
            match result {
                Ok(RequestOutcome::Reply(RegionReply::Write(WriteReply::Done), served_by)) => {
                    servers.insert(served_by.region, served_by);
                    let earlier = group.iter().filter_map(|(key, _)| overwritten.get(key));
                    outcome.written += group.len() as u64 + earlier.sum::<u64>();
                }
                Ok(RequestOutcome::Reply(other, _)) => {
                    fail(&mut outcome, group, &ServiceError::unexpected(&other));
                }
                Ok(RequestOutcome::Moved) => {
                    self.group_changes(group, options, &mut groups, &mut outcome).await;
                }
                Err(error) => fail(&mut outcome, group, &error),
            }
        }
        outcome.failed.sort_by(|a, b| a.0.cmp(&b.0));
        let mut servers = servers.into_values();
        outcome.served_by = match (servers.next(), servers.next()) {
            (Some(only), None) if outcome.failed.is_empty() => Some(only),
            (Some(_) | None, _) => None,
        };
        outcome
    }

    async fn write_group(
        &self,
        group: ChangeGroup,
        options: &CallOptions,
    ) -> (ChangeGroup, Result<RequestOutcome, ServiceError>) {
        let anchor = group[0].0.clone();
        let body = RegionBody::Write(WriteCommand::RawWrite { changes: group });
        let result =
            self.client.send_to_leader(&anchor, &body, options, &mut Causes::default()).await;
        let RegionBody::Write(WriteCommand::RawWrite { changes }) = body else { unreachable!() };
        (changes, result)
    }

    /// Splits `changes` (in key order) at Region boundaries and size limits. Changes that cannot be
    /// routed by the deadline are marked as failed.
    async fn group_changes(
        &self,
        changes: ChangeGroup,
        options: &CallOptions,
        groups: &mut VecDeque<ChangeGroup>,
        outcome: &mut WriteOutcome,
    ) {
        let mut causes = Causes::default();
        let mut changes = VecDeque::from(changes);
        while let Some((first, _)) = changes.front() {
            let route = match self.client.route_or_wait(first, options, &mut causes).await {
                Ok(route) => route,
                Err(error) => return fail(outcome, changes.into(), &error),
            };
            let (mut group, mut bytes) = (ChangeGroup::new(), 0);
            while let Some((key, change)) = changes.front() {
                let more = change_bytes(key, change);
                let is_full = group.len() == COMMAND_CHANGES
                    || (!group.is_empty() && bytes + more > COMMAND_BYTES);
                if is_full || !route.region.range.contains(key) {
                    break;
                }
                bytes += more;
                group.extend(changes.pop_front());
            }
            groups.push_back(group);
        }
    }
}

/// Sorts `changes` and keeps the last one for each key. Returns how many each key has lost.
fn keep_last_changes(changes: &mut ChangeGroup) -> BTreeMap<Key, u64> {
    let mut overwritten = BTreeMap::new();
    changes.sort_by(|a, b| a.0.cmp(&b.0));
    changes.dedup_by(|later, kept| {
        let is_same_key = later.0 == kept.0;
        if is_same_key {
            *overwritten.entry(later.0.clone()).or_default() += 1;
            std::mem::swap(later, kept);
        }
        is_same_key
    });
    overwritten
}

fn change_bytes(key: &Key, change: &RawChange) -> usize {
    const OVERHEAD: usize = 16;
    key.len() + change.value_bytes() + OVERHEAD
}

fn fail(outcome: &mut WriteOutcome, group: ChangeGroup, error: &ServiceError) {
    outcome.failed.extend(group.into_iter().map(|(key, _)| (key, error.clone())));
}
