//! The stamper: gets timestamps for a Store's raw writes from PD, and proposes them in that order.
//!
//! Place: node → store-N/stamper, only in clusters that keep the history of raw keys. Essential.
//!
//! A write counts as in flight from before its timestamp is requested, and is valid only in the term that
//! its leader had then. So once the flights of the current term have ended, no write can follow with a
//! timestamp that PD issued before them.
use crate::region_peer::{PeerMessage, Waiter};
use crate::router::{PeerHandle, Router};
use crate::store::serve::refused_by;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::{ActorBehavior, Cx, Delivery, Mailbox, Message, ReplyTo};
use troupe_runtime::trace;
use troupe_transport::node::PdCaller;
use troupe_types::error::{BusyReason, NotReadyReason};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{
    Moment, RegionEpoch, RegionError, RegionId, Term, Timestamp, TraceTags, WriteCommand,
};

const PD_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_BATCH: usize = 1024;
const MAX_QUEUED_BYTES: usize = 64 << 20;

/// The writes that may have a timestamp and whose outcome is not known yet, numbered in order.
#[derive(Default)]
pub struct Flights {
    next: u64,
    open: BTreeMap<u64, (RegionId, Term)>,
}

/// The way for a Store's raw writes into their Regions: through the stamper, if it has one.
#[derive(Clone, Default)]
pub struct RawWrites {
    pub(crate) stamper: Option<Mailbox<Stamper>>,
    pub(crate) flights: Arc<Mutex<Flights>>,
}

impl RawWrites {
    /// Proposes `command` to `peer`. After an error, it has had no effect.
    pub(crate) fn propose(
        &self,
        (peer, epoch): (&PeerHandle, RegionEpoch),
        command: WriteCommand,
        waiter: Waiter,
        deadline: Moment,
    ) -> Result<(), RegionError> {
        let is_raw = |_: &&Mailbox<Stamper>| {
            !matches!(
                command,
                WriteCommand::System { .. }
                    | WriteCommand::DropRange { .. }
                    | WriteCommand::Txn { .. }
                    | WriteCommand::Stamped { .. }
            )
        };
        let sent = match self.stamper.as_ref().filter(is_raw) {
            Some(stamper) => {
                let write = StampWrite { peer: peer.clone(), epoch, command, waiter, deadline };
                stamper.tell_by(write, deadline).map_err(|(refused, _)| refused)
            }
            None => {
                let write = PeerMessage::ProposeWrite { epoch, term: None, command, waiter };
                peer.mailbox.tell_by(write, deadline).map_err(|(refused, _)| refused)
            }
        };
        sent.map_err(|refused| refused_by(refused, peer.region))
    }

    /// Returns a number above those of all writes in flight.
    pub(crate) fn next_flight(&self) -> u64 {
        if planted!(MarkIgnoresRawWrites) { 0 } else { self.flights.lock().next }
    }

    /// Returns the Regions whose leader here has yet to apply a write from before `flight`.
    pub(crate) fn pending(&self, flight: u64, router: &Router) -> BTreeSet<RegionId> {
        let earlier: BTreeSet<_> =
            self.flights.lock().open.range(..flight).map(|it| *it.1).collect();
        let term_of =
            |region| Some(router.get(region).filter(PeerHandle::is_leader)?.view.delegate()?.term);
        earlier
            .into_iter()
            .filter(|(region, term)| term_of(*region) == Some(*term))
            .map(|it| it.0)
            .collect()
    }
}

/// Store → Stamper: give this raw write a timestamp, and propose it.
pub struct StampWrite {
    peer: PeerHandle,
    epoch: RegionEpoch,
    command: WriteCommand,
    waiter: Waiter,
    deadline: Moment,
}

impl Message for StampWrite {
    fn label(&self) -> (&'static str, Delivery) {
        ("StampWrite", Delivery::Ask)
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.command.approximate_bytes()
    }

    fn expire(self) {
        self.waiter.send(Err(RegionError::DeadlineExceeded));
    }
}

