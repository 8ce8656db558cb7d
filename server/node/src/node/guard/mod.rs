//! Keeps *strays* out of the cluster: copies of a node, nodes on an old image of their disk, and a
//! first node that has restarted empty. ADR 31 lists what cannot be detected.
//!
//! Each start is a *run* with a random number. A few times a second, each Store syncs a *beat* to its
//! Raft log, and only then tells other nodes. They remember the latest run and beat, called a *mark*.
//!
//! ```text
//! original   a1 ─ a2 ─ a3 ─ restart ─ b4 ─ b5      the others have seen b5
//! copy             └─ start ─ c3 ─ c4 ─ c5 ─ c6    has never passed b5
//! ```
//! Every call carries the sender's *lineage*, and is refused if that lacks the remembered mark. Each
//! node also asks for its own mark, and stops if it lacks it. A crash loses no synced beat, so an
//! intact directory always passes. None of this needs PD, a quorum or an awake Region.
mod core;
mod patrol;

pub use self::core::Stray;
pub use patrol::{Ask, RETRY_INTERVAL};

use self::core::{GuardCore, Lineages, Record};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use troupe_actors::node::SharedDirectory;
use troupe_actors::runtime::env::{Env, Worker, essential};
use troupe_actors::transport::Doorkeeper;
use troupe_storage::error::with_causes;
use troupe_storage::raft_log::RaftLog;
use troupe_storage::{StorageError, failure};
use troupe_types::pd::NodeInfo;
use troupe_types::{ClusterId, StoreId, codec};

/// What a [`Guard`] needs from its node.
pub struct GuardParts {
    pub env: Env,
    /// 0 if the node has no cluster yet.
    pub cluster: ClusterId,
    pub info: NodeInfo,
    pub logs: BTreeMap<StoreId, Arc<dyn RaftLog>>,
    pub directory: SharedDirectory,
    /// `raft.support`, which sets the pace of beats.
    pub support: Duration,
}

/// Checks the nodes that call, and this node itself. Not an actor, because it runs before any
/// Store does, and the network threads need its decisions at once.
pub struct Guard {
    parts: GuardParts,
    core: Mutex<GuardCore>,
    /// A single thread, so that records are written in order.
    writer: Arc<dyn Worker>,
    saved: Notify,
    condemned: Notify,
}

impl Guard {
    /// Reads the Stores' records, and writes nothing yet.
    pub fn open(parts: GuardParts) -> Result<Arc<Self>, StorageError> {
        let records = parts.logs.iter().map(|(store, log)| Ok((*store, read(&**log)?)));
        let records = records.collect::<Result<_, StorageError>>()?;
        let run = parts.env.rngs.rng("run").between(1, u32::MAX.into());
        let run = u32::try_from(run).expect("invariant: it was drawn from that range");
        let core = GuardCore::new((parts.cluster, parts.info.clone()), records, run, parts.support);
        let writer = parts.env.spawner.worker("lineage", 1);
        let (saved, condemned) = Default::default();
        Ok(Arc::new(Self { parts, core: Mutex::new(core), writer, saved, condemned }))
    }

    /// Accepts this node's cluster, whoever else expects a node at its addresses.
    pub fn intend_cluster(&self) {
        self.core().intend_cluster();
    }

    /// Completes once other nodes have shown that this node is a stray.
    pub async fn until_condemned(&self) -> Stray {
        loop {
            let condemned = self.condemned.notified();
            if let Some(verdict) = self.core().verdict() {
                return verdict;
            }
            condemned.await;
        }
    }

    fn core(&self) -> MutexGuard<'_, GuardCore> {
        self.core.lock().expect("invariant: the core does not panic")
    }

    /// Runs a step of the core that may reach a verdict.
    fn judge<T>(&self, step: impl FnOnce(&mut GuardCore) -> T) -> T {
        let result = step(&mut self.core());
        if self.core().verdict().is_some() {
            self.condemned.notify_waiters();
        }
        result
    }

    /// Writes the next record of each Store. One with a full disk stays at its mark.
    async fn save(self: &Arc<Self>, is_last: bool) {
        let (guard, (done, saved)) = (self.clone(), oneshot::channel());
        self.writer.run(essential("the lineage thread", move || {
            for (store, log) in &guard.parts.logs {
                let Some(record) = guard.core().next_record(*store, is_last) else { continue };
                match log.save_lineage(&codec::encode(&record)) {
                    Ok(()) => guard.core().on_saved(*store, record),
                    Err(StorageError::DiskFull) => {}
                    Err(error) => failure::abort_process(&with_causes(&error)),
                }
            }
            let _ = done.send(());
        }));
        let _ = saved.await;
        self.saved.notify_waiters();
    }
}

impl Doorkeeper for Guard {
    fn lineage(&self) -> Bytes {
        codec::encode(&self.core().lineages()).into()
    }

    fn admit(&self, node: &NodeInfo, stores: &[StoreId], lineage: &[u8]) -> Result<(), String> {
        let lineages = (!lineage.is_empty()).then(|| codec::decode::<Lineages>(lineage));
        let lineages = lineages.transpose().map_err(|error| error.to_string())?;
        self.core().admit(self.parts.env.now(), (node, stores), lineages.as_ref())
    }

    fn answer(&self, question: &[u8]) -> Bytes {
        let Ok(question) = codec::decode(question) else { return Bytes::new() };
        codec::encode(&self.judge(|core| core.answer(question, &self.parts.directory.load())))
            .into()
    }
}

fn read(log: &dyn RaftLog) -> Result<Record, StorageError> {
    let record = log.lineage().map_or(Ok(Record::default()), |bytes| codec::decode(&bytes));
    record.map_err(|source| StorageError::Corrupt { what: "lineage", source })
}

/// Makes a stopped survivor, which gets a new cluster id, tell the nodes of cluster `former` to stop.
pub fn fence(log: &dyn RaftLog, former: ClusterId) -> Result<(), StorageError> {
    let mut record = read(log)?;
    record.knowledge.former.insert(former);
    record.knowledge.is_intended = true;
    log.save_lineage(&codec::encode(&record))
}

/// Returns whether a stopped Store of `cluster` was found to be a copy, or rolled back.
pub fn is_old_image(log: &dyn RaftLog, cluster: ClusterId) -> Result<bool, StorageError> {
    Ok(read(log)?.is_old_image(cluster))
}
