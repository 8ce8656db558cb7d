//! Clients that coordinate transfers themselves, under crashes, partitions, splits and duplicated commands.
//! Like real ones, they resolve each other's locks, give up halfway, and roll back all keys at once.
use super::*;
use futures::future::join_all;
use kvrpcpb::*;
use std::collections::BTreeSet;
use troupe_actors::runtime::env::Rng;
use troupe_tests::sim::net::CallVerdict;
use troupe_types::request::RegionBody;

const ACCOUNTS: u8 = 8;
const LOCK_TTL: u64 = 700;

/// Like `tikv!`, with retries after Region errors. Returns `None` if the outcome is unknown.
macro_rules! attempt {
    ($wire:expr, $key:expr, $method:literal, $request:ident { $($fields:tt)* } -> $response:ty) => {
        attempt!($wire, $key, $method, $request { $($fields)* }, ..Default::default() => $response)
    };
    ($wire:expr, $key:expr, $method:literal, $request:ident { $($fields:tt)* }, ..$rest:expr => $response:ty) => {
        async {
            #[allow(clippy::needless_update)]
            let request = $request { $($fields)*, ..$rest };
            loop {
                let (node, context) = $wire.route(&$key).await;
                let request = $request { context, ..request.clone() };
                let response: $response = $wire.call(node, concat!("/tikvpb.Tikv/", $method), &request).await.ok()?;
                if response.region_error.is_none() {
                    return Some(response);
                }
                sleep(millis(50)).await;
            }
        }
    };
}

struct Transfer {
    from: u8,
    to: u8,
    /// Exists if and only if the transfer has committed.
    receipt: Key,
    /// The outcome that the client has been told, if any.
    is_committed: Option<bool>,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    is_pessimistic: bool,
    is_one_phase: bool,
}

/// A transfer's new values. The first key is the primary.
type Rows = [(Key, i64); 3];

/// Returns the part of a prewrite that all kinds of commit share. `for_update_ts` is 0 unless it is pessimistic.
fn prewrite_of(
    rows: &[(Key, i64)],
    primary: &Key,
    (start_version, for_update_ts): (u64, u64),
) -> PrewriteRequest {
    let put = |(key, value): &(Key, i64)| Mutation {
        key: key.clone(),
        value: value.to_string().into(),
        ..Default::default()
    };
    let check = prewrite_request::PessimisticAction::DoPessimisticCheck.into();
    PrewriteRequest {
        mutations: rows.iter().map(put).collect(),
        primary_lock: primary.clone(),
        start_version,
        for_update_ts,
        pessimistic_actions: vec![check; if for_update_ts > 0 { rows.len() } else { 0 }],
        lock_ttl: LOCK_TTL,
        // Readers push some transactions, and wait for the others.
        min_commit_ts: if start_version.is_multiple_of(3) { 0 } else { start_version + 1 },
        ..Default::default()
    }
}

struct Bank<'a> {
    wire: &'a Wire,
    dice: RefCell<Box<dyn Rng>>,
    transfers: RefCell<Vec<Transfer>>,
    is_open: Cell<bool>,
}

fn balance(value: &[u8]) -> i64 {
    String::from_utf8_lossy(value).parse().unwrap_or(0)
}

