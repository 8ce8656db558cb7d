//! Transactions on a Store whose Region really splits and merges.
use super::*;
use troupe_types::range_change::Child;

const CHILD: RegionId = RegionId(8);

impl World {
    fn descriptor(&self, region: RegionId) -> Option<Region> {
        let delegate = self.store.router.get(region)?.view.delegate()?;
        delegate.may_serve.then(|| Region::clone(&delegate.region))
    }

    /// Sends `body` to `region`, routed by its current version.
    async fn ask(&self, region: RegionId, body: RegionBody) -> RegionResult {
        let target = RegionTarget { region, epoch: self.descriptor(region).unwrap().epoch };
        let deadline = self.env.now().after(Duration::from_secs(20));
        self.stores.serve(RegionRequest { store: STORE, target, body }, deadline).await
    }

    async fn txn_in(&self, region: RegionId, command: TxnCommand) -> String {
        short(&self.ask(region, RegionBody::Txn(Box::new(command))).await)
    }

    /// Splits off [`CHILD`] at `m`.
    async fn split(&self) {
        let children = vec![Child { id: CHILD, start: key("m"), peers: vec![PeerId(108)] }];
        self.ask(REGION, RegionBody::Admin(AdminCommand::Split { children })).await.unwrap();
        until("the child leads", || self.descriptor(CHILD).is_some()).await;
    }

    async fn merge(&self) {
        let source = Box::new(self.descriptor(CHILD).unwrap());
        self.ask(REGION, RegionBody::Admin(AdminCommand::Merge { source })).await.unwrap();
        let is_whole = |region: Region| region.range == KeyRange::txn_space();
        until("the child is absorbed", || self.descriptor(REGION).is_some_and(is_whole)).await;
    }
}

#[test]
fn locks_in_memory_survive_a_split_and_a_merge() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        assert!(world.txn(lock(&["a", "x"], 10, None)).await.starts_with("Locked"));
        assert_eq!(world.rows(Cf::Lock), 0);
        world.split().await;
        for (region, held, free) in [(REGION, "a", "b"), (CHILD, "x", "y")] {
            assert_eq!(world.txn_in(region, lock(&[held], 20, None)).await, "locked by 10");
            assert!(world.txn_in(region, lock(&[free], 10, None)).await.starts_with("Locked"));
        }
        assert_eq!(world.rows(Cf::Lock), 2, "new locks stay in memory again");
        world.merge().await;
        assert_eq!(world.rows(Cf::Lock), 3, "the target has no need to replicate its own");
        for name in ["a", "b", "x", "y"] {
            assert_eq!(world.txn_in(REGION, lock(&[name], 20, None)).await, "locked by 10");
        }
    });
}

#[test]
fn a_split_sends_a_waiter_to_the_child() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        assert!(world.txn(lock(&["x"], 10, None)).await.starts_with("Locked"));
        let waiter = world.serve(RegionBody::Txn(Box::new(lock(&["x"], 20, Some(15_000)))));
        let waiter = actix_rt::spawn(waiter);
        world.until_waiting(1).await;
        world.split().await;
        let Err(RegionError::EpochNotMatch { siblings, .. }) = waiter.await.unwrap() else {
            panic!("the wait did not end with the split")
        };
        assert_eq!(siblings, [world.descriptor(CHILD).unwrap()]);
    });
}

/// B19, across Regions: the source's leader may have been on another Store.
#[test]
fn a_target_chooses_no_commit_timestamp_until_max_ts_is_synced() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        world.until_prewritten("a", 10).await;
        world.split().await;
        world.pd.is_deaf.store(true, Ordering::SeqCst);
        world.merge().await;
        world.pd.clock.store(7000, Ordering::SeqCst);
        let body = RegionBody::Txn(Box::new(prewrite(&["x"], 20, true)));
        let refused = world.ask(REGION, body).await;
        assert_eq!(refused, Err(RegionError::MaxTimestampNotSynced { region: REGION }));
        world.pd.is_deaf.store(false, Ordering::SeqCst);
        until("the PD request is retried", || world.store.concurrency.max_ts().get() > 7000).await;
        let answer = world.txn_in(REGION, prewrite(&["x"], 20, true)).await;
        assert!(answer.contains("min_commit_ts: 700"), "{answer}");
    });
}
