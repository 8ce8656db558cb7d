//! Supervision: a crashed actor is fenced, dropped and rebuilt from durable state.
//!
//! actix's own supervisor does not survive a panic, and reuses the old struct after a clean stop.
//! Instead, a parent calls [`supervise`] with a [`ChildSpec`] for each child:
//!
//! ```text
//!           ┌────────────────────────── restart after a back-off ◄───────────────┐
//!           ▼                                                                    │ within intensity
//!  start (from disk) ─► install in the router ─► Life: poll, catching panics ─► fence ─► drop
//!           │ error                                      │ stopped                │ over intensity
//!           ▼                                            ▼                        ▼
//!      quarantine                                     Stopped         quarantine, or exit the process
//! ```
//! The order after a panic is fixed: (1) the fence withdraws what the dead incarnation published
//! (read delegate, lease, router entry); (2) the context is terminated, so no queued message runs
//! on corrupt state; (3) the actor is dropped. A second panic during the drop aborts the process.
//!
//! An idle actor may put itself to sleep. It is dropped, while its mailbox, registry entry and
//! supervisor remain, and is built again for its next message as the same incarnation.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | pure: intensity window, backoff, crash storms |
//! | [`life`] | one incarnation: the only `catch_unwind` around an actor |
//! | [`supervisor`] | starts, watches, restarts, gives up |
//! | `service` | the [`ChildSpec`] of actors that have no state to lose |
pub mod core;
pub mod life;
mod service;
pub mod supervisor;

pub use core::{CrashRateMeter, Policy, RestartPolicy};
pub use service::start_service;
pub use supervisor::{
    ChildHandle, ChildSpec, StartFailure, Verdict, start_essential, start_essential_as,
    start_essential_at, supervise, supervise_at, supervise_on,
};

#[cfg(test)]
mod tests;
