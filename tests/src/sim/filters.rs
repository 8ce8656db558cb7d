//! Filters let a test inspect each Raft message as it is sent and decide what happens to it.
//! Without filters, only the current network conditions apply.
//!
//! ```text
//!  sender ─► filters, in order ─► first verdict other than `Deliver` wins ─► network ─► receiver
//!                                  Drop · Hold(handle) · Delay(ms)
//! ```
use super::net::Link;
use raft::eraftpb::{Message, MessageType};
use std::fmt;
use std::sync::{Arc, Mutex};
use troupe_actors::runtime::trace::TraceHeader;
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::{NodeId, Peer, RegionId, StoreId, Term};

/// A Raft message as a filter sees it.
#[derive(Debug)]
pub struct Seen<'a> {
    pub link: Link,
    pub region: RegionId,
    pub from: Peer,
    pub to: Peer,
    pub message: &'a Message,
}

impl Seen<'_> {
    /// Returns whether the message has this type.
    #[must_use]
    pub fn is(&self, kind: MessageType) -> bool {
        self.message.get_msg_type() == kind
    }

    /// Returns the message's term.
    #[must_use]
    pub fn term(&self) -> Term {
        Term(self.message.term)
    }
}

/// What to do with a message.
#[derive(Clone, Debug)]
pub enum Verdict {
    /// Pass it to the next filter.
    Deliver,
    Drop,
    /// Hold it until it is released through the handle.
    Hold(Held),
    /// Delay it by this many milliseconds, letting later messages overtake it.
    Delay(u64),
}

/// A held message, with everything needed to send it later.
#[derive(Clone, Debug)]
pub(super) struct Parked {
    pub(super) link: Link,
    pub(super) store: StoreId,
    pub(super) envelope: RaftEnvelope,
    pub(super) trace_header: TraceHeader,
}

/// Messages that a filter holds back. Cheap to clone; see `Net::let_go`.
#[derive(Clone, Default)]
pub struct Held(Arc<Mutex<Vec<Parked>>>);

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Held({})", self.len())
    }
}

impl Held {
    /// Returns the number of held messages.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    /// Returns whether no messages are held.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns copies of the held messages with their links.
    #[must_use]
    pub fn copies(&self) -> Vec<(Link, RaftEnvelope)> {
        self.all().into_iter().map(|parked| (parked.link, parked.envelope)).collect()
    }

    /// Drops all held messages.
    pub fn clear(&self) {
        self.0.lock().unwrap().clear();
    }

    pub(super) fn park(&self, parked: Parked) {
        self.0.lock().unwrap().push(parked);
    }

    pub(super) fn all(&self) -> Vec<Parked> {
        self.0.lock().unwrap().clone()
    }
}

type Judge = Box<dyn FnMut(&Seen<'_>) -> Verdict + Send>;

/// Handle for removing a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterId(u64);

/// The filters of a network, in the order in which they were added.
#[derive(Default)]
pub(super) struct Filters {
    list: Vec<(FilterId, Judge)>,
    next: u64,
}

impl Filters {
    pub(super) fn add(&mut self, judge: Judge) -> FilterId {
        self.next += 1;
        let id = FilterId(self.next);
        self.list.push((id, judge));
        id
    }

    pub(super) fn remove(&mut self, id: FilterId) {
        self.list.retain(|(other, _)| *other != id);
    }

    /// Returns the first verdict other than `Deliver`, if any.
    pub(super) fn judge(&mut self, link: Link, envelope: &RaftEnvelope) -> Verdict {
        if self.list.is_empty() || envelope.is_tombstone {
            return Verdict::Deliver;
        }
        let message = super::transport::parse(envelope);
        let RaftEnvelope { region, from, to, .. } = *envelope;
        let seen = Seen { link, region, from, to, message: &message };
        let verdicts = self.list.iter_mut().map(|(_, judge)| judge(&seen));
        verdicts
            .into_iter()
            .find(|verdict| !matches!(verdict, Verdict::Deliver))
            .unwrap_or(Verdict::Deliver)
    }
}

/// Returns a filter that drops all Raft messages to and from `node`. RPCs are unaffected.
pub fn isolates(node: NodeId) -> impl FnMut(&Seen<'_>) -> Verdict + Send + 'static {
    move |seen| match seen.link.0 == node || seen.link.1 == node {
        true => Verdict::Drop,
        false => Verdict::Deliver,
    }
}
