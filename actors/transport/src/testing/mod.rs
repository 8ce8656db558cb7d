//! Fakes of the network and of a certificate authority, for tests.
#![allow(clippy::unwrap_used, reason = "only tests run this code")]

mod authority;
mod damage;
mod transport;

pub use authority::{Authority, Holder};
pub use damage::{Edit, damaged};
pub use transport::FakeTransport;
