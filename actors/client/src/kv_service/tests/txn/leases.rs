//! Leases: races and crashes during expiry and revocation.
use super::session_client::{SessionClient, meanwhile};
use super::world::{run_until_idle, values};
use super::*;
use crate::access::{Credential, SharedAccess};
use crate::kv_service::{LeaseList, LeaseRounds, Revoked};
use crate::transactions::coordinator::lease_key;
use troupe_types::access::{Access, Digest, Grant, Level, Limits, Role, Token, User};
use troupe_types::txn::session::{OneShotOutcome, TxnMode, TxnSettings};
use troupe_types::{UnixMillis, codec};

pub(super) const TTL_MS: u64 = 10_000;

/// The expirer of a node.
pub(super) struct Expirer {
    service: KvService,
    lists: [LeaseRounds; 3],
}

impl Expirer {
    pub(super) fn new(service: &KvService) -> Self {
        Self { service: service.clone(), lists: LeaseList::ALL.map(LeaseRounds::new) }
    }

    /// Runs one round on each list.
    pub(super) async fn look(&mut self) {
        for rounds in &mut self.lists {
            let _out_of_service = self.service.run_lease_round(rounds).await;
        }
    }

    /// Advances time, running the expirer once per second.
    pub(super) async fn pass(&mut self, world: &World, seconds: u64) {
        for _ in 0..seconds {
            world.pass(1_000);
            self.look().await;
        }
    }
}

fn put(lease: Timestamp, key: &str) -> TxnOp {
    TxnOp::Leased { lease, op: Box::new(store(key, "v")) }
}

fn leased(lease: Timestamp, keys: &[&str]) -> OneShot {
    OneShot { then: keys.iter().map(|key| put(lease, key)).collect(), ..OneShot::default() }
}

pub(super) async fn bind(
    service: &KvService,
    lease: Timestamp,
    keys: &[&str],
) -> Result<OneShotOutcome, Code> {
    let bound = service.txn_once(leased(lease, keys), &options(service, 5000)).await;
    bound.map_err(|error| error.code)
}

pub(super) async fn grant(service: &KvService) -> Timestamp {
    service.grant_lease(TTL_MS, &options(service, 5000)).await.unwrap().id
}

/// Counts the internal rows of all leases.
pub(super) async fn records(service: &KvService) -> usize {
    let range = KeyRange::prefix(&txn_key(0x00FF_FFFE, b"lease"));
    let scan = ScanOptions { limit: 1000, max_bytes: 1 << 20, reverse: false, keys_only: true };
    service.txn_scan(range, scan, None, &options(service, 5000)).await.unwrap().rows.len()
}

pub(super) fn some(count: usize) -> Vec<Option<String>> {
    vec![Some("v".to_owned()); count]
}

#[actix::test]
async fn keys_live_as_long_as_their_lease_is_kept_alive() {
    let world = World::new();
    let service = world.service();
    let o = options(&service, 5000);
    let lease = grant(&service).await;
    bind(&service, lease, &["a", "b", "z"]).await.unwrap();
    meanwhile(&world, vec![store("b", "v")]).await;
    let mut expirer = Expirer::new(&service);
    for _ in 0..3 {
        expirer.pass(&world, 6).await;
        service.keep_lease(lease, &o).await.unwrap();
        assert_eq!(values(&service, &["a", "b", "z"]).await, some(3));
    }
    let (keys, rest) = service.lease_keys(lease, (None, 10), &o).await.unwrap();
    assert_eq!((keys, rest), (vec![k("a"), k("z")], None));
    expirer.pass(&world, 11).await;
    assert_eq!(service.keep_lease(lease, &o).await.unwrap_err().code, Code::LeaseNotFound);
    assert_eq!(bind(&service, lease, &["c"]).await.unwrap_err(), Code::LeaseNotFound);
    let b_alone = [None, Some("v".to_owned()), None];
    assert_eq!(values(&service, &["a", "b", "z"]).await, b_alone);
    assert_eq!(records(&service).await, 0);
}

