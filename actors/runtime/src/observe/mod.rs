//! What a node can tell about itself: its latencies, its actors, its slow requests and its log.
//!
//! Recording costs a few relaxed atomic operations. Everything else is computed only when a [`Query`]
//! arrives, from this node's gateway or from another node.
//!
//! | file | subject |
//! |---|---|
//! | [`histogram`] | counts durations |
//! | [`pulse`] | a node's figures over the last few seconds |
//! | [`history`] | its figures over the last 24 hours |
//! | [`requests`] | recent slow, failed and traced requests |
//! | [`queries`] | the text of recent slow queries |
//! | [`health`] | whether its Stores are sick |
//! | [`memory`] | how close it is to its limit |
//! | [`vitals`] | the node's clock and certificate |
//! | [`gather`] | traces that wait to be kept or exported |
//! | [`methods`] | counts the requests of TiKV's clients |
//! | [`calls`], [`waits`] | the slow calls of their transactions, and the locks and syncs that held them up |
//! | [`contention`] | the keys on which requests wait and conflict most |
//! | [`recording`] | an actor's last inputs, as a file |
//! | [`log`] | the most recent log lines |
//! | [`audit`] | administration, sign-ins and refusals |
pub mod audit;
pub mod calls;
pub mod contention;
pub mod gather;
pub mod health;
pub mod histogram;
pub mod history;
pub mod log;
pub mod memory;
pub mod methods;
pub mod pulse;
pub mod queries;
pub mod recording;
pub mod requests;
pub mod vitals;
pub mod waits;

use super::env::Env;
use super::registry::{ActorEntry, ActorId};
use super::trace::{WireSpan, to_wire};
use audit::{AuditEvent, AuditKind, AuditLog};
use histogram::Histogram;
use log::{LogLine, LogRing};
use parking_lot::Mutex;
use pulse::{ActorPulse, Pulse, Window};
use queries::{QueryLog, SlowQuery};
use recording::{Archive, Cause, Recording};
use requests::{RequestLog, RequestRecord, Selection};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use troupe_types::{NodeId, StoreId, Timestamp};

/// A question to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// Returns [`Report::Spans`].
    Trace(u64),
    /// Returns [`Report::Pulse`], with at most this many actors of each kind.
    Pulse { actors: usize },
    /// Returns [`Report::Actor`].
    Actor(u64),
    /// Returns [`Report::Requests`].
    Requests(Selection),
    /// Returns [`Report::Log`], with the last `limit` lines of at least this severity.
    Log { level: log::Level, limit: usize },
    /// Saves the recording of this actor, and returns [`Report::Saved`].
    SaveRecording(u64),
    /// Returns [`Report::Audit`].
    Audit { kind: AuditKind, limit: usize },
    /// Raises [`Observer::etcd_notices`], and returns [`Report::Noted`]. Best effort.
    EtcdChanged,
    /// Returns [`Report::SlowQueries`]. Needs `Feature::SlowQueries`.
    SlowQueries,
    /// Returns [`Report::Vitals`]. Needs [`troupe_types::version::Feature::Problems`].
    Vitals,
    /// Returns [`Report::Calls`]; see [`calls::CallLog::find`]. Needs `Feature::TxnCalls`.
    Calls(Option<Timestamp>),
    /// Returns [`Report::History`]. Needs `Feature::NodeHistory`.
    History(history::Grid),
    /// Returns [`Report::Health`]. Needs `Feature::Health`.
    Health,
    /// Returns [`Report::Relays`]. Needs `Feature::Relays`.
    Relays,
    /// Returns [`Report::Contention`]. Needs `Feature::Turns`.
    Contention,
}

/// A node's answer to a [`Query`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Report {
    Spans(Vec<WireSpan>),
    Pulse(Box<Pulse>),
    /// The actor and its last inputs, if it exists.
    Actor(Option<Box<(ActorPulse, Vec<String>)>>),
    /// Newest first.
    Requests(Vec<RequestRecord>),
    /// Oldest first.
    Log(Vec<LogLine>),
    /// `None` if the actor does not exist.
    Saved(Option<Result<Saved, String>>),
    /// Newest first.
    Audit(Vec<AuditEvent>),
    Noted,
    /// Newest first.
    SlowQueries(Vec<SlowQuery>),
    Vitals(vitals::Vitals),
    Calls(Vec<calls::TxnCall>),
    History(Box<history::NodeHistory>),
    Health(BTreeMap<StoreId, health::HealthNote>),
    /// See [`Observer::relays`].
    Relays(BTreeMap<NodeId, NodeId>),
    Contention(contention::Contention),
}

/// A recording that was saved on request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    pub actor: String,
    pub file: String,
    pub is_replayable: bool,
}

/// A node's measurements.
#[derive(Default)]
pub struct Observer {
    /// Latencies of the data requests that this node's gateways have served.
    pub reads: Histogram,
    pub writes: Histogram,
    /// Data requests that failed through no fault of the client.
    pub failures: AtomicU64,
    pub history: history::History,
    pub requests: RequestLog,
    pub to_gather: gather::GatherQueue,
    pub methods: methods::Methods,
    pub calls: calls::CallLog,
    pub waits: waits::WaitLog,
    pub contention: contention::ContentionLog,
    pub queries: QueryLog,
    pub health: health::HealthBoard,
    pub memory: memory::MemoryBoard,
    /// Shared by all nodes in a process.
    pub log: Arc<LogRing>,
    pub archive: Option<Arc<dyn Archive>>,
    pub audit: Option<Arc<dyn AuditLog>>,
    /// The memory that the tapes of all actors take.
    pub tape_bytes: Arc<AtomicUsize>,
    /// Set only with TLS.
    pub certificate: std::sync::OnceLock<vitals::CertificateDates>,
    /// Counts the notices from other nodes that they have changed etcd's keys. Watchers wait on it.
    pub etcd_notices: tokio::sync::watch::Sender<u64>,
    /// The relay of each node that this one does not reach directly.
    pub relays: Mutex<BTreeMap<NodeId, NodeId>>,
    syncs: Mutex<BTreeMap<String, Arc<Histogram>>>,
    slow_scores: Mutex<BTreeMap<StoreId, u8>>,
    window: Mutex<Window>,
    turn: Arc<tokio::sync::Mutex<()>>,
    /// A stalled disk must not hold up the other queries.
    turn_at_disk: Arc<tokio::sync::Mutex<()>>,
}

