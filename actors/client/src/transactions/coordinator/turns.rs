//! Waits for a one-shot transaction's [turn](troupe_types::txn::turn) on busy keys.
//!
//! When optimistic transactions write a key concurrently, the quickest commits and the rest retry. A
//! distant or unlucky one would lose every time. So a request that has lost gets in line at its keys'
//! leaders, and takes its next snapshot only when its turn has come. The attempt itself is an ordinary one.
//!
//! The request asks in rounds, each of which renews its claims. Those of a dead node thus expire together.
use super::Coordinator;
use super::cleanup::Cleanup;
use super::core::place::{POLL_TIME, Place};
use crate::routing::{Causes, CommandOutcome};
use crate::transactions::resolver::lock_backoff;
use crate::{CallOptions, ServiceError};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;
use troupe_types::access::{Level, Need};
use troupe_types::txn::session::{DEFAULT_LOCK_WAIT_MS, OneShot, TxnOp};
use troupe_types::txn::{LockInfo, TxnCommand, TxnError, TxnReply};
use troupe_types::{Code, Key, Timestamp};

/// How long a leader may take to reply, beyond the wait itself.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Catching up is only a shortcut, so it does not wait long for a lock that stays.
const CATCH_UP_TIME: Duration = Duration::from_millis(200);

/// How a round ended.
enum Round {
    TurnHasCome,
    /// Older requests are still ahead, or a Region has changed.
    NotYet,
    Locked(Box<LockInfo>),
}

impl Coordinator {
    /// Returns a place in line for `request` if this node has recently found any of its keys busy.
    pub(super) async fn line_up(
        &self,
        request: &OneShot,
        is_in_lane: bool,
        options: &CallOptions,
    ) -> Result<Option<Place>, ServiceError> {
        let began = self.client.now();
        let keys = self.busy_keys.lock().of(request, began);
        if keys.is_empty() {
            return Ok(None);
        }
        let own = if is_in_lane { self.client.lane.unique_ts().await } else { None };
        let ticket = match own {
            Some(ticket) => ticket,
            None => Box::pin(self.oracle.timestamp(options)).await?,
        };
        Ok(Some(Place::new(ticket, keys, self.client.now().since(began))))
    }

    /// Returns when the turn has come, or waiting is pointless. An attempt then finds the reason, such as
    /// a lock that stays or a Region that is down.
    ///
    /// # Errors
    /// `LOCK_WAIT_TIMEOUT` if the caller is gone, an attempt would hardly end before the deadline, or it
    /// would certainly meet a lock that has stayed for too long.
    pub(super) async fn take_turn(
        &self,
        place: &mut Place,
        (request, caller): (&OneShot, &Weak<()>),
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let Ok(_waiting) = options.wait_for_lock() else {
            // Waiters hold too much memory already.
            self.client.back_off(POLL_TIME, options.deadline).await;
            return Ok(());
        };
        if !place.keys.iter().all(|key| options.caller.allows(Need::Key(Level::Write, key))) {
            // A user who may only read a key must not hold up its writers for long.
            place.hold = place.hold.min(Duration::from_millis(DEFAULT_LOCK_WAIT_MS));
        }
        let left = options.deadline.since(self.client.now());
        let until = self.client.now().after(left - place.hold.min(left / 4));
        // While a lock stays on one key, the others are left to other requests.
        let (mut locked_key, mut last_holder) = (None, None);
        for number in 0_u32.. {
            let began = self.client.now();
            if began >= until {
                break;
            }
            let wait =
                place.round_time(number).min(place.patience(request)).min(until.since(began));
            let keys = match &locked_key {
                Some(key) => vec![Key::clone(key)],
                None => place.keys.iter().cloned().collect(),
            };
            let round = self.ask_for_turn(place, &keys, wait, options).await;
            if caller.strong_count() == 0 {
                break;
            }
            let took = self.client.now().since(began);
            match round {
                Ok(Round::TurnHasCome) if locked_key.take().is_some() => continue,
                Ok(Round::TurnHasCome) | Err(_) => return Ok(()),
                Ok(Round::NotYet) if place.record_line(request, took) => {}
                Ok(Round::NotYet) => break,
                Ok(Round::Locked(lock)) => {
                    let locks = std::slice::from_ref(&*lock);
                    match self.resolver.unblock_write(locks, options).await {
                        Ok(None) => continue,
                        Ok(Some(_))
                            if !place.record_wait(request, lock.start_ts, took).is_zero() => {}
                        Ok(Some(_)) if needs_all_keys(request) => {
                            return Err(TxnError::Locked(lock).into());
                        }
                        Ok(Some(_)) | Err(_) => return Ok(()),
                    }
                    if keys.len() > 1 {
                        // Claims that are left expire by themselves.
                        let short = self.client.with_timeout(REPLY_TIMEOUT, options);
                        let _ = self.try_clean_up(&leave(place), &short).await;
                        // Claiming one key alone lets a busy writer lock the others, again and again.
                        let has_stayed = last_holder.replace(lock.start_ts) == Some(lock.start_ts);
                        locked_key = has_stayed.then_some(lock.key);
                    }
                }
            }
            if took < wait / 2 {
                // A leader with too many waiters replies at once.
                self.client.back_off(lock_backoff(number), until).await;
            }
        }
        let detail = "older requests for a busy key took all the time that this one may wait";
        Err(ServiceError::new(Code::LockWaitTimeout, detail))
    }