/// Pauses the write at each of its commands in turn while the lease is revoked.
#[actix::test]
async fn a_write_that_races_with_a_revocation_is_rejected_or_deleted() {
    let (mut refused, mut deleted) = (0, 0);
    for commands in 0..6 {
        let world = World::new();
        let service = world.service();
        let lease = grant(&service).await;
        let writer = world.of_node(1);
        let gate = writer.hold_after(commands);
        let beside = writer.service();
        let write = actix::spawn(async move { bind(&beside, lease, &["a", "z"]).await });
        run_until_idle().await;
        let other = service.clone();
        let revoke = actix::spawn(async move {
            other.revoke_lease(lease, &options(&other, 5000)).await.unwrap()
        });
        run_until_idle().await;
        gate.open.notify_one();
        let written = write.await.unwrap();
        let revoked = revoke.await.unwrap();
        match written {
            Ok(_) => deleted += 1,
            Err(code) => {
                assert_eq!((code, revoked.deleted), (Code::LeaseNotFound, 0), "{commands}");
                refused += 1;
            }
        }
        run_until_idle().await;
        Expirer::new(&service).pass(&world, 16).await;
        assert_eq!(values(&service, &["a", "z"]).await, [None, None], "{commands}");
        assert_eq!(records(&service).await, 0, "{commands}");
    }
    assert!(refused > 0 && deleted > 0, "{refused} rejected, {deleted} deleted");
}

/// Pauses the keepalive at each of its commands while the lease expires and its keys are deleted.
#[actix::test]
async fn a_keepalive_that_races_with_expiry_resurrects_nothing() {
    for commands in 0..3 {
        let world = World::new();
        let service = world.service();
        let lease = grant(&service).await;
        bind(&service, lease, &["a"]).await.unwrap();
        let mut expirer = Expirer::new(&service);
        expirer.pass(&world, 9).await;
        let keeper = world.of_node(1);
        let gate = keeper.hold_after(commands);
        let beside = keeper.service();
        let keep = actix::spawn(async move {
            let o = options(&beside, 5000);
            beside.keep_lease(lease, &o).await.map_err(|error| error.code)
        });
        run_until_idle().await;
        expirer.pass(&world, 4).await;
        gate.open.notify_one();
        let kept = keep.await.unwrap().is_ok();
        expirer.pass(&world, 1).await;
        let is_alive = service.lease(lease, &options(&service, 5000)).await.is_ok();
        let has_key = values(&service, &["a"]).await == some(1);
        assert_eq!((is_alive, has_key), (kept, kept), "{commands}");
    }
}

/// Kills the expirer after each of its commands. An expirer on another node takes over.
#[actix::test]
async fn an_expirer_that_dies_half_way_leaves_nothing_behind() {
    let mut deaths = 0;
    for commands in 0..16 {
        let world = World::new();
        let service = world.service();
        let lease = grant(&service).await;
        bind(&service, lease, &["a", "b", "z"]).await.unwrap();
        let dying = world.of_node(1);
        dying.dies_after(commands, commands % 2 == 0);
        let (mut expirer, beside) = (Expirer::new(&dying.service()), world.clone());
        let first = actix::spawn(async move { expirer.pass(&beside, 13).await });
        while !first.is_finished() && !dying.has_died() {
            tokio::task::yield_now().await;
        }
        run_until_idle().await;
        first.abort();
        deaths += usize::from(dying.has_died());
        // Its locks expire.
        world.pass(60_000);
        Expirer::new(&service).pass(&world, 16).await;
        assert_eq!(values(&service, &["a", "b", "z"]).await, [None, None, None], "{commands}");
        assert_eq!(records(&service).await, 0, "{commands}");
    }
    assert!(deaths > 8, "{deaths}");
}

#[test]
fn a_large_lease_is_revoked_in_transactions_of_bounded_size() {
    troupe_runtime::testing::run(|env| async move {
        let world = World::new();
        let service = world.service_in(env);
        let lease = grant(&service).await;
        let names: Vec<String> = (0..1_000).map(|i| format!("k/{i:04}")).collect();
        for part in names.chunks(250) {
            let part: Vec<&str> = part.iter().map(String::as_str).collect();
            bind(&service, lease, &part).await.unwrap();
        }
        // One key stays locked, which must not delay the others.
        world.prewrite_only(&["k/0500"]);
        let revoked = service.revoke_lease(lease, &options(&service, 60_000)).await.unwrap();
        assert_eq!(revoked, Revoked { deleted: 999, is_done: false });
    });
}

