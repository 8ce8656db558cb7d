//! Describes audit events, clocks, lost ranges and traces.
use super::Gateway;
use troupe_actors::client::kv_service::Loss;
use troupe_actors::runtime::cluster_clock::{ClusterClock, MAX_OFFSET_MS};
use troupe_actors::runtime::env::Clock;
use troupe_actors::runtime::observe::audit::AuditEvent;
use troupe_actors::runtime::trace::Trace;
use troupe_actors::runtime::trace::path::{Step, critical_path, longest_delay};
use troupe_json::auth::AuditEventOut;
use troupe_json::bytes::Enc;
use troupe_json::clock::{ClocksOut, WallClockOut};
use troupe_json::convert::Convert;
use troupe_json::live::DelayOut;
use troupe_json::ranges::RangeOut;
use troupe_json::reply::Hex64;
use troupe_json::stores::{LossOut, LostRangeOut};
use troupe_json::trace::{ClockOut, MissingOut, PathStep, SpanOut, TraceOut};
use troupe_json::txn::locks::LockOut;
use troupe_json::txn::when::WallTime;
use troupe_types::key::keyspace_of;
use troupe_types::pd::clock::ClockTrust;
use troupe_types::{KeyRange, NodeId, UnixMillis};

impl Convert<(NodeId, AuditEvent), Gateway> for AuditEventOut {
    fn convert((node, event): (NodeId, AuditEvent)) -> Self {
        let AuditEvent {
            at_ms,
            user,
            credential,
            from,
            request,
            detail,
            status,
            request_id,
            skipped,
            ..
        } = event;
        let (at, node, from) = (WallTime(at_ms), node.get(), from.map(|from| from.to_string()));
        Self { at, node, user, credential, from, request, detail, status, request_id, skipped }
    }
}

impl Convert<(NodeId, &dyn Clock), Gateway> for ClocksOut {
    fn convert((node, clock): (NodeId, &dyn Clock)) -> Self {
        let status = clock.cluster().map(ClusterClock::status);
        let mut offsets = vec![(node, status.as_ref().map_or(0, |it| it.own_offset_ms))];
        offsets.extend(status.iter().flat_map(|it| it.offsets_ms.iter().copied()));
        offsets.sort_unstable();
        let item = |(node, offset_ms): (NodeId, i64)| WallClockOut {
            node: node.get(),
            offset_ms,
            wrong: offset_ms.unsigned_abs() > MAX_OFFSET_MS,
        };
        Self {
            time: WallTime(clock.unix()),
            confirmed: status.is_some_and(|it| it.trust == ClockTrust::Confirmed),
            timestamp_shift_ms: clock.shift().ms,
            items: offsets.into_iter().map(item).collect(),
        }
    }
}

impl Convert<(&Loss, UnixMillis), Gateway> for LossOut {
    fn convert((loss, now): (&Loss, UnixMillis)) -> Self {
        let range = |(range, bytes): &(KeyRange, Option<u64>)| LostRangeOut {
            range: RangeOut::new(range, Enc::Auto),
            spans_keyspaces: keyspace_of(&range.start) != keyspace_of(&range.end),
            approximate_bytes: *bytes,
        };
        Self {
            plan: Hex64(loss.digest()),
            stores: loss.outage.down.iter().map(|store| store.get()).collect(),
            ranges: loss.ranges.iter().map(range).collect(),
            in_doubt: loss.in_doubt.values().map(|lock| LockOut::new(lock, now)).collect(),
        }
    }
}

impl Convert<(u64, &Trace), Gateway> for TraceOut {
    fn convert((id, trace): (u64, &Trace)) -> Self {
        let clock = |(node, by): &(NodeId, i64)| ClockOut { node: node.get(), corrected_us: *by };
        let path = critical_path(trace);
        let step = |&Step { span, activity, from_us, to_us }| PathStep {
            span,
            activity: activity.name(),
            from_us,
            to_us,
        };
        Self {
            id: Hex64(id),
            started_ms: trace.started_us / 1000,
            path: path.iter().map(step).collect(),
            delay: longest_delay(trace, &path).map(DelayOut::from),
            spans: trace.spans.iter().map(SpanOut::from).collect(),
            clocks: trace.clocks.iter().map(clock).collect(),
            missing: trace.missing.iter().map(MissingOut::from).collect(),
        }
    }
}
