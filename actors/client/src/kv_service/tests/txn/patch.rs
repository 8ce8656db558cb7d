//! Patches under contention, expiry and indexes.
use super::session_client::{SessionClient, meanwhile};
use super::world::{all_settings, begin, values};
use super::*;
use crate::access::{Credential, SharedAccess};
use troupe_coprocessor::index::entry_key;
use troupe_types::access::{Access, ClusterLevel, Digest, Limits, Role, Token, User};
use troupe_types::pd::indexes::{Index, IndexDefinition, IndexState};
use troupe_types::txn::patch::{FieldTest, Patch, PatchAction, PatchOp};
use troupe_types::txn::session::{TxnIsolation, TxnSettings};

fn in_stock() -> FieldTest {
    FieldTest::Compare(Comparison::Ge, "1".to_owned())
}

fn sell() -> TxnOp {
    let decrement = PatchAction::Increment { by: "-1".to_owned(), default: None };
    let ops = [PatchAction::Test(in_stock()), decrement]
        .map(|action| PatchOp { path: "/stock".to_owned(), action });
    TxnOp::Patch { key: k("s"), patch: Patch { ops: ops.into(), create: false }, keys_only: false }
}

fn stock(count: u32) -> String {
    format!(r#"{{"stock":{count}}}"#)
}

#[actix::test]
async fn a_sale_that_loses_a_race_is_retried_with_the_new_stock() {
    for (left, expected) in [(3, Ok(2)), (0, Err(Code::CasMismatch))] {
        let world = World::new();
        meanwhile(&world, vec![store("s", &stock(9))]).await;
        let gate = world.of_node(1).hold("prewrite");
        let request = OneShot { then: vec![sell()], ..OneShot::default() };
        let sale = begin(&world.of_node(1).service(), request, 5000);
        gate.reached.notified().await;
        meanwhile(&world, vec![store("s", &stock(left))]).await;
        gate.open.notify_one();
        let attempts = sale.await.unwrap().map(|it| it.attempts).map_err(|error| error.code);
        assert_eq!(attempts, expected);
        assert_eq!(values(&world.service(), &["s"]).await, [Some(stock(left.saturating_sub(1)))]);
    }
}

#[actix::test]
async fn a_condition_on_a_field_is_checked_again_after_a_conflict() {
    let world = World::new();
    meanwhile(&world, vec![store("s", &stock(1))]).await;
    let gate = world.of_node(1).hold("prewrite");
    let condition = Condition::Field("/stock".to_owned(), in_stock());
    let conditions = vec![TxnCompare { key: k("s"), condition }];
    let request = OneShot { conditions, then: vec![store("t", "order")], ..OneShot::default() };
    let order = begin(&world.of_node(1).service(), request, 5000);
    gate.reached.notified().await;
    meanwhile(&world, vec![sell()]).await;
    gate.open.notify_one();
    assert!(!order.await.unwrap().unwrap().succeeded);
    assert_eq!(values(&world.service(), &["t"]).await, [None]);
}

#[actix::test]
async fn nothing_is_sold_from_a_document_that_expires_before_the_commit() {
    for (name, settings) in all_settings() {
        let world = World::new();
        let put = TxnOp::Put { key: k("s"), value: stock(1).into(), ttl_ms: Some(10_000) };
        meanwhile(&world, vec![put]).await;
        let mut session = SessionClient::begin(&world, settings).await;
        session.ops(vec![sell(), TxnOp::Touch { key: k("s"), ttl_ms: None }]).await.unwrap();
        world.pass(20_000);
        assert_eq!(values(&world.service(), &["s"]).await, [None], "{name}");
        assert_eq!(session.commit().await.unwrap_err().code, Code::WriteConflict, "{name}");
    }
}

#[actix::test]
async fn a_failed_test_is_a_read_of_a_serializable_transaction() {
    let world = World::new();
    meanwhile(&world, vec![store("s", &stock(0))]).await;
    let settings = TxnSettings { isolation: TxnIsolation::Serializable, ..TxnSettings::default() };
    let mut session = SessionClient::begin(&world, settings).await;
    assert_eq!(session.ops(vec![sell()]).await.unwrap_err().code, Code::CasMismatch);
    session.ops(vec![store("t", "sold out")]).await.unwrap();
    meanwhile(&world, vec![store("s", &stock(5))]).await;
    assert_eq!(session.commit().await.unwrap_err().code, Code::WriteConflict);
}

#[actix::test]
async fn a_patch_moves_the_entry_of_an_index() {
    let fields = vec![vec!["stock".to_owned()]];
    let definition = IndexDefinition { name: "stock".to_owned(), prefix: k("s"), fields };
    let index = Index { id: 7, definition, state: IndexState::Ready { since: Timestamp(1) } };
    let scan = ScanOptions { limit: 10, max_bytes: 1 << 20, reverse: false, keys_only: true };
    for (name, settings) in all_settings() {
        let world = World::new();
        world.engine.lock().unwrap().catalog.indexes = vec![index.clone()];
        meanwhile(&world, vec![store("s", &stock(5))]).await;
        let service = world.service();
        let request = OneShot { then: vec![sell(), sell()], settings, ..OneShot::default() };
        let o = options(&service, 5000);
        service.txn_once(request, &o).await.unwrap();
        let entries = service.txn_scan(index.entries(), scan, None, &o).await.unwrap().rows;
        let keys: Vec<Key> = entries.into_iter().map(|row| row.key).collect();
        assert_eq!(keys, [entry_key(&index, &k("s"), stock(3).as_bytes())], "{name}");
    }
}

#[actix::test]
async fn what_a_patch_adds_by_copying_counts_towards_the_limit_on_bytes() {
    let (mut access, shared) = (Access::default(), SharedAccess::default());
    let (ann, now) = (|| "ann".to_owned(), troupe_types::UnixMillis(0));
    let limits = Limits { bytes_per_second: Some(1), ..Limits::default() };
    access.roles.insert(ann(), Role { cluster: ClusterLevel::Admin, ..Role::default() }.into());
    access.users.insert(ann(), User { id: 1, roles: [ann()].into(), limits });
    access.tokens.insert(Digest(ann()), Token { user: ann(), created_at: now, expires_at: None });
    shared.advance(access.into());
    let caller = shared.caller(&Credential::Token(Digest(ann())), || now).unwrap();
    let Caller::User(account) = caller.clone() else { panic!("Ann is a user") };

    let copy =
        |i| PatchOp { path: format!("/{i}"), action: PatchAction::Copy { from: String::new() } };
    let patch = Patch { ops: (0..12).map(copy).collect(), create: true };
    let then = vec![TxnOp::Patch { key: k("s"), patch, keys_only: true }];
    let world = World::new();
    let service = world.service();
    let o = CallOptions { caller, ..options(&service, 5000) };
    service.txn_once(OneShot { then, ..OneShot::default() }, &o).await.unwrap();
    assert!(account.pause(service.env().now()).as_secs() > 10_000);
}