impl Observer {
    /// Creates an observer that reports the lines in `log`, and saves recordings to `archive`.
    #[must_use]
    pub fn new(log: Arc<LogRing>, archive: Option<Arc<dyn Archive>>) -> Self {
        Self { log, archive, ..Self::default() }
    }

    /// Returns how many actors have a tape.
    #[must_use]
    pub fn tapes(&self) -> usize {
        // Each tape holds a clone.
        Arc::strong_count(&self.tape_bytes) - 1
    }

    /// Returns the histogram for the Raft log syncs of the Store called `store`.
    #[must_use]
    pub fn syncs_of(&self, store: &str) -> Arc<Histogram> {
        self.syncs.lock().entry(store.to_owned()).or_default().clone()
    }

    /// Records a Store's verdict as a score for TiKV's clients.
    pub fn set_slow_score(&self, store: StoreId, score: u8) {
        self.slow_scores.lock().insert(store, score);
    }

    /// Returns each Store's score, which is 100 while it is sick and 0 otherwise.
    #[must_use]
    pub fn slow_scores(&self) -> Vec<(StoreId, u8)> {
        self.slow_scores.lock().iter().map(|(store, score)| (*store, *score)).collect()
    }

    /// Returns each Store's name and the times of its Raft log syncs.
    #[must_use]
    pub fn syncs(&self) -> BTreeMap<String, histogram::Counts> {
        self.syncs.lock().iter().map(|(store, syncs)| (store.clone(), syncs.counts())).collect()
    }
}

/// Runs [`answer`] on a thread that may block, one query at a time. Returns `None` if it panics.
pub async fn ask(env: &Env, node: NodeId, query: Query) -> Option<Report> {
    // These take no time. A schema change waits for the first, and the second is timed.
    if matches!(query, Query::EtcdChanged | Query::Health) {
        return Some(answer(env, node, &query));
    }
    let Observer { turn, turn_at_disk, .. } = &*env.observer;
    let turn = if matches!(query, Query::SaveRecording(_) | Query::Audit { .. }) {
        turn_at_disk
    } else {
        turn
    };
    let (env, turn) = (env.clone(), turn.clone().lock_owned().await);
    // The work goes on if the caller gives up, so it holds the turn itself.
    tokio::task::spawn_blocking(move || (answer(&env, node, &query), turn).0).await.ok()
}

/// Answers `query` for `node`. Takes time in proportion to the actors that are awake or the spans
/// that are kept.
#[must_use]
pub fn answer(env: &Env, node: NodeId, query: &Query) -> Report {
    let observer = &env.observer;
    match *query {
        Query::Trace(id) => {
            let mut spans = to_wire(&env.traces.trace(id), node, env.clock.as_ref());
            spans.extend(observer.requests.kept_spans(id));
            Report::Spans(spans)
        }
        Query::Pulse { actors } => {
            Report::Pulse(Box::new(observer.window.lock().pulse(env, actors)))
        }
        Query::Actor(id) => Report::Actor(env.registry.get(ActorId(id)).map(|entry| {
            Box::new((observer.window.lock().actor(&entry, env.now()), entry.recorder.lines()))
        })),
        Query::History(grid) => Report::History(Box::new(observer.history.report(grid, env.now()))),
        Query::Requests(selection) => Report::Requests(observer.requests.list(selection)),
        Query::Contention => Report::Contention(observer.contention.report(env.now())),
        Query::SlowQueries => Report::SlowQueries(observer.queries.list()),
        Query::Calls(txn) => Report::Calls(observer.calls.find(txn)),
        Query::Log { level, limit } => Report::Log(observer.log.last(level, limit)),
        Query::Audit { kind, limit } => {
            Report::Audit(observer.audit.iter().flat_map(|log| log.last(kind, limit)).collect())
        }
        Query::Health => Report::Health(observer.health.notes()),
        Query::Relays => Report::Relays(observer.relays.lock().clone()),
        Query::Vitals => Report::Vitals(vitals::Vitals::of(env)),
        Query::EtcdChanged => {
            observer.etcd_notices.send_modify(|count| *count += 1);
            Report::Noted
        }
        Query::SaveRecording(id) => Report::Saved(
            env.registry.get(ActorId(id)).map(|actor| save(env, &actor, Cause::Request)),
        ),
    }
}

/// Saves the recording of `actor`. May block.
pub fn save(env: &Env, actor: &ActorEntry, cause: Cause) -> Result<Saved, String> {
    let archive = env.observer.archive.as_ref().ok_or("it has no data directory")?;
    let recording = Recording::of(env, actor, cause);
    let is_replayable = recording.tape.is_some();
    let file = archive.save(recording).map_err(|error| error.to_string())?;
    Ok(Saved { actor: actor.name.to_string(), file: file.display().to_string(), is_replayable })
}

/// Saves the recording of `actor` without blocking.
pub fn save_later(env: &Env, actor: &ActorEntry, cause: Cause) {
    if let Some(archive) = &env.observer.archive {
        archive.save_later(Recording::of(env, actor, cause));
    }
}

#[cfg(test)]
mod tests;
