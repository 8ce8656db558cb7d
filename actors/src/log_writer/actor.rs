//! The LogWriter actor and its messages. See `mod.rs` for an overview and `core.rs` for the logic.
use super::core::{Append, Input, LogWriterCore, Output, Work};
use crate::cell::{Acts, Cx, Delivery, Mailbox, Message, On, ReplyTo};
use crate::env::{Worker, essential};
use crate::region_peer::EntriesPersisted;
use crate::router::Router;
use crate::store::space::DiskSpace;
use crate::trace::{self, OpenSpan, SpanKind};
use std::sync::Arc;
use std::time::Duration;
use troupe_storage::StorageError;
use troupe_storage::raft_log::{LogBatch, RaftLog, RegionLogWrite};
use troupe_types::{Generation, LogIndex, RegionId, Term};

/// RegionPeer → LogWriter: persist this write, in order within its Region. The reply is
/// `EntriesPersisted`.
#[derive(Debug)]
pub struct AppendEntries {
    pub region: RegionId,
    pub generation: Generation,
    /// Sequence number of the write within `generation`.
    pub number: u64,
    pub write: RegionLogWrite,
}

impl Message for AppendEntries {
    const NAME: &'static str = "AppendEntries";
    const DELIVERY: Delivery = Delivery::Must;

    fn bytes(&self) -> usize {
        self.write.entries.iter().map(|entry| entry.data.len() + 64).sum()
    }

    fn detail(&self) -> [u64; 2] {
        [self.region.get(), self.number]
    }
}

/// RegionPeer → LogWriter: entries up to `through` may be discarded. Idempotent.
#[derive(Debug)]
pub struct CompactLog {
    pub region: RegionId,
    /// Index and term of the last entry to discard.
    pub through: (LogIndex, Term),
}

impl Message for CompactLog {
    const NAME: &'static str = "CompactLog";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Store → LogWriter: the Region was destroyed. Idempotent.
#[derive(Debug)]
pub struct ForgetLog {
    pub region: RegionId,
}

impl Message for ForgetLog {
    const NAME: &'static str = "ForgetLog";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Supervisor → LogWriter: reply once the Region has no write queued or in flight.
#[derive(Debug)]
pub struct FenceLog {
    pub region: RegionId,
    pub reply: ReplyTo<()>,
}

impl Message for FenceLog {
    const NAME: &'static str = "FenceLog";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Log thread → LogWriter: the round has finished; returns the batch if the disk was full.
#[derive(Debug)]
struct BatchDone {
    unwritten: Option<LogBatch>,
}

impl Message for BatchDone {
    const NAME: &'static str = "BatchDone";
    const DELIVERY: Delivery = Delivery::Must;
}

/// Delay before retrying a batch that failed because the disk was full.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const RETRY_TOKEN: u64 = 1;

/// The actor that group-commits the Raft log writes of all Regions on a Store.
pub struct LogWriter {
    core: LogWriterCore<ReplyTo<()>>,
    log: Arc<dyn RaftLog>,
    thread: Arc<dyn Worker>,
    router: Arc<Router>,
    space: Arc<DiskSpace>,
    me: Mailbox<Self>,
}

impl LogWriter {
    /// Creates an actor that writes to `log` on `thread`, which must be single-threaded.
    #[must_use]
    pub fn new(
        me: &Mailbox<Self>,
        log: Arc<dyn RaftLog>,
        thread: Arc<dyn Worker>,
        router: Arc<Router>,
        space: Arc<DiskSpace>,
    ) -> Self {
        Self { core: LogWriterCore::default(), log, thread, router, space, me: me.clone() }
    }

    fn step(&mut self, input: Input<ReplyTo<()>>, cx: &mut Cx<'_, Self>) {
        let mut out = Vec::new();
        self.core.step(input, &mut out);
        for output in out {
            self.perform(output, cx);
        }
    }

