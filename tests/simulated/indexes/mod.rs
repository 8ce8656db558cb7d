//! Secondary indexes at sizes that the random tests do not reach.
mod protocol;

use crate::cluster::{Cluster, SECOND, in_cluster, plan};
use crate::queries::{execute, json, lines};
use std::sync::Arc;
use troupe_actors::client::access::{Account, Caller, Credential, SharedAccess};
use troupe_actors::client::kv_service::CallOptions;
use troupe_coprocessor::{Aggregate, Executor, Function, IndexChoice, Order, Plan};
use troupe_types::access::{Access, ClusterLevel, Digest, Limits, Role, Token, User};
use troupe_types::key::txn_key;
use troupe_types::pd::indexes::IndexState;
use troupe_types::txn::session::{OneShot, SessionReply, SessionRequest, TxnOp};
use troupe_types::{Code, NodeId, UnixMillis};

impl Cluster {
    /// Builds an index on the keys that start with `q`, with one field for each letter of `name`.
    pub async fn build_index(&self, name: &str) {
        let (service, options) = (self.service(NodeId(1)), || self.options(NodeId(1), 30 * SECOND));
        let fields: Vec<_> = name.chars().map(|letter| format!("json.{letter}")).collect();
        service.create_index(name.to_owned(), txn_key(0, b"q"), &fields, &options()).await.unwrap();
        let is_ready = || async {
            matches!(service.index(name, &options()).await.unwrap().state, IndexState::Ready { .. })
        };
        self.world.until("the index to be ready", 60 * SECOND, is_ready).await;
    }
}

