//! Tests of shards on real threads.
use super::*;
use crate::cell::{ActorBehavior, Cx, Delivery, Mailbox, Message, ReplyTo};
use crate::env::CellOptions;
use crate::real_env::{ThreadSpawner, real_env};
use crate::registry::ActorId;
use crate::supervision::start_essential_at;
use crate::testing::{run, until};
use std::collections::HashSet;
use std::sync::Arc;
use std::thread::{self, ThreadId};

struct Ask(u64, ReplyTo<(ThreadId, Vec<u64>)>);

impl Message for Ask {
    fn label(&self) -> (&'static str, Delivery) {
        ("Ask", Delivery::Must)
    }
}

/// Replies with its thread and all keys that it has seen.
struct Witness {
    seen: Vec<u64>,
    _alive: Arc<()>,
}

impl ActorBehavior for Witness {
    const KIND: &'static str = "witness";
    type Message = Ask;

    fn on(&mut self, Ask(key, reply): Ask, _cx: &mut Cx<'_, Self>) {
        self.seen.push(key);
        reply.send((thread::current().id(), self.seen.clone()));
    }
}

#[test]
fn a_shard_gets_its_keys_in_order_on_their_thread_and_ends_with_the_main_thread() {
    let alive = Arc::new(());
    let kept = actix_rt::System::new().block_on(async {
        let spawner = Arc::new(ThreadSpawner::new(3));
        let env = real_env(CellOptions::default(), 100).with(|it| it.spawner = spawner);
        let start = |shard: Shard| {
            let witness = Witness { seen: Vec::new(), _alive: alive.clone() };
            start_essential_at(&env, (ActorId(0), shard.index), shard.name("witness"), |_| witness)
        };
        let all = Mailbox::of_shards(Shard::all(3).map(start).collect(), |ask| spread(ask.0, 3));
        let ask = |key| {
            let (reply, answer) = ReplyTo::channel();
            assert!(all.tell(Ask(key, reply)).is_ok());
            answer
        };
        let mut threads = HashSet::new();
        for (key, answer) in (0..).zip(Vec::from_iter((0..30).map(ask))) {
            let (thread, seen) = answer.await.unwrap();
            let shard = Shard::all(3).find(|shard| shard.owns(key)).unwrap();
            assert_eq!(seen, Vec::from_iter((0..=key).filter(|other| shard.owns(*other))));
            let (reply, of_key) = ReplyTo::channel();
            let task = async move { reply.send(thread::current().id()) };
            env.spawner.spawn_on(key, Box::new(move || Box::pin(task)));
            assert_eq!(of_key.await.unwrap(), thread);
            assert_eq!(shard.index == 2, thread == thread::current().id());
            threads.insert(thread);
        }
        assert_eq!(threads.len(), 3);
        assert_eq!([0, 1, 2].map(|number| thread_beside_main(&*env.spawner, number)), [0, 1, 0]);
        all
    });
    assert_eq!(Arc::strong_count(&alive), 1, "an actor outlived its node");
    drop(kept);
}

#[test]
fn a_single_thread_changes_neither_names_nor_places() {
    assert_eq!(Vec::from_iter(Shard::all(1)), [Shard::ONLY]);
    assert_eq!(Shard::ONLY.name("store-1/apply"), "store-1/apply");
    assert_eq!(Shard { index: 2, count: 3 }.name("store-1/apply"), "store-1/apply.2");
    assert_eq!(thread_beside_main(&ThreadSpawner::default(), 7), 0);
}

#[test]
fn a_shard_does_not_refuse_its_workers_reports_after_a_power_cut() {
    run(async |env| {
        let alive = Arc::new(());
        let witness = Witness { seen: Vec::new(), _alive: alive.clone() };
        let shard = start_essential_at(&env, (ActorId(0), 0), "witness".to_owned(), |_| witness);
        env.power.cut();
        until("the shard to be dropped", || Arc::strong_count(&alive) == 1).await;
        let (reply, answer) = ReplyTo::channel();
        assert!(shard.tell(Ask(1, reply)).is_ok());
        assert!(answer.await.is_err());
    });
}
