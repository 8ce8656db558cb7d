//! Answers a small request on the gateway's thread. For a hundred rows, the way to a worker and back
//! costs more than the work.
//!
//! It is an attempt without effects. At a lock, a row on disk, a costly expression, a second batch or
//! any error, it gives up, and the request starts over as an `Execution`.
use super::execution::stored_ranges;
use super::work::{SECOND_BATCH_ROWS, Work};
use crate::proto::coprocessor::{Request, Response};
use crate::tikv::context::{RegionCall, may_read_at_once};
use bytes::Bytes;
use futures::FutureExt;
use std::time::Duration;
use troupe_actors::client::memory::SMALL;
use troupe_tidb::{Environment, Task};
use troupe_types::Timestamp;
use troupe_types::request::Consistency;

const MAX_RANGES: usize = 64;
/// Limits the rows that the task holds back, such as those of a sort.
const MAX_TASK_BYTES: usize = 1 << 20;

/// Returns whether an attempt is allowed, and likely to succeed.
fn is_promising(call: &RegionCall, request: &Request) -> bool {
    // A follower must ask its leader, and a scan without a timestamp must ask PD.
    let is_local =
        call.options.consistency == Consistency::Leader && request.start_ts != Timestamp::MAX.get();
    // TiDB's pages grow as a scan goes on, and it caches only slow results.
    let is_small = request.paging_size <= SECOND_BATCH_ROWS as u64
        && request.cache_if_match_version == 0
        && request.ranges.len() <= MAX_RANGES;
    is_local && is_small && may_read_at_once(&call.options.caller)
}

pub(super) fn answer(call: &RegionCall, request: &Request) -> Option<Response> {
    if !is_promising(call, request) {
        return None;
    }
    let clock = call.shared().env().clock.clone();
    let (arrived, read_ts) = (clock.now(), Timestamp(request.start_ts));
    let page_rows = Some(request.paging_size as usize).filter(|it| *it > 0);
    let environment =
        Environment { read_ts, max_bytes: MAX_TASK_BYTES, page_rows, is_stream: false };
    let mut task = Task::quick(request.tp, request.data.clone(), environment)?;
    task.set_clock_and_seed(Duration::from_millis(clock.unix().get()), call.service().random());
    let ranges = stored_ranges(call, request).ok()?;
    let scan = call.open_scan(ranges, request.start_ts).now_or_never()?.ok()?;
    let prefix_bytes = call.view().stored(Bytes::new()).len();
    let response = Work::new(task, scan, prefix_bytes, clock, arrived).finish_at_once()?;
    // A larger response must wait for its memory.
    (response.data.len() as u64 <= SMALL).then_some(response)
}