    fn perform(&mut self, output: Output<ReplyTo<()>>, cx: &mut Cx<'_, Self>) {
        match output {
            Output::Write(work) => self.submit(work),
            Output::Persisted { region, generation, number, tags } => {
                let Some(peer) = self.router.get(region) else { return };
                let message = EntriesPersisted { generation, number };
                let tags = trace::current().tags.only(&tags);
                // If the peer is down, it recovers these entries from the log when it restarts.
                let _ = trace::with_tags(tags, || peer.mailbox.tell(message));
            }
            Output::Fenced(reply) => reply.send(()),
            Output::RetryLater => {
                self.space.set_log_waits(true);
                cx.wake_after(RETRY_DELAY, RETRY_TOKEN);
            }
        }
    }

    fn submit(&self, work: Work) {
        let (log, me) = (self.log.clone(), self.me.clone());
        let (traces, queued) = (self.core.traces_in_flight(), me.env().now());
        self.thread.run(essential("the log thread", move || {
            let disk = (me.entry().as_ref(), "raft_log");
            let sync = OpenSpan::begin(me.env(), &traces, SpanKind::LogSync, "sync", disk)
                .map(|sync| sync.queued_at(queued));
            let unwritten = run(log.as_ref(), work);
            let tags = trace::tags_of(sync.as_ref());
            drop(sync);
            let sent = trace::with_tags(tags, || me.tell(BatchDone { unwritten }));
            assert!(sent.is_ok(), "the log writer outlives its thread's work");
        }));
    }
}

/// Runs one round. Returns the batch if the disk was full; any other failure aborts the process.
fn run(log: &dyn RaftLog, work: Work) -> Option<LogBatch> {
    let cut = (!work.compact.is_empty()).then(|| log.compact(&work.compact));
    let lazy = cut.into_iter().chain(work.forget.iter().map(|region| log.remove(*region)));
    // The iterator is lazy, so nothing more is written after a fatal error.
    for result in lazy {
        match result {
            Ok(()) | Err(StorageError::DiskFull | StorageError::Compacted { .. }) => {}
            Err(error) => troupe_storage::failure::fatal(&error),
        }
    }
    if work.batch.regions.is_empty() {
        return None;
    }
    match log.append(work.batch.clone()) {
        Ok(()) => None,
        Err(StorageError::DiskFull) => Some(work.batch),
        Err(error) => troupe_storage::failure::fatal(&error),
    }
}

impl Acts for LogWriter {
    const KIND: &'static str = "log_writer";

    fn flush(&mut self, cx: &mut Cx<'_, Self>) {
        self.step(Input::Flush, cx);
    }

    fn wake(&mut self, token: u64, cx: &mut Cx<'_, Self>) {
        assert!(token == RETRY_TOKEN, "unknown timer");
        self.step(Input::Retry, cx);
    }
}

impl On<AppendEntries> for LogWriter {
    fn on(&mut self, message: AppendEntries, cx: &mut Cx<'_, Self>) {
        let AppendEntries { region, generation, number, write } = message;
        let tags = trace::current().tags;
        self.step(Input::Append(Append { region, generation, number, write, tags }), cx);
    }
}

impl On<CompactLog> for LogWriter {
    fn on(&mut self, message: CompactLog, cx: &mut Cx<'_, Self>) {
        self.step(Input::Compact(message.region, message.through), cx);
    }
}

impl On<ForgetLog> for LogWriter {
    fn on(&mut self, message: ForgetLog, cx: &mut Cx<'_, Self>) {
        self.step(Input::Forget(message.region), cx);
    }
}

impl On<FenceLog> for LogWriter {
    fn on(&mut self, message: FenceLog, cx: &mut Cx<'_, Self>) {
        self.step(Input::Fence(message.region, message.reply), cx);
    }
}

impl On<BatchDone> for LogWriter {
    fn on(&mut self, message: BatchDone, cx: &mut Cx<'_, Self>) {
        match message.unwritten {
            Some(batch) => self.step(Input::DiskFull(batch), cx),
            None => {
                self.space.set_log_waits(false);
                self.step(Input::Done, cx);
            }
        }
    }
}
