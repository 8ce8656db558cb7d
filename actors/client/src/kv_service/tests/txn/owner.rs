//! Interactive transactions whose owner is gone, or no longer knows them.
use super::session_client::{SessionClient, meanwhile};
use super::world::{all_settings, run_until_idle, values};
use super::*;
use crate::txn_session::{self, SessionOptions, SessionsParts};
use troupe_runtime::env::{Rng, Rngs};
use troupe_runtime::registry::ActorId;
use troupe_transport::node::SessionService;
use troupe_types::UnixMillis;
use troupe_types::raw_value::value_hash;
use troupe_types::txn::session::{
    SessionPhase, SessionReply, SessionRequest, TxnId, TxnMode, TxnSettings,
};

/// Returns one request of each kind for transaction `id`.
fn requests(id: TxnId) -> Vec<SessionRequest> {
    vec![
        SessionRequest::Commit { id, idempotency: None },
        SessionRequest::Rollback { id },
        SessionRequest::Ops { id, ops: Vec::new() },
        SessionRequest::KeepAlive { id },
        SessionRequest::Status { id },
    ]
}

/// Regression (issue 10, 2.5): the owner restarted with prewrites in flight and reported that the
/// transaction had not committed. The prewrites then arrived and committed it.
#[actix::test]
async fn a_transaction_reported_as_rolled_back_never_commits() {
    for (name, settings) in all_settings() {
        for kind in 0..5 {
            let world = World::new();
            let mut talk = SessionClient::begin(&world.of_node(1), settings).await;
            let (id, owner) = (talk.id, world.service());
            talk.ops(vec![store("a", "1"), store("z", "1")]).await.unwrap();
            let gate = world.of_node(1).hold("prewrite");
            let second = world.of_node(1).hold("prewrite");
            let third = world.of_node(1).hold("prewrite");
            let committing = actix::spawn(async move { talk.commit().await });
            gate.reached.notified().await;

            let (request, o) = (requests(id).remove(kind), options(&owner, 5000));
            let restarted = Some(UnixMillis(u64::MAX));
            let told = owner.coordinator.reply_from_record(&id, &request, restarted, &o).await;
            match told {
                Ok(SessionReply::State(state)) => assert_eq!(state.phase, SessionPhase::RolledBack),
                Ok(other) => panic!("{name}: {request:?} returned {other:?}"),
                Err(error) => assert_eq!(error.code, Code::TxnExpired, "{name}: {request:?}"),
            }
            [gate, second, third].iter().for_each(|gate| gate.open.notify_one());
            let late = committing.await.unwrap();
            assert!(late.is_err(), "{name}: committed after {request:?} reported a rollback");
            world.pass(120_000);
            assert_eq!(values(&owner, &["a", "z"]).await, [None, None], "{name}: {request:?}");
        }
    }
}

/// Serves `request` from the record alone and returns the phase or error code.
async fn by_record(
    service: &KvService,
    request: SessionRequest,
    since: Option<UnixMillis>,
) -> Result<SessionPhase, Code> {
    let (id, o) = (request.id().unwrap(), options(service, 5000));
    match service.coordinator.reply_from_record(&id, &request, since, &o).await {
        Ok(SessionReply::State(state)) => Ok(state.phase),
        Ok(other) => panic!("{request:?} returned {other:?}"),
        Err(error) => Err(error.code),
    }
}

/// Regression (issue 10, 2.8): a commit's record is kept for a day. A client that resent the commit
/// after that was told that the transaction had not committed.
#[actix::test]
async fn the_outcome_is_unknown_once_its_record_has_expired() {
    const HOUR_MS: u64 = 60 * 60 * 1000;
    for since in [None, Some(UnixMillis(u64::MAX))] {
        for (name, settings) in all_settings() {
            let world = World::new();
            let mut talk = SessionClient::begin(&world, settings).await;
            talk.ops(vec![store("a", "1"), store("z", "1")]).await.unwrap();
            let commit_ts = talk.commit().await.unwrap().commit_ts;
            world::run_until_idle().await;
            let (service, id) = (world.of_node(1).service(), talk.id);
            let commit = SessionRequest::Commit { id, idempotency: None };

            world.pass(23 * HOUR_MS);
            world.collect();
            let committed = Ok(SessionPhase::Committed { commit_ts, by: None });
            assert_eq!(by_record(&service, commit.clone(), since).await, committed, "{name}");
            world.pass(2 * HOUR_MS);
            world.collect();
            let again = by_record(&service, commit, since).await;
            assert_eq!(again, Err(Code::TxnOutcomeUnknown), "{name}");
            let state = by_record(&service, SessionRequest::Status { id }, since).await;
            assert_eq!(state, Ok(SessionPhase::Unknown), "{name}");
        }
    }
}

/// Regression (issue 10, 2.8): a node that did not know the owner's Store reported that the
/// transaction did not exist.
#[actix::test]
async fn a_commit_is_found_after_the_owning_store_leaves_the_cluster() {
    let world = World::new();
    let mut talk = SessionClient::begin(&world, TxnSettings::default()).await;
    talk.ops(vec![store("a", "1")]).await.unwrap();
    let commit_ts = talk.commit().await.unwrap().commit_ts;
    let (service, id) = (world.of_node(1).service(), talk.id);
    let commit = SessionRequest::Commit { id, idempotency: None };
    let Ok(SessionReply::State(state)) = service.session(commit, &options(&service, 5000)).await
    else {
        panic!("the commit is not found");
    };
    assert_eq!(state.phase, SessionPhase::Committed { commit_ts, by: None });
}