/// Regression: one lease with a key in an unavailable Region blocked deletion for all later leases.
#[test]
fn an_unavailable_region_does_not_block_deletion_elsewhere() {
    troupe_runtime::testing::run(|env| async move {
        let world = World::new();
        let service = world.service_in(env);
        for keys in [&["a", "y"], &["b", "z"]] {
            let lease = grant(&service).await;
            bind(&service, lease, keys).await.unwrap();
        }
        run_until_idle().await;
        world.first_region_is_dead();
        let mut expirer = Expirer::new(&service);
        expirer.pass(&world, 12).await;
        let left = [some(2), vec![None, None]].concat();
        assert_eq!(values(&service, &["a", "b", "y", "z"]).await, left);
        world.engine.lock().unwrap().instead = None;
        expirer.pass(&world, 20).await;
        assert_eq!(values(&service, &["a", "b"]).await, [None, None]);
        assert_eq!(records(&service).await, 0);
    });
}

/// Regression: each write copied all of the transaction's existing bindings.
#[actix::test]
async fn a_transaction_may_bind_many_keys() {
    let world = World::new();
    let mut talk = SessionClient::begin(&world, TxnSettings::default()).await;
    let began = world.service().env().now();
    let steps = (0..8_000).map(|i| put(Timestamp(7), &format!("{i:05}"))).collect();
    talk.ops(steps).await.unwrap();
    let took = world.service().env().now().since(began);
    assert!(took < Duration::from_secs(5), "{took:?}");
}

/// Regression: stale bindings were kept for the lifetime of the lease.
#[actix::test]
async fn stale_bindings_of_a_live_lease_are_removed() {
    let world = World::new();
    let service = world.service();
    let lease = grant(&service).await;
    bind(&service, lease, &["a", "b", "c", "z"]).await.unwrap();
    meanwhile(&world, vec![TxnOp::Delete { key: k("a") }, store("z", "free")]).await;
    let mut expirer = Expirer::new(&service);
    for _ in 0..2 {
        expirer.pass(&world, 6).await;
        service.keep_lease(lease, &options(&service, 5000)).await.unwrap();
    }
    let bindings_lease_and_due = 2 + 1 + 1;
    assert_eq!(records(&service).await, bindings_lease_and_due);
    service.revoke_lease(lease, &options(&service, 5000)).await.unwrap();
    let left = [None, None, None, Some("free".to_owned())];
    assert_eq!(values(&service, &["a", "b", "c", "z"]).await, left);
}

#[actix::test]
async fn a_lock_on_a_key_is_enough_to_bind_it() {
    let world = World::new();
    let service = world.service();
    let lease = grant(&service).await;
    let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
    let mut talk = SessionClient::begin(&world, settings).await;
    bind(&service, lease, &["a"]).await.unwrap();
    run_until_idle().await;
    talk.ops(vec![put(lease, "a")]).await.unwrap();
    talk.commit().await.unwrap();
    run_until_idle().await;

    let touch = TxnOp::Touch { key: k("nothing"), ttl_ms: None };
    let then = vec![TxnOp::Leased { lease, op: Box::new(touch) }, store("b", "v")];
    let request = OneShot { then, settings, ..OneShot::default() };
    service.txn_once(request, &options(&service, 5000)).await.unwrap();
    run_until_idle().await;
    assert_eq!(world.engine.lock().unwrap().locks(), [], "locks were left behind");
}

/// Regression: the response reported the full TTL, however long the request had taken.
#[actix::test]
async fn the_remaining_ttl_of_a_lease_is_not_overstated() {
    const SLOW: Duration = Duration::from_millis(30);
    let world = World::new();
    let lease = grant(&world.service()).await;
    for keeps in [false, true] {
        let slow = world.of_node(1);
        let gate = slow.hold("prewrite");
        let service = slow.service();
        let beside = service.clone();
        let asked = actix::spawn(async move {
            let o = options(&beside, 5000);
            if keeps {
                beside.keep_lease(lease, &o).await
            } else {
                beside.grant_lease(TTL_MS, &o).await
            }
        });
        gate.reached.notified().await;
        let since = service.env().now();
        while service.env().now().since(since) < SLOW {
            tokio::task::yield_now().await;
        }
        gate.open.notify_one();
        let left_ms = asked.await.unwrap().unwrap().left_ms;
        assert!(left_ms <= TTL_MS - 30, "{left_ms}");
    }
}

