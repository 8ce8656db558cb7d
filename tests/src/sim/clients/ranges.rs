//! A client that deletes ranges of raw keys. In the history, that is one deletion of each key.
use super::{CROWD, CROWDED_KEYS, Clients, KEYS, OutcomeWords, crowded_key, of_failure};
use crate::sim::net::millis;
use crate::sim::plan::one_of;
use crate::sim::world::World;
use crate::workload::{Op, Outcome};
use std::rc::Rc;
use std::time::Duration;
use troupe_actors::client::kv_service::WriteOutcome;
use troupe_actors::runtime::env::Rngs;
use troupe_types::command::{RawChange, SMALL_READ};
use troupe_types::key::successor;
use troupe_types::{Key, KeyRange, NodeId};

const CLIENT: u32 = CROWD - 1;

impl Clients {
    /// Starts that client.
    pub fn start_deleting_ranges(self: &Rc<Self>) {
        actix_rt::spawn(self.clone().delete_ranges());
    }

    async fn delete_ranges(self: Rc<Self>) {
        let mut rng = self.world.rngs.rng("range deletions");
        let mut keys = Vec::from_iter((0..KEYS).chain((0..CROWDED_KEYS).map(crowded_key)));
        keys.sort_by_key(|key| World::key(*key));
        loop {
            tokio::time::sleep(millis(rng.between(50, 1_000)) * self.world.plan.pause_factor).await;
            if self.is_over.get() {
                return;
            }
            let node = one_of(&mut *rng, &self.world.ids());
            let first = rng.between(0, keys.len() as u64) as usize;
            let end = keys.len().min(first + one_of(&mut *rng, &[1, 1, 3, keys.len()]));
            let padding = successor(&World::key(keys[end - 1]));
            if self.world.plan.has_history && rng.between(0, 2) == 0 {
                self.pad(node, padding.clone()).await;
            }
            let range = KeyRange::new(World::key(keys[first]), successor(&padding));
            let timeout = one_of(&mut *rng, &[30, 60, 3_000]);
            self.delete(node, range, &keys[first..end], millis(rng.between(1, timeout))).await;
        }
    }

    /// Writes a row that fills a page, so that a Region's part of a deletion takes several.
    async fn pad(&self, node: NodeId, key: Key) {
        let Some((service, gate)) = self.world.door(node) else { return };
        let put = RawChange::Put { value: vec![0; SMALL_READ as usize].into(), expires_at: None };
        let options = self.world.options(&service, Duration::from_secs(1));
        tokio::select! {
            biased;
            () = service.env().power.until_cut() => {}
            _ = gate.gated(service.raw_write(vec![(key, put)], &options)) => {}
        }
    }

    async fn delete(&self, node: NodeId, range: KeyRange, keys: &[u32], timeout: Duration) {
        let Some((service, gate)) = self.world.door(node) else { return };
        let options = self.world.options(&service, timeout);
        let invoke = |key: &u32| self.history.borrow_mut().invoke(CLIENT, *key, Op::Delete);
        let ids = Vec::from_iter(keys.iter().map(invoke));
        let reply = tokio::select! {
            biased;
            () = service.env().power.until_cut() => None,
            reply = gate.gated(service.raw_delete_range(range, &options)) => Some(reply),
        };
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
    if reply.failed.iter().all(|(start, _)| World::key(key) < *start) {
        return Outcome::Done;
    }
    let has_failed = reply.failed.iter().all(|(_, error)| of_failure(error) == Outcome::Failed);
    if has_failed && reply.written == 0 { Outcome::Failed } else { Outcome::Unknown }
}
