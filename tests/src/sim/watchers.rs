//! Clients that watch keys, lose their connections, read slowly and resume through other nodes.
use super::checkers::changes::{Seen, TrueHistory};
use super::clients::KEYS;
use super::net::millis;
use super::plan::one_of;
use super::world::World;
use futures::future::join_all;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use troupe_actors::client::kv_service::{KvService, ServiceError, WatchEvents, WatchOptions};
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_types::changes::ChangeId;
use troupe_types::key::{raw_range, txn_range};
use troupe_types::{Code, KeyRange, NodeId, Timestamp};

/// The verdict of a run in which a watcher was misled.
pub const PROMISE: &str = "watchers see every change once, in order";
const PATIENCE: Duration = Duration::from_secs(3);

struct Shared {
    world: Rc<World>,
    /// Watchers stop once they have seen everything up to this timestamp.
    end: Cell<Timestamp>,
    seen: RefCell<Vec<Seen>>,
}

/// The watchers of a world.
pub struct Watchers {
    shared: Rc<Shared>,
    tasks: Vec<actix_rt::task::JoinHandle<Result<(), String>>>,
}

impl Watchers {
    /// Starts `count` watchers. Nothing may have been written yet.
    #[must_use]
    pub fn start(world: &Rc<World>, count: u32) -> Self {
        *world.rows.history.lock().unwrap() = (count > 0).then(TrueHistory::default);
        let shared = Rc::new(Shared {
            world: world.clone(),
            end: Cell::new(Timestamp::MAX),
            seen: RefCell::default(),
        });
        let start = |i| {
            let mut rng = world.rngs.rng(&format!("watcher {i}"));
            let range = draw_range(i, &mut *rng);
            actix_rt::spawn(Watcher { shared: shared.clone(), rng, range, seen: None }.run())
        };
        Self { tasks: (0..count).map(start).collect(), shared }
    }

    /// Waits until all watchers have caught up with the present, and stops them.
    pub async fn stop(&mut self) {
        if self.tasks.is_empty() {
            return;
        }
        let Shared { world, end, .. } = &*self.shared;
        let set_end = || async {
            let service = world.service(world.up()[0]).unwrap();
            service
                .timestamp(&world.options(&service, PATIENCE))
                .await
                .map(|now| end.set(now))
                .is_ok()
        };
        world.until("a timestamp", PATIENCE * 10, set_end).await;
        let ended =
            tokio::time::timeout(Duration::from_secs(120), join_all(self.tasks.drain(..))).await;
        for result in ended.expect("watchers catch up after the last fault") {
            assert_eq!(result.unwrap(), Ok(()), "{PROMISE}");
        }
    }

    /// Compares what they saw with the history, once no lock can add to it. Returns the number of changes.
    pub fn check(&self) -> usize {
        let Some(history) = self.shared.world.rows.history.lock().unwrap().take() else { return 0 };
        let all = self.shared.seen.borrow();
        all.iter().for_each(|seen| {
            assert_eq!(history.check(seen), Ok(()), "{PROMISE}: {:?}", seen.range)
        });
        all.iter().map(|seen| seen.changes.len()).sum()
    }
}

/// The first two watchers see everything.
fn draw_range(number: u32, rng: &mut dyn Rng) -> KeyRange {
    let is_raw = number.is_multiple_of(2);
    let (range, start) = (if is_raw { raw_range } else { txn_range }, rng.between(0, 200) as u8);
    match rng.between(0, 4) {
        _ if number < 2 => range(0, b"", b""),
        0 => range(0, &[start], &[start.saturating_add(80)]),
        _ if is_raw => KeyRange::single(&World::key(rng.between(0, KEYS.into()) as u32)),
        _ => KeyRange::single(&super::txn::busy_keys()[rng.between(0, 14) as usize]),
    }
}

struct Watcher {
    shared: Rc<Shared>,
    rng: Box<dyn Rng>,
    range: KeyRange,
    /// `None` until the first mark.
    seen: Option<Seen>,
}

impl Watcher {
    fn is_done(&self) -> bool {
        self.seen.as_ref().is_some_and(|seen| seen.end.resolved() >= self.shared.end.get())
    }

    async fn run(mut self) -> Result<(), String> {
        let shared = self.shared.clone();
        while !self.is_done() {
            tokio::time::sleep(millis(self.rng.between(1, 1_500))).await;
            let node: NodeId = one_of(&mut *self.rng, &shared.world.ids());
            let Some((service, gate)) = shared.world.door(node) else { continue };
            let lasts = millis(one_of(&mut *self.rng, &[300, 3_000, 20_000]));
            let ended = tokio::select! {
                biased;
                () = service.env().power.until_cut() => continue,
                ended = gate.gated(self.follow(&service)) => ended,
                () = tokio::time::sleep(lasts) => continue,
            };
            match ended {
                Err(error) if error.code == Code::SnapshotGone => {
                    shared.seen.borrow_mut().extend(self.seen.take())
                }
                Err(error) if !error.code.is_retryable() => return Err(error.to_string()),
                Ok(()) | Err(_) => {}
            }
        }
        shared.seen.borrow_mut().extend(self.seen);
        Ok(())
    }

    async fn follow(&mut self, service: &KvService) -> Result<(), ServiceError> {
        let world = self.shared.world.clone();
        let with_rows = self.seen.is_none() && self.rng.between(0, 2) == 0;
        let with_old = self.seen.as_ref().map_or(self.rng.between(0, 4) == 0, |seen| seen.with_old);
        let (range, from) = (self.range.clone(), self.seen.as_ref().map(|seen| seen.end.clone()));
        let mut watch = service
            .watch(
                WatchOptions { range, from, with_old, with_rows },
                &world.options(service, PATIENCE),
            )
            .await?;
        let (start, mut rows) = (watch.resolved(), with_rows.then(Vec::new));
        while !self.is_done() {
            watch.ready(PATIENCE).await;
            let (changes, resolved) = match watch.next(&world.options(service, PATIENCE)).await? {
                WatchEvents::Changes(changes, resolved) => (changes, resolved),
                WatchEvents::Rows(more) => {
                    rows.as_mut().unwrap().extend(more);
                    continue;
                }
            };
            let seen = self.seen.get_or_insert_with(|| Seen {
                range: self.range.clone(),
                with_old,
                start,
                rows: rows.take(),
                ..Seen::default()
            });
            for change in changes {
                if change.id < seen.end {
                    return Err(ServiceError::new(
                        Code::Internal,
                        format!("{:?} arrived after {:?}", change.id, seen.end),
                    ));
                }
                seen.end = change.id.successor();
                seen.changes.push(change);
                if self.rng.between(0, 500) == 0 {
                    // The connection breaks, perhaps in the middle of a commit.
                    return Ok(());
                }
            }
            seen.end = ChangeId::after(resolved).max(seen.end.clone());
            if self.rng.between(0, 50) == 0 {
                tokio::time::sleep(millis(self.rng.between(1, 2_000))).await;
            }
        }
        Ok(())
    }
}
