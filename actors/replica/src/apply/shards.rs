//! Divides a Store's lanes among several Apply actors, each on the thread of its Regions.
use super::executor::{RegionOutcome, SharedExecutor};
use super::{Apply, ApplyMessage, ApplyParts};
use crate::ranges::Ranges;
use crate::router::Router;
use crate::snapshot::folders::FoldersInUse;
use crate::store::StoreMessage;
use std::sync::{Arc, OnceLock};
use troupe_runtime::cell::{Mailbox, Port};
use troupe_runtime::env::{Env, Worker, spread};
use troupe_runtime::registry::ActorId;
use troupe_runtime::shard::Shard;
use troupe_runtime::supervision::start_essential_at;
use troupe_storage::engine::KvEngine;
use troupe_types::{RegionId, StoreId};

/// What the shards have in common; see [`ApplyParts`].
pub(super) struct Common {
    pub(super) lanes: usize,
    pub(super) executor: SharedExecutor,
    pub(super) ranges: Ranges,
    pub(super) engine: Arc<dyn KvEngine>,
    pub(super) thread: Arc<dyn Worker>,
    pub(super) installer: Arc<dyn Worker>,
    pub(super) chores: super::installer::Queue,
    /// The threads for entries with files. They start with the first.
    pub(super) bulk: OnceLock<Arc<dyn Worker>>,
    pub(super) store_id: StoreId,
    pub(super) router: Arc<Router>,
    pub(super) store: Port<StoreMessage>,
    pub(super) snapshots_in_use: FoldersInUse,
    /// Set before the first message, if there are several.
    shards: OnceLock<Vec<Mailbox<Apply>>>,
}

impl Common {
    pub(super) fn new(parts: ApplyParts) -> Arc<Self> {
        Arc::new(Self {
            lanes: parts.lanes,
            ranges: parts.executor.ranges().clone(),
            store_id: parts.executor.store(),
            executor: SharedExecutor::new(parts.executor),
            engine: parts.engine,
            thread: parts.thread,
            installer: parts.installer,
            chores: Default::default(),
            bulk: OnceLock::new(),
            router: parts.router,
            store: parts.store,
            snapshots_in_use: parts.snapshots_in_use,
            shards: OnceLock::new(),
        })
    }

    /// Moves what a round of `lane` did to other shards' Regions out of `done`, and sends it to those
    /// shards. A merge applies entries of its source, whose peer must first hear of its own earlier
    /// rounds. Call this while the round still holds the executor.
    pub(super) fn pass_on(&self, lane: usize, done: &mut Vec<RegionOutcome>) {
        let Some(shards) = self.shards.get() else { return };
        let owner = |region| shard_of(region, self.lanes, shards.len());
        for outcome in done.extract_if(.., |it| owner(it.region) != lane % shards.len()) {
            let shard = &shards[owner(outcome.region)];
            let sent = shard.tell(ApplyMessage::RoundDone(lane, vec![outcome]));
            assert!(sent.is_ok(), "Apply outlives its threads' work");
        }
    }
}

fn shard_of(region: RegionId, lanes: usize, shards: usize) -> usize {
    spread(region.get(), lanes) % shards
}

/// Starts Apply under `parent`, and returns the address of all its shards. Must be called on the
/// main thread.
pub(crate) fn start(env: &Env, parent: ActorId, name: &str, parts: ApplyParts) -> Mailbox<Apply> {
    let (lanes, common) = (parts.lanes, Common::new(parts));
    let count = lanes.min(env.spawner.actor_threads());
    let start = |shard: Shard| {
        let build = |me: &Mailbox<Apply>| Apply::of_shard(me, shard, common.clone());
        start_essential_at(env, (parent, shard.index), shard.name(name), build)
    };
    let shards: Vec<_> = Shard::all(count).map(start).collect();
    if count > 1 {
        let _ = common.shards.set(shards.clone());
    }
    Mailbox::of_shards(shards, move |message| shard_of(region_of(message), lanes, count))
}

fn region_of(message: &ApplyMessage) -> RegionId {
    match message {
        ApplyMessage::Task(task) => task.region(),
        ApplyMessage::InstallSnapshot { installation, .. } => installation.region(),
        ApplyMessage::DestroyData { region, .. } | ApplyMessage::FenceApply { region, .. } => {
            *region
        }
        ApplyMessage::RoundDone(..)
        | ApplyMessage::IngestEnded(..)
        | ApplyMessage::InstallEnded { .. }
        | ApplyMessage::RemovalEnded { .. } => unreachable!("threads report to their own shard"),
    }
}
