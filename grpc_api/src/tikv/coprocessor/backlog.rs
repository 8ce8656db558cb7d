//! Limits the requests that a node has accepted, most of which wait for a lane.
//!
//! Each of TiDB's sessions sends 15 at once, and they can wait for many seconds. If they counted as
//! ordinary calls, they would leave no room for timestamps, keepalives and commits. So they have a
//! budget of their own, and only further coprocessor requests are refused when that is used up.
use super::busy;
use crate::call::Call;
use crate::proto::coprocessor::{KeyRange, Request};
use prost::Message;
use std::sync::Arc;
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::client::memory::{MemoryLimit, MemoryShare};
use troupe_config::LimitsConfig;

/// A range, and the overhead of allocating its bounds.
const RANGE_BYTES: usize = size_of::<KeyRange>() + 32;

/// Holds up to twice `limits.in-flight-requests`, in up to half of `limits.in-flight-bytes`.
pub(crate) struct Backlog {
    budget: Arc<MemoryLimit>,
    max_bytes: u64,
    /// Every request counts as at least this large, which limits their number.
    min_bytes: u64,
}

impl Backlog {
    pub(crate) fn new(limits: &LimitsConfig) -> Self {
        let max_bytes = limits.in_flight_bytes.bytes() / 2;
        let min_bytes = (max_bytes / 2 / limits.in_flight_requests as u64).max(1);
        Self {
            budget: MemoryLimit::strict(max_bytes, "limits.in-flight-bytes"),
            max_bytes,
            min_bytes,
        }
    }

    /// Returns a place for a request of `bytes`. One of any size fits if it is alone.
    fn reserve(&self, bytes: u64) -> Result<Arc<MemoryShare>, ServiceError> {
        let place = self.budget.share();
        let detail = "too many coprocessor requests are waiting (limits.in-flight-requests, \
                      limits.in-flight-bytes); try again later";
        place
            .grow(bytes.max(self.min_bytes).min(self.max_bytes))
            .map_err(|_| busy(detail.into()))?;
        Ok(place)
    }
}

/// Moves `call` from the node's ordinary calls to its backlog, until the result is dropped.
/// The call of a user with limits stays, because that user may only have a quarter of them.
pub(in crate::tikv) fn admit(
    call: &mut Call,
    request: &Request,
) -> Result<Option<Arc<MemoryShare>>, ServiceError> {
    if call.user_slot.is_some() {
        return Ok(None);
    }
    let bytes = footprint(request);
    let place = call.shared().tikv.backlog.reserve(bytes)?;
    call.options.memory.end_request();
    // The share of a batch also covers other requests, which end much sooner.
    call.message.insert(call.options.memory.sibling()).hold(bytes);
    Ok(Some(place))
}

/// Estimates the memory of a decoded request.
fn footprint(request: &Request) -> u64 {
    let Request { context, ranges, tasks, .. } = request;
    let ranges = ranges.len() + tasks.iter().map(|it| it.ranges.len()).sum::<usize>();
    let locks = context.as_ref().map_or(0, |it| it.resolved_locks.len() + it.committed_locks.len());
    let lists = ranges * RANGE_BYTES + size_of_val(&tasks[..]) + locks * size_of::<u64>();
    (request.encoded_len() + lists) as u64
}

#[cfg(test)]
mod tests;
