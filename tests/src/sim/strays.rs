//! Runs each node's [`Guard`], and does to disks what operators do by accident: copy, roll back, wipe.
use super::net::{Link, Net};
use super::transport::{address, info};
use super::world::World;
use futures::FutureExt;
use std::sync::{Arc, OnceLock};
use troupe_actors::replica::store::StoreDisks;
use troupe_actors::runtime::env::Env;
use troupe_actors::transport::{Doorkeeper, TransportError};
use troupe_node::node::first_start;
use troupe_node::node::guard::{Ask, Guard, GuardParts, Stray};
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::raft_log::RaftLog;
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_storage::region_state::{StoreIdent, read_store_ident};
use troupe_types::pd::NodeInfo;
use troupe_types::{ClusterId, NodeId, StoreId};

/// The guard of a node's latest start.
#[derive(Clone)]
pub(super) struct Guarded {
    cluster: ClusterId,
    guard: Arc<Guard>,
    verdict: Arc<OnceLock<Stray>>,
}

/// What a disk held at one moment.
#[derive(Default)]
pub struct Image {
    engine: MemoryEngine,
    log: Arc<MemoryRaftLog>,
}

impl Net {
    /// Returns whether the receiver accepts traffic from the sender.
    pub(super) fn admits(&self, (from, to): Link) -> bool {
        let (Some(sender), Some(receiver)) = (self.guard(from), self.guard(to)) else {
            return true;
        };
        let (stores, lineage) = ([StoreId(from.get())], sender.guard.lineage());
        sender.cluster == receiver.cluster
            && receiver.guard.admit(&info(from), &stores, &lineage).is_ok()
    }

    fn asker(&self, from: NodeId, env: Env, nodes: u64) -> Ask {
        let net = self.clone();
        Arc::new(move |at, question, deadline| {
            let (net, env) = (net.clone(), env.clone());
            let to = (1..=nodes).map(NodeId).find(|node| address(*node) == at);
            let exchange = async move {
                let to = to?;
                net.carry((from, to), "question".to_owned(), false).await.then_some(())?;
                net.admits((from, to));
                let answer = net.guard(to)?.guard.answer(&question);
                net.carry((to, from), "answer".to_owned(), true).await.then_some(answer)
            };
            let lost = TransportError::Broken { why: "there was no answer".to_owned() };
            async move { env.within(deadline, exchange).await.flatten().ok_or(lost) }.boxed()
        })
    }
}

impl World {
    fn open_guard(&self, info: NodeInfo, log: Arc<dyn RaftLog>) -> (Guarded, Ask) {
        let (id, end) = (info.id, self.net.end(info.id).expect("the node is up"));
        let ident = read_store_ident(&*end.disk.engine).unwrap().unwrap();
        let (cluster, logs) = (ident.cluster, [(ident.store, log)].into());
        let (env, directory, support) = (end.env.clone(), end.directory, super::plan::SUPPORT);
        let guard =
            Guard::open(GuardParts { env, cluster, info, logs, directory, support }).unwrap();
        (
            Guarded { cluster, guard, verdict: Arc::default() },
            self.net.asker(id, end.env, self.plan.nodes.into()),
        )
    }

    /// Unlike a server, the node already runs, as if no witness had answered in time.
    pub(super) fn start_guard(&self, id: NodeId) {
        let Some(end) = self.net.end(id) else { return };
        let (guarded, ask) = self.open_guard(info(id), end.disk.mount(&end.env.power));
        let Some(patrol) = self.with_life(id, |life| guarded.guard.patrol(&ask, life)) else {
            return;
        };
        self.net.set_guard(id, guarded.clone());
        let (power, log) = (end.env.power.clone(), self.log.clone());
        end.env.spawner.spawn_local(Box::pin(async move {
            let stray = tokio::select! {
                biased;
                () = power.until_cut() => return,
                stray = patrol => stray,
            };
            log.note(id, format_args!("stops: {stray}"));
            let _ = guarded.verdict.set(stray);
            power.cut();
        }));
    }

    /// Returns why the node's guard has stopped it since its latest start.
    #[must_use]
    pub fn verdict(&self, id: NodeId) -> Option<Stray> {
        self.net.guard(id)?.verdict.get().cloned()
    }

    /// Takes an image of a node's disk, whether or not it runs.
    #[must_use]
    pub fn image(&self, id: NodeId) -> Image {
        let (image, disk) = (Image::default(), self.with_node(id, |node| node.disk.clone()));
        image.engine.copy_from(&disk.engine);
        image.log.copy_from(&disk.log);
        image
    }

    /// Crashes a node, and puts its disk back to `image`.
    pub fn roll_back(&self, id: NodeId, image: &Image) {
        self.crash(id, 0);
        let disk = self.with_node(id, |node| node.disk.clone());
        disk.engine.copy_from(&image.engine);
        disk.log.copy_from(&image.log);
    }

    /// Crashes node 1, which must be up, and has it create a second cluster on an empty disk.
    pub fn wipe_first_node(&self) {
        let (id, end) = (NodeId(1), self.net.end(NodeId(1)).expect("the node is up"));
        let old = read_store_ident(&*end.disk.engine).unwrap().unwrap();
        self.roll_back(id, &Image::default());
        end.directory.update(&[(info(id), vec![old.store])]);
        let ident = StoreIdent { cluster: old.cluster.next(), bootstrapped: false, ..old };
        let (engine, log) = (end.disk.engine.clone(), end.disk.log.clone());
        first_start::write_ident(&*engine, &ident).unwrap();
        first_start::create_system_region(&StoreDisks {
            folder: "no-such-folder".into(),
            engine,
            log,
        })
        .unwrap();
    }

    /// Takes `image` through a server's checks, at another port of the running node's machine.
    pub async fn start_copy(&self, id: NodeId, image: Image) -> Result<(), Stray> {
        let elsewhere = NodeInfo { grpc_address: format!("node-{id}:3"), ..info(id) };
        let (copy, ask) = self.open_guard(elsewhere, image.log);
        copy.guard.begin(&ask, Some(&info(id))).await
    }
}
