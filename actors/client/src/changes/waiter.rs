//! Waits for a row to take.
//!
//! A node's waiters for one range stand in line. Only the first watches the range and tries to take. When it
//! leaves, the next one tries at once. A new row therefore costs each node one or two attempts, however many wait.
use super::{Watch, WatchEvents, WatchOptions};
use crate::kv_service::{CallOptions, KvService, ServiceError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard};
use troupe_types::txn::session::TakeStop;
use troupe_types::{KeyRange, Moment};

/// A rollback frees rows without a change, so held rows are tried again after this long.
const RETRY_HELD: Duration = Duration::from_millis(500);
/// An idle watch is read this often, which is how it notices that the hub has stalled.
const CHECK_WATCH: Duration = Duration::from_secs(5);

/// A fair lock. Each holder passes the watch on to the next.
type Line = Arc<Mutex<Option<Watch>>>;

/// The line of each range, and its length.
pub(super) type Lines = parking_lot::Mutex<BTreeMap<KeyRange, (Line, usize)>>;

/// A place in the line for a range. Drop it as soon as a take has found rows.
pub struct Waiter {
    service: KvService,
    range: KeyRange,
    line: Line,
    /// Set once this waiter is the first.
    turn: Option<OwnedMutexGuard<Option<Watch>>>,
}

impl Waiter {
    pub(crate) fn new(service: &KvService, range: KeyRange) -> Self {
        let mut lines = service.hub.lines.lock();
        let (line, length) = lines.entry(range.clone()).or_default();
        *length += 1;
        Self { service: service.clone(), range, line: line.clone(), turn: None }
    }

    /// Waits until another take may find a row. `last` says why the previous one found none. The deadline
    /// in `options` limits only the time to open a watch, counted from this waiter's turn. Cancel safe.
    ///
    /// # Errors
    /// As [`Watch::next`].
    pub async fn ready(
        &mut self,
        last: TakeStop,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let env = self.service.env();
        let timeout = options.deadline.since(env.now());
        let was_first = self.turn.is_some();
        let turn = match &mut self.turn {
            Some(turn) => turn,
            none => none.insert(self.line.clone().lock_owned().await),
        };
        let options = CallOptions {
            deadline: env.now().after(timeout),
            memory: options.memory.sibling(),
            ..options.clone()
        };
        // A watch that is interrupted in a read is dropped. A new one must precede the next take, so
        // that it sees every row which that take does not.
        let watch = match turn.take() {
            Some(mut watch) if was_first => {
                let is_empty = last == TakeStop::End;
                let until = if is_empty { Moment::NEVER } else { env.now().after(RETRY_HELD) };
                wait_for_put(&self.service, &mut watch, until, &options).await?;
                watch
            }
            Some(watch) => watch,
            None => {
                let range = self.range.clone();
                let watch = WatchOptions { range, from: None, with_old: false, with_rows: false };
                self.service.watch(watch, &options).await?
            }
        };
        **turn = Some(watch);
        Ok(())
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut lines = self.service.hub.lines.lock();
        let Some((_, length)) = lines.get_mut(&self.range) else { return };
        *length -= 1;
        if *length == 0 {
            lines.remove(&self.range);
        }
    }
}

/// Also consumes the changes that have already followed the put, since one take will see them all.
async fn wait_for_put(
    service: &KvService,
    watch: &mut Watch,
    until: Moment,
    options: &CallOptions,
) -> Result<(), ServiceError> {
    let (env, mut has_put) = (service.env(), false);
    while env.now() < until {
        if !has_put {
            watch.ready(until.since(env.now()).min(CHECK_WATCH)).await;
        }
        let (WatchEvents::Changes(changes, _) | WatchEvents::Rows(changes)) =
            watch.next(options).await?;
        options.memory.hold(0);
        if has_put && changes.is_empty() {
            break;
        }
        has_put |= changes.iter().any(|change| change.new.is_some());
    }
    Ok(())
}