impl Bank<'_> {
    fn below(&self, sides: u64) -> u64 {
        self.dice.borrow_mut().between(0, 1 << 30) % sides
    }

    async fn now(&self) -> Option<u64> {
        let service = self.wire.world.service(NodeId(1 + self.below(3)))?;
        let options = self.wire.world.options(&service, 2 * SECOND);
        // A node that crashes may never answer.
        let timestamp = tokio::time::timeout(2 * SECOND, service.timestamp(&options));
        timestamp.await.ok()?.ok().map(|ts| ts.get())
    }

    async fn resolve(&self, lock: LockInfo) -> Option<()> {
        let (start_version, current_ts) = (lock.lock_version, self.now().await?);
        let status = attempt!(self.wire, lock.primary_lock, "KvCheckTxnStatus", CheckTxnStatusRequest {
            primary_key: lock.primary_lock.clone(), lock_ts: start_version, current_ts, rollback_if_not_exist: true
        } -> CheckTxnStatusResponse).await.filter(|it| it.error.is_none() && it.lock_ttl == 0)?;
        attempt!(self.wire, lock.key, "KvResolveLock", ResolveLockRequest {
            start_version, commit_version: status.commit_version
        } -> ResolveLockResponse)
        .await
        .map(drop)
    }

    async fn read(&self, account: u8, version: u64) -> Option<i64> {
        let found = attempt!(self.wire, key(account), "KvGet", GetRequest { key: key(account), version } -> GetResponse).await?;
        match found.error {
            None => Some(balance(&found.value)),
            Some(error) => self.resolve(error.locked?).await.and(None),
        }
    }

    async fn audit(&self) -> Option<()> {
        let version = self.now().await?;
        let balances = join_all((0..ACCOUNTS).map(|account| self.read(account, version))).await;
        let total: i64 = balances.iter().copied().sum::<Option<_>>()?;
        assert_eq!(total, 0, "{balances:?} at {version}");
        Some(())
    }

    async fn transfer(&self) -> Option<()> {
        let from = self.below(ACCOUNTS.into()) as u8;
        // Accounts that are four apart start in the same Region, which a one-phase commit needs.
        let distance = if self.below(2) == 0 { 4 } else { 1 + self.below(u64::from(ACCOUNTS) - 1) };
        let to = (from + distance as u8) % ACCOUNTS;
        let start = self.now().await?;
        let receipt = txn_key(0, format!("receipt/{start}").as_bytes());
        let (keys, is_pessimistic) = ([key(from), key(to), receipt.clone()], self.below(2) == 0);
        let for_update_ts = if is_pessimistic { self.now().await? } else { 0 };
        let versions = (start, for_update_ts);
        let [debit, credit] = match is_pessimistic {
            true => self.lock_all(&keys, versions).await?,
            false => [self.read(from, start).await?, self.read(to, start).await?],
        };
        let rows = [(key(from), debit - 1), (key(to), credit + 1), (receipt.clone(), 1)];
        let region = self.wire.shape(&receipt).range;
        let is_one_phase = keys.iter().all(|key| region.contains(key)) && self.below(2) == 0;
        let is_committed = match is_one_phase {
            true => self.commit_in_one_phase(&rows, versions).await,
            false => self.commit(&rows, versions).await,
        };
        let kind = Kind { is_pessimistic, is_one_phase };
        self.transfers.borrow_mut().push(Transfer { from, to, receipt, is_committed, kind });
        Some(())
    }

    /// Locks the keys one by one, and returns the two balances. After a failure, the locks may stay.
    async fn lock_all(
        &self,
        keys: &[Key; 3],
        (start_version, for_update_ts): (u64, u64),
    ) -> Option<[i64; 2]> {
        let mut balances = Vec::new();
        for key in keys {
            let mutations = vec![Mutation {
                op: Op::PessimisticLock.into(),
                key: key.clone(),
                ..Default::default()
            }];
            let mut response = attempt!(self.wire, key, "KvPessimisticLock", PessimisticLockRequest {
                mutations, primary_lock: keys[0].clone(), start_version, for_update_ts, lock_ttl: LOCK_TTL,
                wait_timeout: 100, return_values: true
            } -> PessimisticLockResponse).await?;
            if let Some(error) = response.errors.pop() {
                attempt!(self.wire, keys[0], "KVPessimisticRollback", PessimisticRollbackRequest {
                    keys: vec![keys[0].clone()], start_version, for_update_ts
                } -> PessimisticRollbackResponse)
                .await;
                return self.resolve(error.locked?).await.and(None);
            }
            balances.push(balance(&response.values[0]));
        }
        Some([balances[0], balances[1]])
    }

    /// Makes a single attempt, since the keys may no longer share a Region.
    async fn commit_in_one_phase(&self, rows: &Rows, versions: (u64, u64)) -> Option<bool> {
        let keys = rows.clone().map(|(key, _)| key);
        let (node, context) = self.wire.route(&keys[0]).await;
        let request =
            PrewriteRequest { context, try_one_pc: true, ..prewrite_of(rows, &keys[0], versions) };
        match self.wire.call(node, "/tikvpb.Tikv/KvPrewrite", &request).await {
            Ok(PrewriteResponse { one_pc_commit_ts: 1.., .. }) => Some(true),
            _ => self.roll_back(&keys, versions.0).await,
        }
    }

    /// Returns the outcome as far as the client knows it.
    async fn commit(&self, rows: &Rows, versions @ (start_version, _): (u64, u64)) -> Option<bool> {
        let (keys, use_async_commit) = (rows.clone().map(|(key, _)| key), self.below(3) > 0);
        let prewrite = async |row: &(Key, i64)| {
            // A long delay lets the other locks expire, and a low limit forces a fallback.
            sleep(millis(if self.below(12) == 0 { 1500 } else { 0 })).await;
            let max_commit_ts = if self.below(12) == 0 { start_version } else { u64::MAX };
            attempt!(self.wire, row.0, "KvPrewrite", PrewriteRequest {
                use_async_commit, secondaries: keys[1..].to_vec(), max_commit_ts
            }, ..prewrite_of(std::slice::from_ref(row), &keys[0], versions) => PrewriteResponse)
            .await
            .filter(|it| it.errors.is_empty())
            .map(|it| it.min_commit_ts)
        };
        let least: Option<Vec<u64>> =
            join_all(rows.iter().map(prewrite)).await.into_iter().collect();
        let (Some(least), 1..) = (least, self.below(8)) else {
            return self.roll_back(&keys, start_version).await;
        };
        let is_async = !least.contains(&0);
        let commit_version = if is_async { least.into_iter().max()? } else { self.now().await? };
        for (i, key) in keys.iter().enumerate() {
            let response = match self.below(8) {
                0 => None,
                _ => {
                    attempt!(self.wire, key, "KvCommit", CommitRequest {
                    keys: vec![key.clone()], start_version, commit_version
                } -> CommitResponse)
                    .await
                }
            };
            let is_decided = is_async || i > 0;
            match response.map(|it| it.error) {
                Some(None) => {}
                Some(Some(error)) if is_decided => {
                    assert!(error.abort.starts_with("SNAPSHOT_GONE"), "{error:?}");
                    break;
                }
                _ if is_decided => break,
                _ => return self.roll_back(&keys, start_version).await,
            }
        }
        Some(true)
    }

    /// Success on the primary means that the transaction can no longer commit.
    async fn roll_back(&self, keys: &[Key; 3], start_version: u64) -> Option<bool> {
        let roll_back = async |key: &Key| {
            sleep(millis(self.below(3) * 500)).await;
            attempt!(self.wire, key, "KvBatchRollback", BatchRollbackRequest {
                keys: vec![key.clone()], start_version
            } -> BatchRollbackResponse)
            .await
        };
        let primary = join_all(keys.iter().map(roll_back)).await.swap_remove(0)?;
        primary.error.is_none().then_some(false)
    }

    async fn work(&self) {
        while self.is_open.get() {
            let _ = if self.below(4) == 0 { self.audit().await } else { self.transfer().await };
            sleep(millis(self.below(300))).await;
        }
    }

    async fn disturb(&self) {
        self.wire.world.net.judge_calls(|request| match &request.body {
            RegionBody::Txn(_) => CallVerdict::Repeat(vec![900]),
            _ => CallVerdict::Deliver,
        });
        for account in 4..7 {
            sleep(5 * SECOND).await;
            self.wire.split(&key(account)).await;
            let node = NodeId(1 + self.below(3));
            self.wire.world.set_isolated(node, true);
            sleep(5 * SECOND).await;
            self.wire.world.set_isolated(node, false);
            sleep(3 * SECOND).await;
            let (_, leader) = self.wire.locate(&key(account)).await;
            self.wire.restart(leader, millis(self.below(2000))).await;
        }
        self.is_open.set(false);
    }
}

