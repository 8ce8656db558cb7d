//! A transaction is only its user's, whatever another user knows or computes.
use super::talk::{options, pessimistic, plan, put};
use crate::cluster::{Cluster, SECOND, in_cluster, sleep};
use crate::transactions::prewrite;
use troupe_actors::client::access::{Caller, Credential, SharedAccess};
use troupe_actors::client::kv_service::CallOptions;
use troupe_tests::sim::node::Plan;
use troupe_types::access::{Access, ClusterLevel, Digest, Grant, Level, Role, Token, User};
use troupe_types::key::{COORDINATOR_KEYSPACE, txn_key};
use troupe_types::txn::TxnCommand;
use troupe_types::txn::session::{SessionPhase, SessionReply, SessionRequest, TxnId};
use troupe_types::{Code, NodeId, StoreId, UnixMillis};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

const ANN: u64 = 0x9e37_79b9_7f4a_7c15;
const BOB: u64 = 0xbf58_476d_1ce4_e5b9;
const ADMIN: u64 = 0x94d0_49bb_1331_11eb;

/// All users may write all keys, and monitor the cluster.
fn caller(id: u64) -> Caller {
    let (mut access, shared) = (Access::default(), SharedAccess::default());
    let cluster = if id == ADMIN { ClusterLevel::Admin } else { ClusterLevel::Monitor };
    let grants = vec![Grant { level: Level::Write, prefix: txn_key(0, b"") }];
    access.roles.insert("role".into(), Role { cluster, grants, ..Role::default() }.into());
    access
        .users
        .insert("user".into(), User { id, roles: ["role".into()].into(), ..User::default() });
    let token = Token { user: "user".into(), created_at: UnixMillis(0), expires_at: None };
    access.tokens.insert(Digest(String::new()), token);
    shared.advance(access.into());
    shared.caller(&Credential::Token(Digest(String::new())), || UnixMillis(0)).unwrap()
}

impl Cluster {
    async fn as_user(
        &self,
        (user, node): (u64, NodeId),
        request: SessionRequest,
    ) -> Result<SessionReply, Code> {
        let service = self.service(node);
        let options = CallOptions { caller: caller(user), ..options(&service, 10 * SECOND) };
        service.session(request, &options).await.map_err(|error| error.code)
    }

    async fn phase_for(
        &self,
        sender: (u64, NodeId),
        request: SessionRequest,
    ) -> Result<SessionPhase, Code> {
        let given = request.id().unwrap();
        let SessionReply::State(state) = self.as_user(sender, request).await? else { panic!() };
        assert_eq!(state.id, given);
        Ok(state.phase)
    }

    /// Begins a transaction of Ann on node 3 that writes `key`. Returns her id for it, and the listed one.
    async fn half_done(&self, key: &str) -> (TxnId, TxnId) {
        let begin = SessionRequest::Begin { settings: pessimistic(), idle_ms: 300_000 };
        let Ok(SessionReply::State(state)) = self.as_user((ANN, N3), begin).await else { panic!() };
        let ops = SessionRequest::Ops { id: state.id, ops: vec![put(key, "1")] };
        self.as_user((ANN, N2), ops).await.unwrap();
        let Ok(SessionReply::Open(open)) = self.session(N3, SessionRequest::List).await else {
            panic!()
        };
        (state.id, open.iter().find(|it| it.id.start_ts == state.id.start_ts).unwrap().id)
    }

    /// Bob knows the listed id and the ids of all users.
    async fn assert_bob_is_refused(&self, node: NodeId, listed: TxnId) {
        for id in [listed, listed.masked_for(BOB)] {
            for request in requests(id) {
                assert_eq!(self.as_user((BOB, node), request).await, Err(Code::TxnNotFound));
            }
        }
        let as_his = TxnId::of_user(BOB, listed.store, listed.start_ts, listed.shard());
        for id in [listed.masked_for(ANN), listed.masked_for(ANN ^ BOB), as_his] {
            for request in requests(id) {
                let phase = self.phase_for((BOB, node), request).await;
                let is_unknown =
                    matches!(phase, Ok(SessionPhase::RolledBack | SessionPhase::Unknown));
                assert!(is_unknown || phase.is_err(), "{phase:?}");
            }
        }
    }
}