impl StampWrite {
    fn propose(self, term: Term, ts: Option<Timestamp>) {
        let Self { peer, epoch, command, waiter, deadline } = self;
        let region = peer.region;
        let Some(ts) = ts else {
            return waiter.send(Err(RegionError::NotReady {
                region,
                why: NotReadyReason::TimestampUnchecked,
            }));
        };
        let command = WriteCommand::Stamped { ts, command: Box::new(command) };
        let write = PeerMessage::ProposeWrite { epoch, term: Some(term), command, waiter };
        if let Err((refused, PeerMessage::ProposeWrite { waiter, .. })) =
            peer.mailbox.tell_by(write, deadline)
        {
            waiter.send(Err(refused_by(refused, region)));
        }
    }
}

/// The actor that gives raw writes their timestamps.
pub struct Stamper {
    pd: Arc<dyn PdCaller>,
    flights: Arc<Mutex<Flights>>,
    queue: VecDeque<(StampWrite, Term, TraceTags)>,
    queued_bytes: usize,
    is_asking: bool,
}

impl Stamper {
    pub(crate) fn new(pd: Arc<dyn PdCaller>, flights: Arc<Mutex<Flights>>) -> Self {
        Self { pd, flights, queue: VecDeque::new(), queued_bytes: 0, is_asking: false }
    }

    /// Begins a flight that lasts until the returned waiter is answered, even if the client leaves.
    fn begin_flight(&self, region: RegionId, term: Term, waiter: Waiter) -> Waiter {
        let (shared, mut flights) = (self.flights.clone(), self.flights.lock());
        let number = flights.next;
        flights.next += 1;
        flights.open.insert(number, (region, term));
        ReplyTo::calling(move |result| {
            shared.lock().open.remove(&number);
            if let Some(result) = result {
                waiter.send(result);
            }
        })
    }

    /// Proposes the first `count` writes, with timestamps that end at `last`.
    fn propose(&mut self, count: usize, last: Option<Timestamp>) {
        for ((write, term, tags), later) in self.queue.drain(..count).zip((0..count as u64).rev()) {
            self.queued_bytes -= write.bytes();
            trace::with_tags(tags, || {
                write.propose(term, last.map(|last| Timestamp(last.get() - later)))
            });
        }
    }
}

impl ActorBehavior for Stamper {
    const KIND: &'static str = "stamper";
    const IS_SHARED: bool = true;
    type Message = StampWrite;

    fn on(&mut self, mut write: StampWrite, _cx: &mut Cx<'_, Self>) {
        if self.queued_bytes >= MAX_QUEUED_BYTES {
            return write.waiter.send(Err(RegionError::ServerIsBusy {
                what: BusyReason::Mailbox,
                backoff_ms: 10,
            }));
        }
        let delegate = write.peer.view.delegate();
        let serving =
            delegate.filter(|it| it.may_serve && it.region.epoch.version == write.epoch.version);
        let Some(term) = serving.map(|it| it.term) else {
            // No replica has this term. The replica wakes, and rejects the write with the proper error.
            return write.propose(Term(0), Some(Timestamp::ZERO));
        };
        write.waiter = self.begin_flight(write.peer.region, term, write.waiter);
        self.queued_bytes += write.bytes();
        self.queue.push_back((write, term, trace::current().tags));
    }

    fn flush(&mut self, cx: &mut Cx<'_, Self>) {
        let count = self.queue.len().min(MAX_BATCH);
        if count == 0 || std::mem::replace(&mut self.is_asking, true) {
            return;
        }
        let asked =
            self.pd.call(PdRequest::Timestamps { count: count as u32 }, cx.now().after(PD_TIMEOUT));
        cx.spawn(asked, move |stamper, reply, cx| {
            stamper.is_asking = false;
            let last =
                if let Ok(PdReply::Timestamps { last, .. }) = reply { Some(last) } else { None };
            stamper.propose(count, last);
            stamper.flush(cx);
        });
    }
}
