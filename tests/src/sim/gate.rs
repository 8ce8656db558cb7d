//! Groups tasks into one incarnation of a simulated process. They can be paused together, and a
//! process abort terminates only that incarnation.
//!
//! Everything a node runs is wrapped in [`Gate::gated`]: its actors, its jobs and incoming calls.
use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use tokio::sync::mpsc::UnboundedSender;
use troupe_actors::runtime::env::Power;
use troupe_types::NodeId;

/// A node that aborted, and the reason.
pub type Death = (NodeId, String);

/// Controls whether the tasks of one incarnation may run.
pub struct Gate {
    node: NodeId,
    power: Power,
    deaths: UnboundedSender<Death>,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    is_shut: bool,
    waiting: Vec<Waker>,
}

thread_local! {
    /// The incarnation that is currently executing.
    static CURRENT: RefCell<Option<Arc<Gate>>> = const { RefCell::new(None) };
}

impl Gate {
    /// Creates an open gate for a new incarnation of `node`. An abort is reported to `deaths`.
    #[must_use]
    pub fn new(node: NodeId, power: Power, deaths: UnboundedSender<Death>) -> Arc<Self> {
        Arc::new(Self { node, power, deaths, held: Mutex::default() })
    }

    /// Returns this incarnation's power switch.
    #[must_use]
    pub fn power(&self) -> &Power {
        &self.power
    }

    /// Pauses all tasks.
    pub fn shut(&self) {
        self.held.lock().unwrap().is_shut = true;
    }

    /// Resumes all tasks, in the order they were woken during the pause.
    pub fn open(&self) {
        let waiting = {
            let mut held = self.held.lock().unwrap();
            held.is_shut = false;
            std::mem::take(&mut held.waiting)
        };
        for waker in waiting {
            waker.wake();
        }
    }

    /// Returns whether the incarnation is paused.
    #[must_use]
    pub fn is_shut(&self) -> bool {
        self.held.lock().unwrap().is_shut
    }

    /// Wraps `inner` so that it runs as part of this incarnation.
    pub fn gated<F: Future>(self: &Arc<Self>, inner: F) -> Gated<F> {
        Gated { gate: self.clone(), inner: Box::pin(inner) }
    }

    /// Runs `act` as part of this incarnation, even while paused.
    pub fn within<T>(self: &Arc<Self>, act: impl FnOnce() -> T) -> T {
        let _scope = self.enter();
        act()
    }

    fn enter(self: &Arc<Self>) -> Scope {
        Scope { outer: CURRENT.replace(Some(self.clone())) }
    }

    fn must_wait(&self, waker: &Waker) -> bool {
        let mut held = self.held.lock().unwrap();
        if !held.is_shut {
            return false;
        }
        if !held.waiting.iter().any(|known| known.will_wake(waker)) {
            held.waiting.push(waker.clone());
        }
        true
    }
}

struct Scope {
    outer: Option<Arc<Gate>>,
}

impl Drop for Scope {
    fn drop(&mut self) {
        CURRENT.set(self.outer.take());
    }
}

/// A future that belongs to one incarnation.
pub struct Gated<F> {
    gate: Arc<Gate>,
    inner: Pin<Box<F>>,
}

impl<F: Future> Future for Gated<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        if self.gate.must_wait(cx.waker()) {
            return Poll::Pending;
        }
        let _scope = self.gate.enter();
        self.inner.as_mut().poll(cx)
    }
}

/// Aborts the currently executing incarnation by cutting its power.
///
/// # Panics
/// Panics if called outside a simulated process.
pub fn end_current(reason: &str) {
    let Some(gate) = CURRENT.with_borrow(Clone::clone) else {
        panic!("abort outside a simulated process: {reason}");
    };
    if gate.power.is_on() {
        gate.power.cut();
        let _ = gate.deaths.send((gate.node, reason.to_owned()));
    }
}

#[cfg(test)]
mod tests;
