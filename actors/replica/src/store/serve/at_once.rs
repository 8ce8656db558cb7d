//! Serves point reads that have arrived together, from one snapshot and on the caller's thread.
//!
//! The checks and their order are those of `StoreHandle::read`. Each read raises `max_ts` and looks
//! for published locks before the snapshot is taken; see `txn_scheduler/concurrency.rs`. A read that
//! meets anything unusual gets no reply, and its caller sends it the ordinary way.
use super::{MAX_INLINE_BYTES, MAX_INLINE_KEYS, check_route};
use crate::router::PeerHandle;
use crate::store::StoreHandle;
use std::sync::atomic::Ordering;
use troupe_runtime::trace::{self, OpenSpan, SpanKind};
use troupe_types::request::{RegionReply, RegionTarget};
use troupe_types::txn::TxnValue;
use troupe_types::{ReadCommand, ReadReply, Timestamp};

impl StoreHandle {
    /// Returns `None` unless this Store has the Region's lease.
    pub(super) fn get_at_once(
        &self,
        target: RegionTarget,
        gets: &[ReadCommand],
    ) -> Option<Vec<Option<ReadReply>>> {
        let handle = self.router.get(target.region).filter(PeerHandle::is_leader)?;
        let admitted: Vec<bool> = gets.iter().map(|get| self.admit_get(get)).collect();
        let snapshot = handle.view.lease_snapshot(&*self.engine, &*self.env.clock)?;
        check_route(&handle, target, |range| gets.iter().all(|get| get.is_inside(range))).ok()?;
        let engine = (self.mailbox.entry().as_ref(), "engine");
        let causes = trace::current().tags;
        let _span = OpenSpan::begin(&self.env, &causes, SpanKind::EngineRead, "read", engine);
        let (in_memory, now) = (snapshot.in_memory(), self.env.clock.unix());
        let rows = in_memory.as_deref().unwrap_or(&*snapshot);
        let read = |(get, is_admitted): (&ReadCommand, bool)| {
            let reply = is_admitted.then(|| self.lengths.read(rows, get, now))?;
            let reply = reply.ok().filter(|it| has_all_rows(it, get))?;
            if let Some(view) = get.view()
                && self.check_history(target, view.ts, self.suspect(get), None) != Ok(None)
            {
                return None;
            }
            self.count_get(&handle, get, reply)
        };
        Some(gets.iter().zip(admitted).map(read).collect())
    }

    /// Does what must precede the snapshot. Returns whether `get` may use it.
    fn admit_get(&self, get: &ReadCommand) -> bool {
        let (ReadCommand::RawGet { keys, max_bytes } | ReadCommand::TxnGet { keys, max_bytes, .. }) =
            get
        else {
            return false;
        };
        let is_expected = |ts| ts == Timestamp::MAX || self.oracle_time.is_expected(ts);
        keys.len() <= MAX_INLINE_KEYS
            && *max_bytes <= MAX_INLINE_BYTES
            && get.view().is_none_or(|view| is_expected(view.ts))
            && self.note_read(get).is_empty()
    }

    /// Counts a read towards the load, and returns its `reply`.
    fn count_get(
        &self,
        handle: &PeerHandle,
        get: &ReadCommand,
        reply: ReadReply,
    ) -> Option<ReadReply> {
        let (region, meter, reply) = (handle.region, &handle.view.meter, RegionReply::Read(reply));
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.split_check.record_read(region, meter, get);
        self.split_check.record_reply(region, meter, &reply);
        if let RegionReply::Read(reply) = reply { Some(reply) } else { None }
    }
}

/// Returns whether `reply` says of each key whether it has a row.
fn has_all_rows(reply: &ReadReply, get: &ReadCommand) -> bool {
    match (reply, get) {
        (ReadReply::Values(rows), ReadCommand::RawGet { keys, .. }) => rows.len() == keys.len(),
        (ReadReply::TxnValues(values), ReadCommand::TxnGet { keys, .. }) => {
            values.len() == keys.len() && values.iter().all(|it| matches!(it, TxnValue::Row(_)))
        }
        _ => false,
    }
}