fn requests(id: TxnId) -> [SessionRequest; 5] {
    [
        SessionRequest::Status { id },
        SessionRequest::KeepAlive { id },
        SessionRequest::Ops { id, ops: vec![put("stolen", "1")] },
        commit(id),
        SessionRequest::Rollback { id },
    ]
}

fn commit(id: TxnId) -> SessionRequest {
    SessionRequest::Commit { id, idempotency: None }
}

/// Regression: a user who knew the listed id and the mask on its own ids could commit the transaction.
#[test]
fn another_user_can_do_nothing_through_any_node_before_or_after_the_owner_dies() {
    in_cluster(plan(3_601), |cluster| async move {
        let (id, listed) = cluster.half_done("a").await;
        for node in [N1, N2, N3] {
            cluster.assert_bob_is_refused(node, listed).await;
        }
        assert_eq!((id, cluster.value(N1, "a").await), (listed, None));
        cluster.phase_for((ANN, N1), commit(id)).await.unwrap();
        cluster.world.crash(N3, 0);
        cluster.assert_bob_is_refused(N1, listed).await;
        for user in [ANN, ADMIN] {
            let phase = cluster.phase_for((user, N2), SessionRequest::Status { id }).await;
            assert!(matches!(phase, Ok(SessionPhase::Committed { .. })), "{phase:?}");
        }
        assert_eq!(cluster.value(N1, "a").await.as_deref(), Some("1"));
        assert_eq!(cluster.value(N1, "stolen").await, None);
    });
}

#[test]
fn an_administrator_can_roll_back_by_the_listed_id_but_not_commit() {
    for outdated in [Vec::new(), vec![N1], vec![N1, N3]] {
        in_cluster(Plan { outdated, ..plan(3_602) }, |cluster| async move {
            let (own, id) = cluster.half_done("a").await;
            assert_eq!(cluster.phase_for((ADMIN, N2), commit(id)).await, Err(Code::TxnNotFound));
            let status = cluster.phase_for((ADMIN, N2), SessionRequest::Status { id }).await;
            assert_eq!(status, Ok(SessionPhase::Open));
            cluster.phase_for((ADMIN, N2), SessionRequest::Rollback { id }).await.unwrap();
            assert_eq!(cluster.phase_for((ANN, N2), commit(own)).await, Err(Code::TxnRolledBack));
        });
    }
}

#[test]
fn an_id_from_before_the_end_of_an_upgrade_suits_old_nodes_and_keeps_working() {
    in_cluster(Plan { outdated: vec![N1], ..plan(3_603) }, |cluster| async move {
        let (id, listed) = cluster.half_done("a").await;
        assert_eq!(id.masked_for(ANN), listed, "an old node would pass on another id");
        assert!(
            !listed.records_user(),
            "a stranger could compute it, and use it through an old node"
        );
        cluster.world.crash(N1, 0);
        cluster.world.with_node(N1, |node| node.is_outdated = false);
        cluster.world.start(N1);
        sleep(20 * SECOND).await;
        let (next, next_listed) = cluster.half_done("b").await;
        assert_eq!(next, next_listed, "the upgrade is complete");
        for id in [id, listed] {
            assert_eq!(cluster.phase_for((BOB, N1), commit(id)).await, Err(Code::TxnNotFound));
        }
        cluster.phase_for((ANN, N1), commit(id)).await.unwrap();
        assert_eq!(cluster.value(N1, "a").await.as_deref(), Some("1"));
    });
}

#[test]
fn a_commit_is_found_by_an_id_of_an_earlier_release() {
    in_cluster(plan(3_604), |cluster| async move {
        let start_ts = cluster.timestamp().await;
        let id = TxnId { store: StoreId(3), start_ts, nonce: 0x0123_4567_89ab_cdef };
        let record = format!("session/3-{start_ts}-0123456789abcdef");
        let keys = [txn_key(COORDINATOR_KEYSPACE, record.as_bytes())];
        cluster.prewritten(&keys[0], prewrite(&keys, 0, start_ts)).await;
        let commit_ts = cluster.timestamp().await;
        let command = TxnCommand::Commit { keys: keys.to_vec(), start_ts, commit_ts };
        cluster.execute(&keys[0], command).await.unwrap();
        let phase = cluster.phase_for((ANN, N1), commit(id.masked_for(ANN))).await;
        assert_eq!(phase, Ok(SessionPhase::Committed { commit_ts, by: None }));
    });
}
