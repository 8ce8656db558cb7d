//! Clients that coordinate transfers themselves, under partitions, splits and duplicated commands.
//! Like real ones, they resolve each other's locks, give up halfway, and roll back all keys at once.
use super::*;
use futures::future::join_all;
use kvrpcpb::*;
use std::cell::RefCell;
use troupe_actors::runtime::env::Rng;
use troupe_tests::sim::net::CallVerdict;
use troupe_types::request::RegionBody;

const ACCOUNTS: u8 = 8;

/// Like `tikv!`, with retries after Region errors. Returns `None` if the outcome is unknown.
macro_rules! attempt {
    ($wire:expr, $key:expr, $method:literal, $request:ident { $($fields:tt)* } -> $response:ty) => {
        async {
            #[allow(clippy::needless_update)]
            let request = $request { $($fields)*, ..Default::default() };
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
        let node = NodeId(1 + self.below(3));
        let options = self.wire.options(node, 2 * SECOND);
        self.wire.service(node).timestamp(&options).await.ok().map(|ts| ts.get())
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
        let to = (from + 1 + self.below(u64::from(ACCOUNTS) - 1) as u8) % ACCOUNTS;
        let start = self.now().await?;
        let receipt = txn_key(0, format!("receipt/{start}").as_bytes());
        let rows = [
            (key(from), self.read(from, start).await? - 1),
            (key(to), self.read(to, start).await? + 1),
            (receipt.clone(), 1),
        ];
        let is_committed = self.commit(&rows, start).await;
        self.transfers.borrow_mut().push(Transfer { from, to, receipt, is_committed });
        Some(())
    }

    /// Returns the outcome as far as the client knows it. The first key is the primary.
    async fn commit(&self, rows: &[(Key, i64); 3], start_version: u64) -> Option<bool> {
        let (keys, use_async_commit) = (rows.clone().map(|(key, _)| key), self.below(3) > 0);
        let prewrite = async |(key, value): &(Key, i64)| {
            // A long delay lets the other locks expire, and a low limit forces a fallback.
            sleep(millis(if self.below(12) == 0 { 1500 } else { 0 })).await;
            let max_commit_ts = if self.below(12) == 0 { start_version } else { u64::MAX };
            let mutations = vec![Mutation {
                key: key.clone(),
                value: value.to_string().into(),
                ..Default::default()
            }];
            attempt!(self.wire, key, "KvPrewrite", PrewriteRequest {
                mutations, primary_lock: keys[0].clone(), start_version, lock_ttl: 700, use_async_commit,
                secondaries: keys[1..].to_vec(), max_commit_ts
            } -> PrewriteResponse).await.filter(|it| it.errors.is_empty()).map(|it| it.min_commit_ts)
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
        }
        self.is_open.set(false);
    }
}

#[test]
fn transfers_are_atomic_and_end_as_their_clients_were_told() {
    let seeds = std::env::var("TIKV_SEEDS").map_or(4, |it| it.parse().unwrap());
    (1..=seeds).for_each(run_seed);
}

fn run_seed(seed: u64) {
    println!("seed {seed}");
    in_cluster(plan(seed), |cluster| async move {
        let wire = &Wire::new(&cluster, TikvApi::V2);
        wire.call::<()>(N1, "/pdpb.PD/UpdateGCSafePoint", &()).await.unwrap();
        let dice = wire.service(N1).env().rngs.rng("bank").into();
        let bank = Bank { wire, dice, transfers: RefCell::default(), is_open: true.into() };
        futures::join!(join_all((0..3).map(|_| bank.work())), bank.disturb());
        sleep(5 * SECOND).await;
        let (mut expected, mut told) = ([0; ACCOUNTS as usize], [0; 2]);
        for Transfer { from, to, receipt, is_committed } in bank.transfers.take() {
            let exists = wire.values(N1, std::slice::from_ref(&receipt), None).await.0[0].is_some();
            assert!(is_committed.is_none_or(|it| it == exists), "{receipt:?} exists: {exists}");
            is_committed.inspect(|it| told[usize::from(*it)] += 1);
            expected[usize::from(from)] -= i64::from(exists);
            expected[usize::from(to)] += i64::from(exists);
        }
        let rows = wire.values(N1, &Vec::from_iter((0..ACCOUNTS).map(key)), None).await.0;
        let found = Vec::from_iter(rows.into_iter().map(|row| row.map_or(0, |it| balance(&it.0))));
        assert_eq!(found, expected);
        assert!(told.iter().all(|count| *count > 0), "{told:?} transfers failed and succeeded");
    });
}