#[test]
fn a_query_uses_an_index_where_it_saves_work_or_memory() {
    in_cluster(plan(1), |cluster| async move {
        let key = |i: u32| txn_key(0, format!("q{i:05}").as_bytes());
        let put = |i| TxnOp::Put {
            key: key(i),
            value: format!(r#"{{"n":{}}}"#, i % 6000).into(),
            ttl_ms: None,
        };
        for first in (0..18_000).step_by(1000) {
            let request =
                OneShot { then: (first..first + 1000).map(put).collect(), ..OneShot::default() };
            cluster.once(NodeId(1), request, 30 * SECOND).await.unwrap();
        }
        cluster.split(&key(9000)).await;
        futures::join!(cluster.build_index("m"), cluster.build_index("n"));
        let run = async |plan: &Plan| {
            let (service, options) =
                (cluster.service(NodeId(1)), cluster.options(NodeId(1), 30 * SECOND));
            let (rows, query) =
                execute(&service, &("q".to_owned().."r".to_owned()), plan, None, &options)
                    .await
                    .map_err(|it| it.code)?;
            Ok::<_, Code>((lines(&rows.unwrap(), json), query.stats()))
        };
        let filter = |text: &str| Plan {
            filter: Some(text.to_owned()),
            select: vec!["int(key.substring(1))".to_owned()],
            ..Plan::default()
        };

        let (rows, stats) = run(&filter("json.n in [8, 7]")).await.unwrap();
        assert_eq!(
            (rows.join(" "), stats.profile.scanned_rows()),
            ("7 8 6007 6008 12007 12008".to_owned(), 6)
        );
        let (rows, stats) = run(&filter("json.m == null && json.n < 1")).await.unwrap();
        assert_eq!(
            (rows.len(), stats.index.as_deref()),
            (3, Some("n")),
            "the first index matches everything"
        );
        let (rows, stats) = run(&filter("json.n > 0")).await.unwrap();
        assert_eq!((rows.len(), stats.index), (17_997, None));

        assert!(run(&filter("json.n > 5 && json.n < 3")).await.unwrap().0.is_empty());

        let order_by = vec![Order { by: "json.n".to_owned(), descending: true }];
        let top = Plan { order_by, limit: Some(100), ..filter("json.n % 2 == 0") };
        let select = vec![format!("'{}'", "x".repeat(4000))];
        let wide =
            Plan { select, filter: Some("json.n < 1500".to_owned()), limit: None, ..top.clone() };
        assert_eq!(
            run(&wide).await.unwrap().0.len(),
            4500,
            "the rows for one chunk of entries do not fit"
        );
        let far_apart = Plan { filter: Some("json.n % 5999 == 0".to_owned()), ..top.clone() };
        let (rows, stats) = run(&far_apart).await.unwrap();
        assert_eq!(
            (rows.join(" "), stats.index),
            ("5999 11999 17999 0 6000 12000".to_owned(), None)
        );
        let (rows, stats) = run(&top).await.unwrap();
        assert_eq!(rows, run(&Plan { index: IndexChoice::None, ..top }).await.unwrap().0);
        assert!(stats.profile.scanned_rows() < 1000, "{stats:?}");

        let aggregates = vec![Aggregate { function: Function::Count, argument: None }; 24];
        let groups = Plan { group_by: vec!["json.n".to_owned()], aggregates, ..Plan::default() };
        let (rows, stats) = run(&groups).await.unwrap();
        assert!(rows.into_iter().eq((0..6000).map(|n| format!("{n}{}", " 3".repeat(24)))));
        assert!(stats.profile.0[&Executor::StreamAggregate].rows > 0);
        assert_eq!(
            run(&Plan { index: IndexChoice::None, ..groups }).await.err(),
            Some(Code::PlanTooCostly)
        );
    });
}

/// Regression: the query stepped over all deleted entries, however few documents there were.
#[test]
fn a_query_gives_up_an_index_that_is_full_of_deleted_entries() {
    in_cluster(plan(2), |cluster| async move {
        cluster.build_index("n").await;
        for n in 0..25 {
            let value = format!(r#"{{"n":{n}}}"#);
            let put = |i| TxnOp::Put {
                key: txn_key(0, format!("q{i}").as_bytes()),
                value: value.clone().into(),
                ttl_ms: None,
            };
            let request = OneShot { then: (0..1000).map(put).collect(), ..OneShot::default() };
            cluster.once(NodeId(1), request, 30 * SECOND).await.unwrap();
        }
        let order_by = vec![Order { by: "json.n".to_owned(), descending: false }];
        let first = Plan { order_by, limit: Some(1), ..Plan::default() };
        let (service, options) =
            (cluster.service(NodeId(1)), cluster.options(NodeId(1), 30 * SECOND));
        let (rows, query) =
            execute(&service, &("q".to_owned().."r".to_owned()), &first, None, &options)
                .await
                .unwrap();
        assert_eq!((rows.unwrap().len(), query.stats().index), (1, None));
    });
}

#[test]
fn an_interactive_commit_charges_the_user_who_began_it() {
    in_cluster(plan(1), |cluster| async move {
        cluster.build_index("n").await;
        let put = |bytes| {
            vec![TxnOp::Put {
                key: txn_key(0, b"q"),
                value: vec![b'1'; bytes].into(),
                ttl_ms: None,
            }]
        };
        cluster
            .once(NodeId(1), OneShot { then: put(1 << 20), ..OneShot::default() }, 5 * SECOND)
            .await
            .unwrap();
        let (account, service) = (slow_admin(), cluster.service(NodeId(1)));
        let options = |node| CallOptions {
            caller: Caller::User(account.clone()),
            ..cluster.options(NodeId(node), 5 * SECOND)
        };
        let send = async |node, request| {
            cluster.service(NodeId(node)).session(request, &options(node)).await
        };
        let overwrite = async || {
            let begin = SessionRequest::Begin { settings: Default::default(), idle_ms: 30_000 };
            let Ok(SessionReply::State(state)) = send(1, begin).await else {
                panic!("the transaction did not begin")
            };
            send(1, SessionRequest::Ops { id: state.id, ops: put(1) }).await.unwrap();
            send(2, SessionRequest::Commit { id: state.id, idempotency: None }).await
        };

        let others = service.memory().share();
        others.hold(1 << 40);
        let error = overwrite().await.unwrap_err();
        assert!(matches!(error.code, Code::TxnRolledBack | Code::TxnOutcomeUnknown), "{error}");
        drop(others);
        assert!(account.pause(service.env().now()).is_zero());
        overwrite().await.unwrap();
        assert!(account.pause(service.env().now()) > SECOND);
    });
}

/// Returns an administrator who may use 10,000 bytes per second.
fn slow_admin() -> Arc<Account> {
    let (mut access, shared, digest) =
        (Access::default(), SharedAccess::default(), Digest(String::new()));
    let limits = Limits { bytes_per_second: Some(10_000), ..Limits::default() };
    access
        .roles
        .insert("admin".into(), Role { cluster: ClusterLevel::Admin, ..Role::default() }.into());
    access.users.insert("ann".into(), User { id: 1, roles: ["admin".into()].into(), limits });
    access.tokens.insert(
        digest.clone(),
        Token { user: "ann".into(), created_at: UnixMillis(0), expires_at: None },
    );
    shared.advance(access.into());
    match shared.caller(&Credential::Token(digest), || UnixMillis(0)) {
        Ok(Caller::User(account)) => account,
        other => panic!("{other:?}"),
    }
}
