//! The LogWriter actor. See `mod.rs` for an overview and `core.rs` for the logic.
use super::LogMessage;
use super::core::{Input, LogWriterCore, Output, Work};
use crate::health::Meter;
use crate::region_peer::PeerMessage;
use crate::router::Router;
use crate::store::space::DiskSpace;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::{ActorBehavior, Cx, Mailbox, ReplyTo};
use troupe_runtime::env::{Worker, essential};
use troupe_runtime::observe::histogram::Histogram;
use troupe_runtime::trace::{self, OpenSpan, SpanKind};
use troupe_storage::StorageError;
use troupe_storage::raft_log::{LogBatch, RaftLog};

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
    meter: Arc<Meter>,
    syncs: Arc<Histogram>,
    me: Mailbox<Self>,
}

fn store_of(writer: &Mailbox<LogWriter>) -> &str {
    writer.entry().name.split('/').next().unwrap_or_default()
}

impl LogWriter {
    /// Creates an actor that writes to `log` on `thread`, which must be single-threaded.
    #[must_use]
    pub fn new(
        me: &Mailbox<Self>,
        log: Arc<dyn RaftLog>,
        thread: Arc<dyn Worker>,
        router: Arc<Router>,
        (space, meter): (Arc<DiskSpace>, Arc<Meter>),
    ) -> Self {
        Self {
            core: LogWriterCore::default(),
            log,
            thread,
            router,
            space,
            meter,
            syncs: me.env().observer.syncs_of(store_of(me)),
            me: me.clone(),
        }
    }

    fn step(&mut self, input: LogMessage, cx: &mut Cx<'_, Self>) {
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
                let message = PeerMessage::EntriesPersisted { number };
                let tags = trace::current().tags.only(&tags);
                trace::with_tags(tags, || self.router.complete(region, generation, message));
            }
            Output::Fenced(reply) => reply.send(()),
            Output::RetryLater => {
                self.space.set_log_waits(true);
                cx.wake_after(RETRY_DELAY, RETRY_TOKEN);
            }
        }
    }

    fn submit(&self, work: Work) {
        let (log, meter, me) = (self.log.clone(), self.meter.clone(), self.me.clone());
        let (traces, queued) = (self.core.traces_in_flight(), me.env().now());
        let syncs = (!work.batch.regions.is_empty()).then(|| self.syncs.clone());
        let entries = work.batch.regions.iter().flat_map(|(_, write)| &write.entries);
        meter.begin(entries.map(|entry| entry.data.len() as u64).sum(), queued);
        self.thread.run(essential("the log thread", move || {
            let disk = (me.entry().as_ref(), "raft_log");
            let sync = OpenSpan::begin(me.env(), &traces, SpanKind::LogSync, "sync", disk)
                .map(|sync| sync.queued_at(queued));
            let began = me.env().now();
            let outcome = run(log.as_ref(), work).map_or(Input::BatchDone, Input::DiskFull);
            let ended = me.env().now();
            meter.end(ended);
            if let Some(syncs) = syncs {
                syncs.record(ended.since(began));
                me.env().observer.waits.add_sync(store_of(&me), queued, ended);
            }
            let tags = trace::tags_of(sync.as_ref());
            drop(sync);
            let is_sent = trace::with_tags(tags, || me.tell(outcome).is_ok());
            assert!(is_sent, "the log writer outlives its thread's work");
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

impl ActorBehavior for LogWriter {
    const KIND: &'static str = "log_writer";
    const GATHERS: bool = true;
    type Message = LogMessage;

    fn on(&mut self, mut input: LogMessage, cx: &mut Cx<'_, Self>) {
        match &mut input {
            Input::AppendEntries(append) => append.tags = trace::current().tags,
            Input::BatchDone => self.space.set_log_waits(false),
            _ => {}
        }
        self.step(input, cx);
    }

    fn flush(&mut self, cx: &mut Cx<'_, Self>) {
        self.step(Input::Flush, cx);
    }

    fn wake(&mut self, token: u64, cx: &mut Cx<'_, Self>) {
        assert!(token == RETRY_TOKEN, "unknown timer");
        self.step(Input::Retry, cx);
    }
}
