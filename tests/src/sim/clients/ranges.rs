//! A client that deletes ranges of raw keys. In the history, that is one deletion of each key.
use super::{CROWD, CROWDED_KEYS, Clients, KEYS, OutcomeWords, crowded_key, of_failure};
use crate::sim::net::millis;
use crate::sim::plan::one_of;
use crate::sim::world::{REGIONS, World};
use crate::workload::{Op, Outcome};
use std::rc::Rc;
use std::time::Duration;
use troupe_actors::client::kv_service::WriteOutcome;
use troupe_actors::runtime::env::Rngs;
use troupe_types::command::{RawChange, SMALL_READ};
use troupe_types::key::successor;
use troupe_types::request::Consistency;
use troupe_types::{Key, KeyRange, NodeId};

const CLIENT: u32 = CROWD - 1;
/// The first key that only this client uses. It and every fourth key after it sort after all shared keys.
const FIRST_OWN_KEY: u32 = 900_003;
const TIMEOUT: Duration = Duration::from_secs(2);

fn padding(key: u32) -> Key {
    successor(&World::key(key))
}

impl Clients {
    /// Starts the client that deletes ranges. With `pads`, it also writes and deletes large rows.
    pub fn start_deleting_ranges(self: &Rc<Self>, pads: bool) {
        actix_rt::spawn(self.clone().delete_ranges(pads));
    }

    async fn delete_ranges(self: Rc<Self>, pads: bool) {
        let mut rng = self.world.rngs.rng("range deletions");
        let mut shared = Vec::from_iter((0..KEYS).chain((0..CROWDED_KEYS).map(crowded_key)));
        shared.sort_by_key(|key| World::key(*key));
        for own in (FIRST_OWN_KEY..).step_by(REGIONS as usize) {
            self.world.pause(millis(rng.between(50, 1_000))).await;
            if self.is_over.get() {
                return;
            }
            let node = one_of(&mut *rng, &self.world.ids());
            if pads && rng.between(0, 2) == 0 {
                self.delete_in_pages(node, own, millis(rng.between(1, 40))).await;
            } else {
                let first = rng.between(0, shared.len() as u64) as usize;
                let end = rng.between(first as u64, shared.len() as u64) as usize + 1;
                self.delete(node, &shared[first..end], TIMEOUT).await;
            }
        }
    }

    /// Deletes a new key and its padding with a short timeout, then reads the key. With a shared key,
    /// any earlier deletion with an unknown outcome would explain why it is gone.
    async fn delete_in_pages(&self, node: NodeId, key: u32, timeout: Duration) {
        self.ask(CLIENT, node, (key, Op::Put(1)), Consistency::Leader, TIMEOUT).await;
        self.pad(node, padding(key)).await;
        self.delete(node, &[key], timeout).await;
        self.ask(CLIENT, node, (key, Op::Get), Consistency::Leader, TIMEOUT).await;
        self.delete(node, &[key], TIMEOUT).await;
    }

    /// Writes a row that fills a page, so that a Region's part of a deletion takes several.
    async fn pad(&self, node: NodeId, key: Key) {
        let put = RawChange::Put { value: vec![0; SMALL_READ as usize].into(), expires_at: None };
        self.world
            .call(node, TIMEOUT, async |service, options| {
                service.raw_write(vec![(key, put)], options).await
            })
            .await;
    }

    /// Deletes the range from the first of `keys` to the last, with its padding.
    async fn delete(&self, node: NodeId, keys: &[u32], timeout: Duration) {
        let range = KeyRange::new(World::key(keys[0]), successor(&padding(keys[keys.len() - 1])));
        if self.world.service(node).is_none() {
            return;
        }
        let invoke = |key: &u32| self.history.borrow_mut().invoke(CLIENT, *key, Op::Delete);
        let ids = Vec::from_iter(keys.iter().map(invoke));
        let reply = self
            .world
            .call(node, timeout, async |service, options| {
                service.raw_delete_range(range, options).await
            })
            .await;
        for (id, key) in ids.into_iter().zip(keys) {
            let outcome = reply.as_ref().map_or(Outcome::Unknown, |it| outcome_for(*key, it));
            self.history.borrow_mut().complete(id, outcome);
            let words = OutcomeWords(outcome);
            self.world
                .log
                .note(node, format_args!("client {CLIENT}: key {key} in a range = {words}"));
        }
    }
}

/// Returns what `reply` promises about `key`.
fn outcome_for(key: u32, reply: &WriteOutcome) -> Outcome {
    let are_definite = reply.failed.iter().all(|(_, error)| of_failure(error) == Outcome::Failed);
    match reply.failed.first() {
        None => Outcome::Done,
        Some(_) if are_definite && reply.written == 0 => Outcome::Failed,
        Some((start, _)) if World::key(key) < *start => Outcome::Done,
        Some(_) => Outcome::Unknown,
    }
}
