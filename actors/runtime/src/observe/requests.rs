//! Recent requests that were slow, failed or were traced.
//!
//! Tracing every request would cost too much, and nobody knows in advance which one will be slow. So
//! after a slow or failed request, the node traces a few more each second for a minute. If the cause
//! lasts, some of those show it, and their spans are kept here.
use crate::trace::WireSpan;
use crate::trace::path::Delay;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use troupe_types::Moment;
pub use troupe_types::report::requests::RequestRecord;

/// Number of records in each list.
pub const RECORDS_KEPT: usize = 100;
/// Total number of spans kept for slow requests, about 3 MB.
const SPANS_KEPT: usize = 10_000;
const ALERT_FOR: Duration = Duration::from_secs(60);
const TRACE_INTERVAL: Duration = Duration::from_millis(250);
/// Under overload every request is slow, and untraced ones would evict those with a trace.
const UNTRACED_INTERVAL: Duration = Duration::from_millis(250);

/// A list of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selection {
    /// Slow or failed, with or without a trace.
    Slow,
    /// All other traced requests.
    Traced,
}

#[derive(Default)]
struct Lists {
    slow: VecDeque<RequestRecord>,
    traced: VecDeque<RequestRecord>,
    traces: VecDeque<(u64, Vec<WireSpan>)>,
}

/// Lets something happen at most once in each interval.
#[derive(Default)]
struct Pace(AtomicU64);

impl Pace {
    fn allows(&self, now: Moment, interval: Duration) -> bool {
        let next = |due| (due <= now.0).then(|| now.after(interval).0);
        self.0.try_update(Relaxed, Relaxed, next).is_ok()
    }
}

/// A node's slow log, and its list of traced requests.
#[derive(Default)]
pub struct RequestLog {
    lists: Mutex<Lists>,
    slow_total: AtomicU64,
    alert_until: AtomicU64,
    tracing: Pace,
    untraced: Pace,
}

fn push(list: &mut VecDeque<RequestRecord>, record: RequestRecord) {
    list.truncate(RECORDS_KEPT - 1);
    list.push_front(record);
}

impl RequestLog {
    /// Returns whether to trace a request that arrives `now`, because others were slow.
    pub fn wants_trace(&self, now: Moment) -> bool {
        now.0 < self.alert_until.load(Relaxed) && self.tracing.allows(now, TRACE_INTERVAL)
    }

    /// Counts a slow or failed request. Of those without a trace, only a few a second are recorded.
    pub fn add_slow(&self, record: RequestRecord, now: Moment) {
        self.slow_total.fetch_add(1, Relaxed);
        self.alert_until.store(now.after(ALERT_FOR).0, Relaxed);
        if record.trace.is_some() || self.untraced.allows(now, UNTRACED_INTERVAL) {
            push(&mut self.lists.lock().slow, record);
        }
    }

    /// Records any other traced request.
    pub fn add_traced(&self, record: RequestRecord) {
        push(&mut self.lists.lock().traced, record);
    }

    /// Returns the number of slow or failed requests since the node started.
    pub fn slow_total(&self) -> u64 {
        self.slow_total.load(Relaxed)
    }

    /// Keeps the spans that slow request `id` caused on all nodes, and notes what delayed it.
    pub fn keep(&self, id: u64, spans: Vec<WireSpan>, delay: Option<Delay>) {
        let Lists { slow, traces, .. } = &mut *self.lists.lock();
        let Some(record) = slow.iter_mut().find(|record| record.id == id) else { return };
        record.delay = delay;
        // One huge trace must not evict all others.
        let Some(trace) = record.trace.filter(|_| spans.len() <= SPANS_KEPT / 10) else { return };
        traces.push_front((trace, spans));
        let mut total = 0;
        traces.retain(|(_, spans)| {
            total += spans.len();
            total <= SPANS_KEPT
        });
    }

    pub(super) fn kept_spans(&self, trace: u64) -> Vec<WireSpan> {
        let lists = self.lists.lock();
        lists.traces.iter().filter(|(id, _)| *id == trace).flat_map(|it| &it.1).cloned().collect()
    }

    /// Returns the records in a list, newest first.
    pub fn list(&self, selection: Selection) -> Vec<RequestRecord> {
        let lists = self.lists.lock();
        match selection {
            Selection::Slow => lists.slow.iter().cloned().collect(),
            Selection::Traced => lists.traced.iter().cloned().collect(),
        }
    }
}
