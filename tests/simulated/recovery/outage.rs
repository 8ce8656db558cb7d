//! The fault: all nodes lose power, some for good, and an operator recovers the rest.
use crate::cluster::{Cluster, SECOND};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use troupe_actors::replica::store::StoreDisks;
use troupe_actors::runtime::env::{Clock, Power, Rngs};
use troupe_node::node::{DataDirectory, first_start};
use troupe_repair::recover::core::{NodeFiles, Plan, Report, plan};
use troupe_repair::recover::{apply, collect};
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::region_state::{StoreIdent, read_store_ident};
use troupe_tests::sim::disk::DiskFault;
use troupe_tests::sim::gate::Gate;
use troupe_types::NodeId;

pub struct Outage<'a> {
    cluster: &'a Cluster,
    /// Each with its snapshot directory.
    survivors: BTreeMap<NodeId, PathBuf>,
}

impl<'a> Outage<'a> {
    /// Crashes all nodes. Only the `survivors` will start again.
    pub fn strike(cluster: &'a Cluster, survivors: &[NodeId]) -> Self {
        let (world, mut rng) = (&cluster.world, cluster.world.rngs.rng("outage"));
        let folder = |id| world.with_life(id, |life| life.store.snapshot_folder.clone()).unwrap();
        let survivors: BTreeMap<_, _> = survivors.iter().map(|id| (*id, folder(*id))).collect();
        for id in world.ids() {
            world.set_isolated(id, false);
            world.crash(id, rng.between(0, 8) as usize);
        }
        Self { cluster, survivors }
    }

    pub fn directory(&self, id: NodeId) -> DataDirectory {
        let disk = self.cluster.world.with_node(id, |node| node.disk.clone());
        let folder = self.survivors[&id].clone();
        DataDirectory {
            ident: read_store_ident(&*disk.engine).unwrap().unwrap(),
            snapshot_folder: folder.clone(),
            disks: StoreDisks { folder, engine: disk.engine.clone(), log: disk.log.clone() },
        }
    }

    fn report(&self, id: NodeId) -> Report {
        let (mut copy, scratch) = (self.directory(id), tempfile::tempdir().unwrap());
        for snapshot in std::fs::read_dir(&copy.snapshot_folder).unwrap().flatten() {
            let to = scratch.path().join(snapshot.file_name());
            std::fs::create_dir(&to).unwrap();
            for file in std::fs::read_dir(snapshot.path()).unwrap().flatten() {
                std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
            }
        }
        copy.snapshot_folder = scratch.path().to_owned();
        let engine = MemoryEngine::new();
        self.cluster.world.with_node(id, |node| engine.copy_from(&node.disk.engine));
        copy.disks.engine = Arc::new(engine);
        let now = self.cluster.world.with_node(id, |node| node.clock.unix());
        collect(&copy, NodeFiles::default(), now).unwrap()
    }

    pub fn plan(&self) -> Plan {
        plan(self.survivors.keys().map(|id| self.report(*id)).collect()).unwrap()
    }

    /// Applies `plan` on one node, which loses power after this many `writes`.
    pub fn interrupt(&self, plan: &Plan, id: NodeId, writes: u64) {
        let (mut data, power) = (self.directory(id), Power::default());
        let disk = self.cluster.world.with_node(id, |node| node.disk.clone());
        disk.plan(DiskFault::CrashBefore, writes);
        data.disks.engine = disk.mount(&power);
        let (deaths, _listener) = tokio::sync::mpsc::unbounded_channel();
        let gate = Gate::new(id, power.clone(), deaths);
        let outcome = gate.within(|| catch_unwind(AssertUnwindSafe(|| apply(plan, &data))));
        assert!(matches!(outcome, Ok(Ok(()))) || !power.is_on(), "{outcome:?}");
        disk.crash(writes as usize / 2);
    }

    /// Applies `plan` on all survivors and starts them.
    pub async fn recover(&self, plan: &Plan) {
        let world = &self.cluster.world;
        for id in self.survivors.keys() {
            apply(plan, &self.directory(*id)).unwrap();
            world.start(*id);
        }
        let regions = || plan.parts.iter().map(|part| &part.region.id).chain(&plan.intact);
        let is_served = || regions().all(|region| self.cluster.holder(*region).is_some());
        self.cluster.until("a leader in every Region", 30 * SECOND, is_served).await;
    }

    /// Joins new nodes until there are three, and waits for all Regions to be replicated.
    pub async fn refill(&self, plan: &Plan) {
        let world = &self.cluster.world;
        while world.up().len() < 3 {
            let id = world.add_node();
            if id.get() <= plan.last_member {
                continue;
            }
            world.with_node(id, |node| node.join()).await;
            let engine = world.with_node(id, |node| node.disk.engine.clone());
            let ident = read_store_ident(&*engine).unwrap().unwrap();
            first_start::write_ident(&*engine, &StoreIdent { cluster: plan.cluster, ..ident })
                .unwrap();
            world.start(id);
        }
        let up = world.up();
        world.ids().into_iter().filter(|id| !up.contains(id)).for_each(|id| world.forget_node(id));
        self.cluster.converge().await;
    }
}