#[test]
fn transfers_are_atomic_and_end_as_their_clients_were_told() {
    let seeds = std::env::var("TIKV_SEEDS").map_or(4, |it| it.parse().unwrap());
    let committed = BTreeSet::from_iter((1..=seeds).flat_map(run_seed));
    assert_eq!(committed.len(), 4, "only these kinds have committed: {committed:?}");
}

/// Returns the kinds of transactions that have committed.
fn run_seed(seed: u64) -> BTreeSet<Kind> {
    println!("seed {seed}");
    let mut committed = BTreeSet::new();
    let kinds = &mut committed;
    in_cluster(plan(seed), |cluster| async move {
        let wire = &Wire::new(&cluster, TikvApi::V2);
        wire.hold_gc().await;
        let dice = wire.service(N1).env().rngs.rng("bank").into();
        let bank = Bank { wire, dice, transfers: RefCell::default(), is_open: true.into() };
        futures::join!(join_all((0..3).map(|_| bank.work())), bank.disturb());
        sleep(5 * SECOND).await;
        let (mut expected, mut told) = ([0; ACCOUNTS as usize], [0; 2]);
        for Transfer { from, to, receipt, is_committed, kind } in bank.transfers.take() {
            let exists = wire.values(N1, std::slice::from_ref(&receipt), None).await.0[0].is_some();
            assert!(is_committed.is_none_or(|it| it == exists), "{receipt:?} exists: {exists}");
            kinds.extend(exists.then_some(kind));
            is_committed.inspect(|it| told[usize::from(*it)] += 1);
            expected[usize::from(from)] -= i64::from(exists);
            expected[usize::from(to)] += i64::from(exists);
        }
        let rows = wire.values(N1, &Vec::from_iter((0..ACCOUNTS).map(key)), None).await.0;
        let found = Vec::from_iter(rows.into_iter().map(|row| row.map_or(0, |it| balance(&it.0))));
        assert_eq!(found, expected);
        assert!(told.iter().all(|count| *count > 0), "{told:?} transfers failed and succeeded");
    });
    committed
}
