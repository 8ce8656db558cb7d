//! Garbage collection of old versions: fetches the safe points from PD and drives the engine.
use super::{Store, tell};
use crate::store::space::Room;
use crate::store::{StoreMessage, chores};
use std::sync::atomic::Ordering::Relaxed;
use troupe_runtime::cell::Cx;
use troupe_runtime::env::essential;
use troupe_storage::engine::{BLOB_GARBAGE, Collected, DROPPED_RANGES};
use troupe_types::Moment;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::txn::gc::GcState;

impl Store {
    /// Fetches the safe points from PD. The trust period starts before the request is sent.
    pub(super) fn refresh_safe_points(&mut self, cx: &mut Cx<'_, Self>) {
        let asked = cx.now();
        self.ask_pd(PdRequest::GcState, cx, move |store, result, _| match result {
            Ok(PdReply::Gc(state)) => store.on_safe_points(&state, asked),
            Ok(other) => {
                tracing::error!(?other, "unexpected reply from PD to a safe point request")
            }
            Err(error) => tracing::debug!(%error, "cannot get the safe point from PD"),
        });
    }

    /// Refreshes the estimate of PD's time, so that requests rarely need to query PD themselves.
    pub(super) fn refresh_oracle_time(&self, cx: &mut Cx<'_, Self>) {
        let oracle_time = self.parts.oracle_time.clone();
        cx.spawn(async move { oracle_time.ask().await }, |_, _, _| {});
    }

    /// Keeps asking PD about the ranges that a drop may have affected.
    pub(super) fn follow_drops(&self, cx: &mut Cx<'_, Self>) {
        let (shared, env) = (self.parts.apply_shared.clone(), cx.env().clone());
        let (pd, directory) = (self.parts.pd.clone(), self.parts.directory.clone());
        cx.spawn(async move { shared.dropped.follow(&env, &*pd, &directory).await }, |_, (), _| {});
    }

    fn on_safe_points(&mut self, state: &GcState, asked: Moment) {
        let safe_point = &self.parts.safe_point;
        // Order matters: reads of a version must be rejected before it can be garbage-collected.
        safe_point.heard(state.txn_safe_point, asked);
        self.parts.apply_shared.dropped.forget_below(state.txn_safe_point);
        safe_point.record_gc_safe_point(state.gc_safe_point);
        self.parts.engine.set_gc_safe_point(state.gc_safe_point);
        self.collector.heard(state.gc_safe_point);
    }

    pub(super) fn collect(&mut self, now: Moment) {
        if self
            .parts
            .health
            .load()
            .iter()
            .any(|(name, count)| [DROPPED_RANGES, BLOB_GARBAGE].contains(name) && *count > 0)
        {
            self.collector.request();
        }
        if !self.collector.begin(now) {
            return;
        }
        let (engine, me) = (self.parts.engine.clone(), self.me.clone());
        let is_short = self.parts.space.room() != Room::Enough;
        self.parts.gc_worker.run(essential("the Store's garbage collection", move || {
            let mut collected = chores::unless_full(engine.collect_garbage()).unwrap_or_default();
            if is_short {
                collected.has_more |=
                    chores::unless_full(engine.reclaim_space()).unwrap_or_default();
            }
            tell(&me, StoreMessage::GarbageCollected(collected));
        }));
    }

    pub(super) fn on_collected(&mut self, collected: Collected, now: Moment) {
        if self.collector.ended(now, collected) {
            self.parts.split_check.versions_removed();
        }
        self.parts.garbage.runs.fetch_add(1, Relaxed);
        self.parts.garbage.records.fetch_add(collected.records, Relaxed);
        if collected.records > 0 {
            tracing::debug!(records = collected.records, "garbage-collected old versions");
        }
    }
}
