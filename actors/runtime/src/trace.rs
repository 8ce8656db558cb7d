//! Traces: which messages, syncs and writes a request caused, on all nodes, and how long each took.
//!
//! ```text
//!  tags of a message ─► handled: a span with a new id ─► what the handler sends: the same traces,
//!  (trace, cause)       (who, what, sent, began, done)   caused by that span
//! ```
//! While a cell handles a message, everything it sends gets the thread's *current* tags. Messages to
//! other nodes carry a [`TraceHeader`]. Untraced work costs only a check for an empty list.
//!
//! | file | subject |
//! |---|---|
//! | [`span`] | spans and each node's ring buffer |
//! | [`hop`] | propagation between nodes |
//! | [`traceparent`] | W3C trace context |
//! | [`assemble`] | pure: builds a trace from all nodes' spans, ordering them and correcting clocks |
//! | [`path`] | pure: finds what the request was waiting for at each moment |
pub mod assemble;
pub mod hop;
pub mod path;
pub mod span;
pub mod traceparent;

pub use assemble::{Trace, assemble};
pub use hop::TraceHeader;
pub use span::{
    MAX_TRACE_SPANS, OpenSpan, Place, Span, SpanKind, TraceRing, WireSpan, tags_of, to_wire,
};

use crate::registry::ActorId;
use futures::future::Either;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::time::Duration;
use troupe_types::TraceTags;

pub(crate) const IS_COMPILED_OUT: bool = cfg!(feature = "untraced");

/// Converts `duration` to whole microseconds, saturating on overflow.
#[must_use]
#[inline]
pub fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// A thread's trace context: the running actor and its traces.
#[derive(Clone, Debug, Default)]
pub struct Current {
    /// 0 outside any actor.
    pub actor: ActorId,
    /// Tags of the work being handled.
    pub tags: TraceTags,
}

// Every message sets and reads the context several times. The first two cells need no destructor, so
// they are much cheaper than the third, which untraced work never touches.
thread_local! {
    static ACTOR: Cell<ActorId> = const { Cell::new(ActorId(0)) };
    static HAS_TAGS: Cell<bool> = const { Cell::new(false) };
    static TAGS: RefCell<TraceTags> = const { RefCell::new(TraceTags::NONE) };
}

#[cold]
fn clone_tags() -> TraceTags {
    TAGS.with_borrow(TraceTags::clone)
}

#[cold]
fn replace_tags(tags: TraceTags) -> TraceTags {
    HAS_TAGS.set(!tags.is_empty());
    TAGS.replace(tags)
}

/// Returns this thread's trace context.
#[must_use]
#[inline]
pub fn current() -> Current {
    if IS_COMPILED_OUT {
        return Current::default();
    }
    let tags = if HAS_TAGS.get() { clone_tags() } else { TraceTags::NONE };
    Current { actor: ACTOR.get(), tags }
}

/// Runs `act` in the context `current`, so any messages it sends carry those tags.
pub fn with<T>(current: Current, act: impl FnOnce() -> T) -> T {
    /// Restores the outer actor, even if `act` panics.
    struct Restore(ActorId);
    impl Drop for Restore {
        #[inline]
        fn drop(&mut self) {
            ACTOR.set(self.0);
        }
    }
    if IS_COMPILED_OUT {
        return act();
    }
    let _restore = Restore(ACTOR.replace(current.actor));
    with_tags(current.tags, act)
}

/// Runs `act` with `tags`, keeping the current actor.
pub fn with_tags<T>(tags: TraceTags, act: impl FnOnce() -> T) -> T {
    /// Restores the outer tags, even if `act` panics.
    struct Restore(TraceTags);
    impl Drop for Restore {
        fn drop(&mut self) {
            replace_tags(std::mem::take(&mut self.0));
        }
    }
    let _restore;
    if !IS_COMPILED_OUT && (HAS_TAGS.get() || !tags.is_empty()) {
        _restore = Restore(replace_tags(tags));
    }
    act()
}

/// Runs `future` with `tags` set during each poll, on whichever thread polls it.
pub fn scoped<F: Future>(tags: TraceTags, future: F) -> impl Future<Output = F::Output> {
    // An `async fn` would need room for `future` twice, and every request copies that room.
    if tags.is_empty() {
        return Either::Left(future);
    }
    let mut future = Box::pin(future);
    Either::Right(std::future::poll_fn(move |cx| {
        with_tags(tags.clone(), || future.as_mut().poll(cx))
    }))
}

#[cfg(test)]
mod tests;
