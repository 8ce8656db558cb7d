//! Helpers for tests that split and merge the Regions of a simulated cluster.
use crate::cluster::{Cluster, SECOND, in_cluster, millis, number, sleep};
use std::future::Future;
use std::rc::Rc;
use tokio::time::Instant;
use troupe_actors::node::RegionService;
use troupe_storage::raft_log::RaftLog;
use troupe_tests::sim::checkers::linear;
use troupe_tests::sim::checkers::ranges::Step;
use troupe_tests::sim::checkers::state::{differences, have_converged, holders};
use troupe_tests::sim::clients::{Clients, KEYS};
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::rows::Applied;
use troupe_tests::sim::world::World;
use troupe_types::command::{ReadCommand, ReadReply};
use troupe_types::request::{
    AdminCommand, Consistency, RegionBody, RegionReply, RegionRequest, RegionTarget,
};
use troupe_types::{Key, Merge, NodeId, Region, RegionError, RegionId, StoreId};

/// Three raw keys, in order, that start out in one Region. [`under_raw_load`] writes the first two.
pub const LEFT: u32 = 0;
pub const RIGHT: u32 = 4;
pub const LAST: u32 = 8;

/// The steps of a merge that completes.
pub const MERGE_STEPS: [Step; 4] = [Step::Expect, Step::Freeze, Step::Seal, Step::Absorb];

/// Returns the key at which most tests split and merge.
pub fn boundary() -> Key {
    World::key(RIGHT)
}

/// Returns the node after `node` in a cluster of three.
pub fn next(node: NodeId) -> NodeId {
    NodeId(node.get() % 3 + 1)
}

impl Cluster {
    /// Returns the newest descriptor of the Region that contains `key`.
    pub fn shape(&self, key: &Key) -> Region {
        self.world.shape_of(key).expect("a replica of the key runs")
    }

    pub fn is_boundary(&self, key: &Key) -> bool {
        self.shape(key).range.start == *key
    }

    /// Returns the command that splits the current owner of `key` there.
    pub async fn split_command(&self, key: &Key) -> AdminCommand {
        for _ in 0..100 {
            if let Some(command) =
                self.world.plan_split(&self.shape(key), std::slice::from_ref(key)).await
            {
                return command;
            }
            sleep(millis(100)).await;
        }
        panic!("PD allocates no ids");
    }

    /// Requests a merge of the Regions that meet at `key`, once. Returns the target and the source.
    pub fn begin_merge(&self, key: &Key) -> (Region, Region) {
        let (target, source) = self.world.neighbours_at(key).expect("two Regions meet at the key");
        self.world.order(&target, AdminCommand::Merge { source: Box::new(source.clone()) });
        (target, source)
    }

    /// Splits at `key`, unless a Region starts there, and waits for leaders on both sides. Returns
    /// the parent and the child.
    pub async fn split(&self, key: &Key) -> (RegionId, RegionId) {
        let start = Instant::now();
        while !self.is_boundary(key) {
            assert!(start.elapsed() < 30 * SECOND, "no split at {key:?}");
            let command = self.split_command(key).await;
            self.world.order(&self.shape(key), command);
            self.at_most_a_second(|| self.is_boundary(key)).await;
        }
        self.until("the parent", SECOND, || self.world.neighbours_at(key).is_some()).await;
        let (parent, child) = self.world.neighbours_at(key).unwrap();
        self.wait_for_leader(parent.id).await;
        self.wait_for_leader(child.id).await;
        (parent.id, child.id)
    }

    /// Merges the Regions that meet at `key`, if any, and waits for the target's leader.
    pub async fn merge(&self, key: &Key) {
        let start = Instant::now();
        while self.is_boundary(key) {
            assert!(start.elapsed() < 120 * SECOND, "no merge at {key:?}");
            if self.world.neighbours_at(key).is_some() {
                self.begin_merge(key);
            }
            self.at_most_a_second(|| !self.is_boundary(key)).await;
        }
        self.wait_for_leader(self.shape(key).id).await;
    }

    async fn at_most_a_second(&self, is_over: impl Fn() -> bool) {
        let start = Instant::now();
        while !is_over() && start.elapsed() < SECOND {
            sleep(millis(2)).await;
        }
    }

    /// Returns a future for the first time that any replica applies `step` after this call.
    pub fn step(&self, step: Step) -> impl Future<Output = Applied> + use<> {
        let mut steps = self.world.rows.subscribe();
        let next = async move {
            loop {
                match steps.recv().await {
                    Ok(applied) if applied.step == step => return applied,
                    Ok(_) | Err(_) => {}
                }
            }
        };
        async move {
            let applied = tokio::time::timeout(10 * SECOND, next).await;
            applied.unwrap_or_else(|_| panic!("no replica applies {step:?}"))
        }
    }

    /// Starts the split or merge at [`boundary`] that includes `step`, and returns as soon as one
    /// replica has applied that step.
    pub async fn reach(&self, step: Step) -> Applied {
        let key = boundary();
        if step != Step::Split {
            let applied = self.step(step);
            // A leader refuses or cancels a merge until it has heard from all replicas.
            return tokio::select! {
                biased;
                applied = applied => applied,
                () = async { self.merge(&key).await; std::future::pending().await } => unreachable!(),
            };
        }
        let command = self.split_command(&key).await;
        let applied = self.step(step);
        self.world.order(&self.shape(&key), command);
        applied.await
    }