    /// Moves the lane above the latest commits to the keys of `request`. A prewrite names only its first
    /// conflict, and after a wait for a turn, it would always lose to the turn before.
    pub(super) async fn catch_up(
        &self,
        request: &OneShot,
        place: Option<&Place>,
        options: &CallOptions,
    ) {
        let steps = request.then.iter().chain(&request.otherwise).flat_map(TxnOp::keys);
        let named = steps.chain(request.conditions.iter().map(|it| &it.key));
        let keys = BTreeSet::from_iter(named.chain(place.into_iter().flat_map(|it| &it.keys)));
        let keys = Vec::from_iter(keys.into_iter().cloned());
        let deadline = self.client.half_time(options).min(self.client.now().after(CATCH_UP_TIME));
        let options =
            &CallOptions { deadline, memory: options.memory.sibling(), ..options.clone() };
        let read = async |ts| {
            let mut context = self.reader.context(ts).in_lane();
            context.keys_only = true;
            self.reader.read_rows(&keys, &context, options).await
        };
        // The attempt finds any error itself.
        let _ = self.client.lane.read(read).await;
    }

    /// Claims `keys` in all their Regions at once.
    async fn ask_for_turn(
        &self,
        place: &Place,
        keys: &[Key],
        wait: Duration,
        options: &CallOptions,
    ) -> Result<Round, ServiceError> {
        let options = &self.client.with_timeout(wait + REPLY_TIMEOUT, &options.at_leaders());
        let all = (0..keys.len()).collect();
        let groups = self.client.group_keys(keys, all, options, &mut Causes::default()).await?;
        let ask = async |group: Vec<usize>| {
            let part = group.iter().map(|i| keys[*i].clone()).collect();
            let command = TxnCommand::Turn(place.request(part, wait));
            self.client
                .send_command(&keys[group[0]], command, options, &mut Causes::default())
                .await
        };
        let mut round = Round::TurnHasCome;
        for outcome in join_all(groups.into_iter().map(ask)).await {
            let (of_region, busy_key) = match outcome? {
                CommandOutcome::Answer(Ok(TxnReply::Turn { has_come, waited_for })) => {
                    (if has_come { Round::TurnHasCome } else { Round::NotYet }, waited_for)
                }
                CommandOutcome::Answer(Ok(other)) => return Err(ServiceError::unexpected(&other)),
                CommandOutcome::Answer(Err(TxnError::Locked(lock))) => (Round::Locked(lock), None),
                CommandOutcome::Answer(Err(error)) => return Err(error.into()),
                CommandOutcome::Moved => (Round::NotYet, None),
            };
            if let Some(key) = busy_key {
                self.busy_keys.lock().insert(&key, self.client.now());
            }
            if matches!((&round, &of_region), (Round::TurnHasCome, _) | (_, Round::Locked(_))) {
                round = of_region;
            }
        }
        Ok(round)
    }
}

/// Returns whether every attempt of `request` needs each key that it names.
fn needs_all_keys(request: &OneShot) -> bool {
    request.conditions.is_empty() && request.otherwise.is_empty() && request.idempotency.is_none()
}

/// Returns the cleanup that ends all claims of `place`.
pub(super) fn leave(place: &Place) -> Cleanup {
    let keys = place.keys.iter().cloned().collect();
    Cleanup::Release { keys, start_ts: place.ticket, for_update_ts: Timestamp::ZERO }
}

/// Returns the key on which an attempt has lost to another transaction.
pub(super) fn lost_on(error: &ServiceError) -> Option<&Key> {
    match (error.code, error.txn.as_deref()?) {
        (Code::WriteConflict, TxnError::WriteConflict { key, .. }) => Some(key),
        (Code::LockWaitTimeout, TxnError::Locked(lock)) => Some(&lock.key),
        _ => None,
    }
}
