//! One watch. It reads by itself until it is up to date, and then follows the node's hub.
use super::core::{Taken, Wants};
use super::{ChangeReader, Hub};
use crate::kv_service::{CallOptions, KvService, ServiceError};
use bytes::Bytes;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use troupe_types::access::{Level, Need};
use troupe_types::changes::{Change, ChangeId, TxnChange};
use troupe_types::command::SMALL_READ;
use troupe_types::{Class, Code, Footprint, KeyRange, Moment, RangeSet, Timestamp};

const LISTING_BYTES: u64 = 4 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// A slower read is probably waiting for something, and gives up its turn.
const MAX_TURN: Duration = Duration::from_millis(100);
const MAX_TURN_WAIT: Duration = Duration::from_secs(8);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// A watch that is further behind does not join an empty hub, which would start that far back.
const MAX_LAG_TO_JOIN: Duration = Duration::from_secs(5);
/// A watch fails after this long without progress, so that its client can try another node. The locks of a
/// dead transaction usually last up to 20 s.
const MAX_STALL: Duration = Duration::from_secs(30);

/// What a watch asks for.
#[derive(Clone, Debug)]
pub struct WatchOptions {
    pub range: KeyRange,
    /// By default, the present.
    pub from: Option<ChangeId>,
    pub with_old: bool,
    /// Whether to begin with the rows that exist at `from`.
    pub with_rows: bool,
}

/// The next part of a watch. It may be empty.
#[derive(Debug)]
pub enum WatchEvents {
    /// Initial rows, in key order.
    Rows(Vec<Change>),
    /// Changes in order, and the timestamp up to which all changes have now been returned.
    Changes(Vec<Change>, Timestamp),
}

/// A watch's place in the hub.
struct Subscription {
    hub: Arc<Hub>,
    id: u64,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.hub.subscribers.lock().remove(self.id);
    }
}

/// Returns every change of a range once, in order.
pub struct Watch {
    service: KvService,
    range: KeyRange,
    wants: Wants,
    /// The initial rows that remain.
    unread_rows: Option<KeyRange>,
    had_rows: bool,
    reader: ChangeReader,
    /// How far the watch reads by itself. `None` stands for the present.
    catch_up_to: Option<Timestamp>,
    /// When the watch last took a timestamp for the present.
    catch_up_began: Moment,
    subscription: Option<Subscription>,
    stalled_since: Option<Moment>,
}

impl Watch {
    pub(crate) fn new(service: &KvService, options: WatchOptions, now: Timestamp) -> Self {
        let WatchOptions { range, from, with_old, with_rows } = options;
        let (from, memory) = (from.unwrap_or(ChangeId::after(now)), service.hub.listings.share());
        Self {
            service: service.clone(),
            reader: ChangeReader::new(
                &service.history,
                vec![range.clone()],
                (from, with_old),
                (memory, LISTING_BYTES),
            ),
            unread_rows: with_rows.then(|| range.clone()),
            // A watch of unavailable keys must not join the hub, or each would delay one round.
            catch_up_to: (!with_rows && !service.hub.subscribers.lock().has_failed(&range))
                .then_some(now),
            catch_up_began: service.env().now(),
            had_rows: false,
            subscription: None,
            stalled_since: None,
            range,
            wants: Wants { with_old, is_patient: false },
        }
    }

    /// Makes the watch far cheaper for a reader that copies data. Changes may then take a second longer,
    /// and the node does not search the range for expired values.
    #[must_use]
    pub fn patient(mut self) -> Self {
        self.wants.is_patient = true;
        self
    }

    /// See [`ChangeReader::ignoring_drops`].
    #[must_use]
    pub fn ignoring_drops(self) -> Self {
        Self { reader: self.reader.ignoring_drops(), ..self }
    }

    /// Returns the timestamp up to which all changes have been returned.
    #[must_use]
    pub fn resolved(&self) -> Timestamp {
        self.reader.position().resolved()
    }