    /// Undoes earlier changes at [`boundary`] as far as needed to [reach](Self::reach) `step` again.
    pub async fn prepare_for(&self, step: Step) {
        self.settle().await;
        match step {
            Step::Split => self.merge(&boundary()).await,
            _ => drop(self.split(&boundary()).await),
        }
        self.settle().await;
    }

    /// Makes `node` the leaseholder of `region`.
    pub async fn lead(&self, region: RegionId, node: NodeId) {
        for _ in 0..20 {
            let leader = self.wait_for_leader(region).await;
            if leader == node {
                return;
            }
            if let Some(shape) = self.world.shapes().remove(&region) {
                let to = shape.peer_on(StoreId(node.get())).expect("the node has a replica");
                self.world.order(&shape, AdminCommand::TransferLeader { to });
            }
            self.at_most_a_second(|| self.holder(region) == Some(node)).await;
        }
        panic!("node {node} does not take over region {region}");
    }

    /// Reads `key` at one replica, as a client that knows only `shape` would.
    pub fn read_as(
        &self,
        node: NodeId,
        shape: &Region,
        (key, consistency): (u32, Consistency),
    ) -> impl Future<Output = Result<u64, RegionError>> + use<> {
        let command = ReadCommand::RawGet { keys: vec![World::key(key)], max_bytes: 1 << 20 };
        let request = RegionRequest {
            store: StoreId(node.get()),
            target: RegionTarget { region: shape.id, epoch: shape.epoch },
            body: RegionBody::Read { command, consistency },
        };
        let life = self.world.with_life(node, |life| {
            (life.stores.clone(), life.gate.clone(), life.env.now().after(20 * SECOND))
        });
        let (stores, gate, deadline) = life.expect("the node is up");
        gate.gated(async move {
            match stores.serve(request, deadline).await? {
                RegionReply::Read(ReadReply::Values(rows)) => {
                    Ok(rows[0].as_ref().map_or(0, |row| number(&row.value)))
                }
                other => panic!("unexpected reply to a read: {other:?}"),
            }
        })
    }

    /// Returns whether the engine of `node` has a replica of `region` that holds keys.
    pub fn holds(&self, node: NodeId, region: RegionId) -> bool {
        let held = self.world.with_node(node, |node| holders(&*node.disk.engine));
        held.iter().any(|holder| holder.region == region)
    }

    /// Returns the last index in the log that `node` has for `region`, if it has one.
    pub fn last_index(&self, node: NodeId, region: RegionId) -> Option<u64> {
        let state = self.world.with_node(node, |node| node.disk.log.state(region).unwrap());
        state.map(|state| state.last_index.get())
    }

    /// Writes to the Region of `key` until `behind`, which is cut off, can catch up only by snapshot.
    pub async fn outrun(&self, behind: NodeId, key: u32) {
        let region = self.shape(&World::key(key)).id;
        let replica = (region, StoreId(behind.get()));
        for value in 1_000..2_000 {
            if self.world.left_behind().is_some_and(|all| all.contains(&replica)) {
                return;
            }
            self.put(next(behind), key, value).await;
            sleep(millis(50)).await;
        }
        panic!("region {region} never truncates its log");
    }

    /// Waits until no merge is under way and nothing is left over, then checks the invariants.
    pub async fn settle(&self) {
        let (world, start) = (&self.world, Instant::now());
        let is_current = |key| self.shape(&World::key(key)).merge == Merge::None;
        while !(world.unsettled().is_empty() && [LEFT, RIGHT].into_iter().all(is_current)) {
            self.check_owners();
            assert!(start.elapsed() < 180 * SECOND, "unsettled: {:#?}", world.unsettled());
            sleep(millis(50)).await;
        }
        self.check_owners();
        assert_eq!(world.out_of_service(), Vec::new());
        assert_eq!(world.net.rivals(), Vec::<String>::new());
        assert_eq!(world.net.double_votes(), Vec::<String>::new());
        assert_eq!(differences(&world.replicas()), Vec::<String>::new());
    }

    fn check_owners(&self) {
        let wrong = self.world.rows.watch().wrong().to_vec();
        assert_eq!(wrong, Vec::<String>::new(), "every key has one owner");
    }

    /// Settles, and waits until all replicas of each Region have the same data.
    pub async fn converge(&self) {
        self.settle().await;
        self.until("replicas to catch up", 30 * SECOND, || have_converged(&self.world.replicas()))
            .await;
        self.settle().await;
    }
}

/// Runs `act` while clients use [`LEFT`] and [`RIGHT`] and all leases are watched. Then checks that
/// the cluster settles and that the clients' history is linearizable.
pub fn under_raw_load<F: Future<Output = ()>>(plan: Plan, act: impl FnOnce(Rc<Cluster>) -> F) {
    in_cluster(plan, |cluster| async move {
        let (world, clients) = (&cluster.world, Clients::start(&cluster.world, 3));
        let watch_leases = async {
            loop {
                world.shapes().values().for_each(|shape| world.rows.watch().leased(shape));
                sleep(millis(5)).await;
            }
        };
        tokio::select! {
            biased;
            () = act(cluster.clone()) => {}
            () = watch_leases => {}
        }
        clients.stop();
        cluster.converge().await;
        for key in 0..KEYS {
            let read = (key, troupe_tests::workload::Op::Get);
            clients.ask(1_000, NodeId(1), read, Consistency::Linearizable, 10 * SECOND).await;
        }
        assert_eq!(linear::check(&clients.records()), None);
        assert!(clients.counts().0 > 100, "too few operations succeeded: {:?}", clients.counts());
    });
}