/// Grants a lease, binds key `a` to it, and locks the key in another transaction.
async fn with_locked_key(world: &World) -> (KvService, Timestamp, SessionClient) {
    let service = world.service();
    let lease = grant(&service).await;
    bind(&service, lease, &["a"]).await.unwrap();
    run_until_idle().await;
    let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
    let mut talk = SessionClient::begin(world, settings).await;
    talk.ops(vec![TxnOp::Lock { keys: vec![k("a")], wait_ms: None }]).await.unwrap();
    (service, lease, talk)
}

/// Regression: a revocation waited two seconds past its deadline for a locked key.
#[actix::test]
async fn a_revocation_returns_before_its_deadline() {
    let (service, lease, _talk) = with_locked_key(&World::new()).await;
    let began = service.env().now();
    let revoked = service.revoke_lease(lease, &options(&service, 300)).await.unwrap();
    let took = service.env().now().since(began);
    assert!(!revoked.is_done && took < Duration::from_secs(1), "{took:?}");
}

#[actix::test]
async fn a_key_skipped_by_a_revocation_is_deleted_once_unlocked() {
    let (service, lease, talk) = with_locked_key(&World::new()).await;
    let revoked = service.revoke_lease(lease, &options(&service, 300)).await.unwrap();
    assert!(!revoked.is_done);
    talk.roll_back().await;
    let is_gone = async || values(&service, &["a"]).await == [None];
    let until_it_is = async {
        while !is_gone().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), until_it_is).await.expect("key not deleted");
}

/// Returns the options of a user who may write every key.
fn as_bob(service: &KvService) -> CallOptions {
    let mut access = Access::default();
    let grants = vec![Grant { prefix: txn_key(0, b""), level: Level::Write }];
    access.roles.insert("app".to_owned(), Arc::new(Role { grants, ..Role::default() }));
    let user = User { id: 7, roles: ["app".to_owned()].into(), limits: Limits::default() };
    access.users.insert("bob".to_owned(), user);
    let secret = Digest("secret".to_owned());
    let token = Token { user: "bob".to_owned(), created_at: UnixMillis(0), expires_at: None };
    access.tokens.insert(secret.clone(), token);
    let shared = SharedAccess::default();
    shared.advance(Arc::new(access));
    let caller = shared.caller(&Credential::Token(secret), || UnixMillis(0)).unwrap();
    CallOptions { caller, ..options(service, 5000) }
}

#[actix::test]
async fn a_lease_granted_after_the_permissions_were_checked_is_still_only_its_users() {
    let service = World::new().service();
    let (bob, lease) = (as_bob(&service), grant(&service).await);

    let commit = service.coordinator.run_one_shot(leased(lease, &["a"]), &bob).await;
    assert_eq!(commit.unwrap_err().code, Code::LeaseNotFound);
}

#[actix::test]
async fn a_lease_granted_while_its_owner_is_checked_cannot_be_revoked_by_another_user() {
    let world = World::new();
    let service = world.service();
    let (bob, guessed) = (as_bob(&service), Timestamp(grant(&service).await.get() + 1_000));
    tokio::time::pause();
    world.engine.lock().unwrap().takes =
        |body, _| if matches!(body, RegionBody::Read { .. }) { 50 } else { 0 };
    let grant_guessed = async {
        run_until_idle().await;
        let value = codec::encode(&(TTL_MS, 0_u64)).into();
        let then = vec![TxnOp::Insert { key: lease_key(guessed), value, ttl_ms: None }];
        let request = OneShot { then, ..OneShot::default() };
        service.coordinator.run_one_shot(request, &options(&service, 5000)).await.unwrap();
    };

    let (revoked, ()) = tokio::join!(service.revoke_lease(guessed, &bob), grant_guessed);
    assert_eq!(revoked.unwrap_err().code, Code::LeaseNotFound);
}
