//! Runs one incarnation of an actor. This is the only place where an actor's panics are caught.
use crate::cell::{ActorBehavior, Cell};
use actix::{ActorContext, Context};
use std::any::Any;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::Poll;

/// How an incarnation exited.
#[derive(Debug)]
pub enum Exit {
    /// The actor stopped itself, or its last address was dropped.
    Stopped,
    /// The actor panicked with this message.
    Panicked(String),
}

type ContextFuture<A> = actix::dev::ContextFut<Cell<A>, Context<Cell<A>>>;

/// A future that runs one incarnation until it exits.
pub struct Life<A: ActorBehavior, F: FnMut()> {
    future: Option<ContextFuture<A>>,
    fence: F,
}

impl<A: ActorBehavior, F: FnMut()> Life<A, F> {
    /// Runs `cell` in `context`; after a panic `fence` is called before anything is dropped.
    pub fn new(context: Context<Cell<A>>, cell: Cell<A>, fence: F) -> Self {
        Self { future: Some(context.into_future(cell)), fence }
    }

    fn crashed(&mut self, payload: &(dyn Any + Send)) -> Exit {
        (self.fence)();
        self.end();
        Exit::Panicked(panic_message(payload))
    }

    fn end(&mut self) {
        let Some(mut future) = self.future.take() else { return };
        // Terminate first. Otherwise dropping the context could start the actor, call its stop
        // hooks or handle queued messages on corrupt state.
        future.ctx().terminate();
        if catch_unwind(AssertUnwindSafe(|| drop(future))).is_err() {
            // No state can be trusted after a panic in `Drop`.
            std::process::abort();
        }
    }
}

impl<A: ActorBehavior, F: FnMut()> Drop for Life<A, F> {
    fn drop(&mut self) {
        self.end();
    }
}

/// Extracts the message from a panic payload.
#[must_use]
pub fn panic_message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| payload.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "panic with no message".to_owned())
}

impl<A: ActorBehavior, F: FnMut() + Unpin> Future for Life<A, F> {
    type Output = Exit;

    fn poll(self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Exit> {
        let this = self.get_mut();
        let Some(future) = &mut this.future else { return Poll::Ready(Exit::Stopped) };
        match catch_unwind(AssertUnwindSafe(|| Pin::new(future).poll(cx))) {
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(())) => Poll::Ready(Exit::Stopped),
            Err(payload) => Poll::Ready(this.crashed(payload.as_ref())),
        }
    }
}