/// Regression: a commit succeeded, its response was lost, and its owner died. The next node tried
/// could not reach PD, and returned an error that guarantees no effect.
#[actix::test]
async fn a_commit_repeated_while_pd_is_down_has_an_unknown_outcome() {
    let world = World::new();
    let mut talk = SessionClient::begin(&world, TxnSettings::default()).await;
    talk.ops(vec![store("a", "1")]).await.unwrap();
    talk.commit().await.unwrap();
    world.engine.lock().unwrap().pd_is_down = true;
    let (service, id) = (world.of_node(1).service(), talk.id);
    let commit = SessionRequest::Commit { id, idempotency: None };
    let told = service.session(commit, &options(&service, 100)).await.unwrap_err();
    assert_eq!(told.code, Code::TxnOutcomeUnknown, "{told}");
}

/// The Store has just joined. Its transactions are alive, and other nodes must not abort them.
#[actix::test]
async fn a_node_unaware_of_a_new_store_does_not_abort_its_transactions() {
    let world = World::new();
    world.engine.lock().unwrap().members = vec![StoreId(1)];
    let mut talk = SessionClient::begin(&world, TxnSettings::default()).await;
    talk.ops(vec![store("a", "1")]).await.unwrap();
    let (service, id) = (world.of_node(1).service(), talk.id);
    let commit = SessionRequest::Commit { id, idempotency: None };
    let refused = service.session(commit, &options(&service, 100)).await.unwrap_err();
    assert_eq!(refused.code, Code::TxnOutcomeUnknown, "{refused}");
    talk.commit().await.unwrap();
}

/// Crashes the `TxnSessions` actor when it draws its second random number.
struct BreaksAtSecond;

struct Draws {
    breaks: bool,
    seed: u64,
    drawn: u64,
}

impl Rngs for BreaksAtSecond {
    fn rng(&self, purpose: &str) -> Box<dyn Rng> {
        let seed = value_hash(purpose.as_bytes());
        Box::new(Draws { breaks: purpose.starts_with("txn_sessions"), seed, drawn: 0 })
    }
}

impl Rng for Draws {
    fn next_u64(&mut self) -> u64 {
        self.drawn += 1;
        assert!(!self.breaks || self.drawn < 2, "planted: a second number");
        self.seed ^ self.drawn
    }
}

/// Regression (issue 10, 2.9): transaction actors outlived `TxnSessions`. They were unreachable, but
/// kept their locks alive until their idle timeout.
#[actix::test]
async fn open_transactions_stop_when_the_sessions_actor_crashes() {
    let world = World::new();
    let env = real_env(CellOptions::default(), 100).with(|it| it.rngs = Arc::new(BreaksAtSecond));
    let service = world.service_in(env.clone());
    let limits =
        SessionOptions { open: 9, idle: Duration::MAX, bytes: 1 << 20, open_bytes: 1 << 20 };
    let parts = SessionsParts { service: service.clone(), store: StoreId(1), options: limits };
    let sessions = txn_session::start(parts, ActorId(0));
    let deadline = options(&service, 5000).deadline;
    let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
    let begin = SessionRequest::Begin { settings, idle_ms: 600_000 };
    let begun = sessions.serve(begin.clone(), deadline).await.unwrap().unwrap();
    let SessionReply::State(state) = begun else { panic!("{begun:?}") };
    let ops = SessionRequest::Ops { id: state.id, ops: vec![store("a", "1")] };
    sessions.serve(ops, deadline).await.unwrap().unwrap();
    let open = || env.registry.list(usize::MAX).iter().filter(|entry| entry.kind == "txn").count();
    assert_eq!(open(), 1);

    let crashed = sessions.serve(begin.clone(), deadline).await;
    assert!(crashed.is_err(), "{crashed:?}");
    world::run_until_idle().await;
    assert_eq!(open(), 0, "the transaction's actor is still running");
    let commit = SessionRequest::Commit { id: state.id, idempotency: None };
    let refused = sessions.serve(commit, deadline).await.unwrap().unwrap_err();
    assert_eq!(refused.code, Code::TxnExpired, "{refused}");
    meanwhile(&world, vec![store("a", "2")]).await;

    let begun = sessions.serve(begin, deadline).await.unwrap().unwrap();
    let SessionReply::State(next) = begun else { panic!("{begun:?}") };
    assert_ne!(next.id.nonce, state.id.nonce, "an earlier user knows this nonce");
}

/// Regression: another node saw a pessimistic lock on the primary and then rolled it back, although
/// the owner's async commit had succeeded in between.
#[actix::test]
async fn the_owner_and_another_node_agree_on_the_outcome_in_any_interleaving() {
    for (name, settings) in all_settings() {
        for commands_before_commit in 0..4 {
            let world = World::new();
            let (owner, other) = (world.of_node(1), world.of_node(2));
            let mut client = SessionClient::begin(&owner, settings).await;
            client.ops(vec![store("a", "1"), store("z", "1")]).await.unwrap();
            let gate = other.hold_after(commands_before_commit);
            let (service, request) = (other.service(), SessionRequest::Rollback { id: client.id });
            let rollback = actix::spawn(async move { by_record(&service, request, None).await });
            run_until_idle().await;
            let has_committed = client.commit().await.is_ok();
            owner.stop();
            gate.open.notify_one();
            let reported = rollback.await.unwrap();
            assert_eq!(reported == Ok(SessionPhase::RolledBack), !has_committed, "{name}");
            world.pass(120_000);
            let expected = vec![has_committed.then(|| "1".to_owned()); 2];
            assert_eq!(values(&world.service(), &["a", "z"]).await, expected, "{name}");
        }
    }
}
