//! Limits how many of a user's requests run at once. Otherwise a flood of them would share the memory
//! until none could finish, and a short request would wait for a step of each.
//!
//! A request starts in the short lane, and moves to the long one unless it ends within a few cheap
//! steps. If that lane is full, the request drops its work, so that it holds no memory while it waits.
use super::busy;
use crate::call::Call;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::ServiceError;

const SHORT_REQUESTS: usize = 32;
const LONG_REQUESTS: usize = 8;

/// By the name of the user, which is empty without TLS.
pub(crate) type LanesByUser = BTreeMap<String, Arc<Lanes>>;

pub(crate) struct Lanes {
    pub(super) short: Semaphore,
    pub(super) long: Semaphore,
}

impl Lanes {
    pub(super) fn of(call: &Call) -> Arc<Self> {
        let user =
            if let Caller::User(account) = &call.options.caller { &account.name } else { "" };
        let mut all = call.shared().lanes.lock();
        all.retain(|name, lanes| name == user || Arc::strong_count(lanes) > 1);
        let new =
            || Self { short: Semaphore::new(SHORT_REQUESTS), long: Semaphore::new(LONG_REQUESTS) };
        all.entry(user.to_owned()).or_insert_with(|| new().into()).clone()
    }
}

pub(super) async fn enter<'a>(
    lane: &'a Semaphore,
    call: &Call,
) -> Result<SemaphorePermit<'a>, ServiceError> {
    let place = call.shared().env().within(call.options.deadline, lane.acquire()).await;
    place.and_then(Result::ok).ok_or_else(|| {
        busy("too many of this user's coprocessor requests are running; try again later".into())
    })
}
