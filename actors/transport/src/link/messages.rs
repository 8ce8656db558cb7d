//! The messages that a link accepts: its core's inputs, and the events of its streams.
use super::core::{Attempt, Input};
use troupe_runtime::cell::Delivery::{self, Ask, Droppable, Must};
use troupe_runtime::cell::Message;

/// The message type of a link.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "the large variant is the common one")]
pub enum LinkMessage {
    /// The link replaces any trace tags in the input with those of its own span.
    Core(Input),
    /// A link's streams → link: a connection event. Events from older connections are ignored.
    Event(Attempt, LinkEvent),
}

/// What happened to a connection.
#[derive(Debug)]
pub enum LinkEvent {
    Connected,
    /// The remote node takes no further requests.
    Closing,
    /// The connection attempt failed, or the connection broke.
    Lost {
        why: String,
    },
    /// A stream consumed a frame while the core was waiting for capacity.
    Room,
}

impl Message for LinkMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match self {
            Self::Core(Input::Raft { .. }) => ("SendRaft", Droppable),
            Self::Core(Input::Call(_)) => ("Forward", Ask),
            Self::Core(Input::Abandon(_)) => ("Abandon", Droppable),
            Self::Event(..) => ("LinkEvent", Must),
            Self::Core(
                Input::Flush { .. }
                | Input::Connected(_)
                | Input::Lost { .. }
                | Input::Woken(_)
                | Input::Rerouted,
            ) => {
                unreachable!("only the actor itself produces this input")
            }
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Core(Input::Raft { messages, .. }) => {
                messages.iter().map(|envelope| envelope.message.len()).sum()
            }
            Self::Core(Input::Call(call)) => call.bytes,
            _ => 0,
        }
    }

    fn detail(&self) -> [u64; 2] {
        match self {
            Self::Core(Input::Raft { to, messages, .. }) => [to.get(), messages.len() as u64],
            Self::Core(Input::Call(call)) => [call.request.target.region.get(), call.id],
            Self::Core(Input::Abandon(id)) => [*id, 0],
            Self::Event(attempt, _) => [*attempt, 0],
            Self::Core(_) => [0, 0],
        }
    }
}
