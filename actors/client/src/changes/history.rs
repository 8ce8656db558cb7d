//! The requests that read the history of keys.
use crate::routing::{Causes, RegionClient, RequestOutcome, remaining_range};
use crate::transactions::resolver::{LockResolver, ReadContext};
use crate::{CallOptions, ServiceError};
use futures::stream::FuturesUnordered;
use futures::{StreamExt, future};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use troupe_types::changes::{
    Change, ChangeId, ChangePoll, HistoryQuery, HistoryRead, HistoryReply, Listing, StoreChanges,
    TxnChange,
};
use troupe_types::command::SMALL_READ;
use troupe_types::key::successor;
use troupe_types::request::{RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::txn::gc::Coverage;
use troupe_types::txn::{ReadView, TxnError};
use troupe_types::version::Feature;
use troupe_types::{
    Code, Footprint, Key, KeyRange, Moment, RangeSet, RegionEpoch, SYSTEM_REGION, Timestamp,
};

const POLL_TIMEOUT: Duration = Duration::from_millis(600);
/// A poll names at most this many ranges, which may include keys that nobody wants.
const POLL_RANGES: usize = 16;
pub(super) const POLL_BYTES: u64 = 4 << 20;
const POLL_TURNS: usize = 2;
/// A listing waits for a live lock this often, which takes about 100 ms. Others may be waiting for its caller.
const MAX_LOCK_WAITS: u32 = 7;
/// For this long after a poll, the Stores' journals are assumed to be running.
const JOURNAL_TRUST: Duration = Duration::from_secs(2);
/// The limits of one page of values.
pub(super) const PAGE_IDS: usize = 1024;
const PAGE_BYTES: u64 = 1 << 20;
const REGIONS_AT_ONCE: usize = 8;

/// Changes in key order, and the range that remains.
#[derive(Debug)]
pub struct ChangePage {
    pub changes: Vec<Change>,
    pub rest: Option<KeyRange>,
}

/// Reads the history of keys from their leaders.
pub(crate) struct History {
    pub(super) client: Arc<RegionClient>,
    resolver: Arc<LockResolver>,
    last_poll: Mutex<Option<Moment>>,
    /// Turns for readers that need many polls in a row. Hundreds at once would keep the gateway's thread busy.
    pub(super) poll_turns: Semaphore,
}

impl History {
    pub(crate) fn new(client: &Arc<RegionClient>, resolver: &Arc<LockResolver>) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            resolver: resolver.clone(),
            last_poll: Mutex::default(),
            poll_turns: Semaphore::new(POLL_TURNS),
        })
    }

    /// Returns `None` if the range is not in one Region.
    pub(super) async fn send(
        &self,
        read: HistoryRead,
        options: &CallOptions,
    ) -> Result<Option<HistoryReply>, ServiceError> {
        let (anchor, body) = (read.range.start.clone(), RegionBody::History(Box::new(read)));
        match self.client.send_to_leader(&anchor, &body, options, &mut Causes::default()).await? {
            RequestOutcome::Reply(RegionReply::History(reply), _) => Ok(Some(*reply)),
            RequestOutcome::Reply(RegionReply::ReadRefused(error), _) => Err((*error).into()),
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => Ok(None),
        }
    }

    /// Runs `query` in the first Region of `range`, resolving its locks. The reply's `rest` refers to all of `range`.
    async fn read_first(
        &self,
        range: &KeyRange,
        query: HistoryQuery,
        ts: Timestamp,
        options: &CallOptions,
    ) -> Result<HistoryReply, ServiceError> {
        let (mut context, mut max_bytes, mut has_moved) =
            (ReadContext::new(ts, 0), SMALL_READ, false);
        loop {
            let route =
                self.client.route_or_wait(&range.start, options, &mut Causes::default()).await?;
            let part = range
                .intersect(&route.region.range)
                .ok_or_else(|| ServiceError::unexpected(&route.region))?;
            let read = HistoryRead {
                range: part.clone(),
                view: context.view(),
                query: query.clone(),
                max_bytes,
            };
            let Some(mut reply) = self.send(read, options).await? else {
                has_moved = true;
                continue;
            };
            match &mut reply {
                HistoryReply::Locked(locks)
                    if context.waits() >= MAX_LOCK_WAITS
                        && matches!(query, HistoryQuery::List(_)) =>
                {
                    return Err(TxnError::Locked(locks.swap_remove(0).into()).into());
                }
                HistoryReply::Locked(locks) => {
                    self.resolver.unblock_read(locks, &mut context, options).await?
                }
                HistoryReply::TooLong(bytes) => {
                    self.client.reserve_memory(0, *bytes, options).await?;
                    max_bytes = *bytes;
                }
                HistoryReply::Listed { rest, .. } | HistoryReply::Changes { rest, .. } => {
                    let whole =
                        if has_moved && planted!(ChildChangesSkipped) { &part } else { range };
                    *rest = remaining_range(whole, &part, rest.take(), false);
                    return Ok(reply);
                }
                HistoryReply::TxnChanges(_) => return Ok(reply),
            }
        }
    }

    /// Returns the first page of rows or differences in `range`. It may be empty.
    pub(crate) async fn page(
        &self,
        range: &KeyRange,
        query: HistoryQuery,
        ts: Timestamp,
        options: &CallOptions,
    ) -> Result<ChangePage, ServiceError> {
        match self.read_first(range, query, ts, options).await? {
            HistoryReply::Changes { changes, rest } => Ok(ChangePage { changes, rest }),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Lists the changes in the first part of `range`, and returns the rest of the range.
    pub(super) async fn list(
        &self,
        range: &KeyRange,
        window: Range<ChangeId>,
        options: &CallOptions,
    ) -> Result<(Listing, Option<KeyRange>), ServiceError> {
        let ts = window.end.newest_before();
        match self.read_first(range, HistoryQuery::List(window), ts, options).await? {
            HistoryReply::Listed { listing, rest } => Ok((listing, rest)),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    fn ask_stores(
        &self,
        poll: ChangePoll,
        options: &CallOptions,
    ) -> FuturesUnordered<impl Future<Output = Option<Box<StoreChanges>>>> {
        *self.last_poll.lock() = Some(self.client.now());
        let target = RegionTarget { region: SYSTEM_REGION, epoch: RegionEpoch::default() };
        let ask = |&store| {
            let request = RegionRequest {
                store,
                target,
                body: RegionBody::PollChanges(Box::new(poll.clone())),
            };
            let options = self.client.with_timeout(POLL_TIMEOUT, options);
            async move {
                let reply = self
                    .client
                    .env
                    .within(options.deadline, self.client.send_to_store(request, false, &options));
                if let Ok(RegionReply::StoreChanges(found)) = reply.await? {
                    Some(found)
                } else {
                    None
                }
            }
        };
        self.client.directory.load().stores.keys().map(ask).collect()
    }

    /// Starts the Stores' journals, so that finding later changes needs no scan. Best effort.
    pub(crate) async fn start_journals(&self, options: &CallOptions) {
        if self.last_poll.lock().is_none_or(|at| self.client.now().since(at) > JOURNAL_TRUST) {
            self.ask_stores(ChangePoll { ranges: Vec::new(), window: Range::default() }, options)
                .count()
                .await;
        }
    }

    /// Asks all Stores for the changes in `ranges`. Also returns the ranges that must still be listed.
    /// Returns `None` if a Region has no leader, or has just changed.
    pub(super) async fn poll(
        &self,
        ranges: &RangeSet,
        window: Range<ChangeId>,
        options: &CallOptions,
    ) -> Option<(Listing, RangeSet)> {
        let poll = ChangePoll { ranges: ranges.hulls(POLL_RANGES), window };
        let (has_raw, has_txn) =
            (poll.ranges.iter().any(KeyRange::is_raw), !poll.ranges.iter().all(KeyRange::is_raw));
        let all_raw = Coverage::within(&KeyRange::raw_space(), &KeyRange::raw_space());
        let (mut led, mut led_raw, mut uncertain) =
            (Coverage::default(), Coverage::default(), Vec::new());
        let mut found = Listing::new(poll.window.clone(), POLL_BYTES);
        let mut replies = self.ask_stores(poll, options);
        while (has_txn && !led.is_complete()) || (has_raw && led_raw != all_raw) {
            let Some(mut reply) = replies.next().await? else { continue };
            reply.listing.retain(|id| ranges.contains(&id.key));
            found.merge(reply.listing);
            uncertain.extend(reply.uncertain);
            led += reply.led;
            led_raw += reply.led_raw;
        }
        Some((found, ranges.intersect(&RangeSet::new(uncertain))))
    }

    /// Fetches the first changes of `listing`: at least one, unless it is empty. Values after the first one that does not
    /// fit are wasted, so `count` adapts to the number that do.
    pub(super) async fn fetch(
        &self,
        listing: &Listing,
        count: &mut usize,
        with_old: bool,
        options: &CallOptions,
    ) -> Result<Vec<TxnChange>, ServiceError> {
        let ids: Vec<&ChangeId> = listing.ids().take(*count).collect();
        let keys: Vec<Key> = ids.iter().map(|id| id.key.clone()).collect();
        let (mut found, mut bytes) = (vec![None; ids.len()], 0);
        while found.first().is_some_and(Option::is_none) {
            let missing = (0..ids.len()).filter(|i| found[*i].is_none()).collect();
            let mut groups = Vec::from(
                self.client.group_keys(&keys, missing, options, &mut Causes::default()).await?,
            );
            groups.sort_unstable();
            for round in groups.chunks(REGIONS_AT_ONCE) {
                let fetch = |group: &Vec<usize>| {
                    let ids = group.iter().map(|i| ids[*i].clone()).collect();
                    self.fetch_group(ids, with_old, group[0] == 0, options)
                };
                let mut is_whole = true;
                for (group, changes) in
                    round.iter().zip(future::try_join_all(round.iter().map(fetch)).await?)
                {
                    is_whole &= changes.len() == group.len();
                    bytes += changes.footprint();
                    group.iter().zip(changes).for_each(|(i, change)| found[*i] = Some(change));
                }
                if !is_whole || bytes >= PAGE_BYTES {
                    break;
                }
            }
        }
        let changes: Vec<TxnChange> = found.into_iter().map_while(|change| change).collect();
        *count = if changes.len() < ids.len() {
            changes.len().max(ids.len() / 2)
        } else {
            PAGE_IDS.min(*count + count.div_ceil(8))
        };
        Ok(changes)
    }

    /// Fetches the first changes of `ids`, or none if they are no longer in one Region. Only the first
    /// group of a page may fetch a large change.
    async fn fetch_group(
        &self,
        ids: Vec<ChangeId>,
        with_old: bool,
        is_first: bool,
        options: &CallOptions,
    ) -> Result<Vec<TxnChange>, ServiceError> {
        let keys = || ids.iter().map(|id| &id.key);
        let Some(((low, high), last)) = keys().min().zip(keys().max()).zip(ids.last()) else {
            return Ok(Vec::new());
        };
        let (range, view) = (KeyRange::new(low.clone(), successor(high)), ReadView::at(last.ts));
        let query = match self.client.directory.allows(Feature::ChangeCapture) {
            true => HistoryQuery::FetchWithTxns { ids, with_old },
            false => HistoryQuery::Fetch { ids, with_old },
        };
        let mut read = HistoryRead { range, view, query, max_bytes: SMALL_READ };
        let changes = loop {
            match self.send(read.clone(), options).await? {
                Some(HistoryReply::TxnChanges(changes)) => break changes,
                Some(HistoryReply::Changes { changes, .. }) => {
                    break changes.into_iter().map(TxnChange::from).collect();
                }
                Some(HistoryReply::TooLong(bytes)) if is_first => {
                    self.client.reserve_memory(0, bytes, options).await?;
                    read.max_bytes = bytes;
                }
                Some(HistoryReply::TooLong(_)) | None => return Ok(Vec::new()),
                Some(other) => return Err(ServiceError::unexpected(&other)),
            }
        };
        if changes.is_empty() && is_first {
            let detail = "a leader has not applied a listed change yet";
            return Err(ServiceError::new(Code::DataNotReady, detail));
        }
        Ok(changes)
    }
}