    /// Returns whether [`Self::next`] has to read, which may take seconds.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.unread_rows.is_some() || self.catch_up_to.is_none_or(|ts| self.resolved() < ts)
    }

    /// Waits until [`Self::next`] has work to do, but at most for `limit`.
    pub async fn ready(&self, limit: Duration) {
        let Some(Subscription { hub, id }) =
            self.subscription.as_ref().filter(|_| !self.is_behind())
        else {
            return;
        };
        let ready = poll_fn(|cx| {
            if hub.subscribers.lock().is_ready(*id, cx.waker()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        self.service.env().timeout(limit, ready).await;
    }

    /// Returns the next events, without waiting for new ones. It rides out brief failures.
    ///
    /// # Errors
    /// `SNAPSHOT_GONE` if the watch has fallen behind the safe point, `PREFIX_FORBIDDEN` if the caller has lost
    /// its permission, or the reason why it has made no progress for a long time.
    pub async fn next(&mut self, options: &CallOptions) -> Result<WatchEvents, ServiceError> {
        let has_rows = self.unread_rows.is_some();
        let changes = self.next_with_txns(options).await?.into_iter().map(|it| it.change).collect();
        Ok(if has_rows {
            WatchEvents::Rows(changes)
        } else {
            WatchEvents::Changes(changes, self.resolved())
        })
    }

    /// Like [`Self::next`], and also says which transaction made each change. Initial rows come as changes.
    pub async fn next_with_txns(
        &mut self,
        options: &CallOptions,
    ) -> Result<Vec<TxnChange>, ServiceError> {
        options.caller.check(Need::Range(Level::Read, &self.range))?;
        let has_rows = self.unread_rows.is_some();
        if std::mem::replace(&mut self.had_rows, has_rows) && !has_rows {
            // Marks the end of the rows.
            return Ok(Vec::new());
        }
        // Boxed, because most watches are up to date most of the time.
        if self.is_behind() { Box::pin(self.catch_up(options)).await } else { self.follow() }
    }

    /// Returns a timestamp after which a new watch of this range misses nothing, or `None` while a
    /// drop in the range is still running.
    pub async fn fresh_start(
        &self,
        options: &CallOptions,
    ) -> Result<Option<Timestamp>, ServiceError> {
        let (now, range) = (self.service.timestamp(options).await?, [self.range.clone()]);
        let dropped =
            self.service.history.dropped_after(&RangeSet::new(range), now, options).await?;
        Ok(dropped.is_empty().then_some(now))
    }

    fn has_stalled_too_long(&mut self) -> bool {
        let now = self.service.env().now();
        now.since(*self.stalled_since.get_or_insert(now)) >= MAX_STALL
    }

    fn follow(&mut self) -> Result<Vec<TxnChange>, ServiceError> {
        let hub = &self.service.hub;
        let Some(subscription) = &self.subscription else {
            let mut subscribers = hub.subscribers.lock();
            if subscribers.is_empty()
                && self.service.env().now().since(self.catch_up_began) > MAX_LAG_TO_JOIN
            {
                self.catch_up_to = None;
                return Ok(Vec::new());
            }

            let (id, from) =
                subscribers.attach(self.range.clone(), self.wants, self.reader.position());
            self.subscription = Some(Subscription { hub: hub.clone(), id });
            self.catch_up_to = Some(from.resolved());
            hub.attached.notify_one();
            return Ok(Vec::new());
        };
        let Taken { mut changes, position, is_detached } =
            hub.subscribers.lock().take(subscription.id);
        if is_detached {
            (self.subscription, self.catch_up_to) = (None, None);
            self.stalled_since = None;
        } else if position > *self.reader.position() {
            self.stalled_since = None;
        } else if self.has_stalled_too_long() {
            return Err(ServiceError::new(
                Code::DataNotReady,
                "this node cannot read new changes; resume the watch on another node",
            ));
        }
        self.reader.skip_to(position);
        // Another watch may have asked for old values.
        for old in
            changes.iter_mut().filter(|_| !self.wants.with_old).flat_map(|it| &mut it.change.old)
        {
            old.value = Bytes::new();
        }
        Ok(changes)
    }

    async fn catch_up(&mut self, options: &CallOptions) -> Result<Vec<TxnChange>, ServiceError> {
        let held = options.memory.bytes();
        match self.read_in_turn(options).await {
            Ok(changes) => {
                self.stalled_since = None;
                Ok(changes)
            }
            Err(error)
                if (error.code.is_retryable() || error.code.class() == Class::Unknown)
                    && !self.has_stalled_too_long() =>
            {
                options.memory.hold(held);
                self.reader.history.client.back_off(RETRY_PAUSE, Moment::NEVER).await;
                Ok(Vec::new())
            }
            Err(error) => Err(options.caller.censor(error)),
        }
    }

    async fn read_in_turn(
        &mut self,
        options: &CallOptions,
    ) -> Result<Vec<TxnChange>, ServiceError> {
        let (hub, client) = (self.service.hub.clone(), self.reader.history.client.clone());
        let turns = if self.stalled_since.is_some() { &hub.retry_turns } else { &hub.turns };
        let turn = client.env.timeout(MAX_TURN_WAIT, turns.acquire()).await;
        let turn = turn.ok_or_else(|| {
            ServiceError::new(Code::ServerBusy, "too many watches are catching up on this node")
        })?;
        let options =
            CallOptions { deadline: client.now().after(READ_TIMEOUT), ..options.at_leaders() };
        let mut read = pin!(self.read(&options));
        let early = client.env.timeout(MAX_TURN, &mut read).await;
        drop(turn);
        let changes = if let Some(changes) = early { changes } else { read.await }?;
        // Unlike the hub's, these values are not shared, so they must be counted at once.
        options.memory.hold(changes.footprint());
        Ok(changes)
    }

    async fn read(&mut self, options: &CallOptions) -> Result<Vec<TxnChange>, ServiceError> {
        if let Some(range) = &self.unread_rows {
            self.reader.history.client.reserve_memory(0, SMALL_READ / 2, options).await?;
            let page = self.service.rows_at(range, self.resolved(), SMALL_READ, options).await?;
            self.unread_rows = page.rest;
            return Ok(page.changes.into_iter().map(TxnChange::from).collect());
        }
        let upto = match self.catch_up_to {
            Some(ts) => ts,
            None => {
                self.catch_up_began = self.service.env().now();
                *self.catch_up_to.insert(self.service.timestamp(options).await?)
            }
        };
        self.reader.read_with_txns(upto, options).await
    }
}
