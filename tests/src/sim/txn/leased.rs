//! The lease workload. No lease may expire early, and the keys of an abandoned lease must
//! eventually be deleted.
use super::draw::Draw;
use super::{CallOutcome, TxnClients, key};
use crate::sim::net::millis;
use bytes::Bytes;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{Code, Key, Timestamp};

/// Virtual time allowed for all leased keys to be deleted. Failed deletions are retried with
/// exponential backoff.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(120);

/// The margin that `docs/using/transactions.md` tells holders to keep, excluding clock drift.
const MARGIN: Duration = Duration::from_secs(2);

async fn time(service: &KvService, o: &CallOptions) -> Result<Timestamp, ServiceError> {
    match service.pd(PdRequest::Timestamps { count: 1 }, o.deadline).await? {
        PdReply::Timestamps { last, .. } => Ok(last),
        other => panic!("unexpected PD reply: {other:?}"),
    }
}

impl TxnClients {
    /// Attaches a key to a lease, renews the lease for a while, then abandons or revokes it.
    pub(super) async fn lease_step(&self, draw: &mut Draw) {
        let (ttl_ms, sent) = (draw.one_of(&[500, 2_000, 6_000]), Instant::now());
        let grant = |service: KvService, o: CallOptions| async move {
            service.grant_lease(ttl_ms, &o).await
        };
        let Some(lease) = self.through(self.node(draw), draw, grant).await.answer() else { return };
        let number = self.leased.replace(self.leased.get() + 1);
        let value = Bytes::from_static(b"x");
        let put = TxnOp::Put { key: key("leased", number), value, ttl_ms: None };
        let put = TxnOp::Leased { lease: lease.id, op: Box::new(put) };
        let request =
            OneShot { then: vec![put], settings: self.settings(draw), ..OneShot::default() };
        let (fate, _) = self.send(draw, &request).await;
        self.book.borrow_mut().count(fate);
        let mut alive_at = (lease.id, sent);
        for _ in 0..draw.below(6) {
            tokio::time::sleep(draw.ms(ttl_ms / 3, ttl_ms / 2)).await;
            if !self.keep_alive((lease.id, ttl_ms), &mut alive_at, draw).await {
                return;
            }
        }
        if draw.percent(20) {
            let revoke = |service: KvService, o: CallOptions| async move {
                service.revoke_lease(lease.id, &o).await
            };
            let _whether_it_was_done = self.through(self.node(draw), draw, revoke).await.answer();
        }
    }

    /// Renews a lease last known to be alive at `alive_at`, by the oracle and in true time.
    /// Returns whether it may still be alive.
    async fn keep_alive(
        &self,
        (id, ttl_ms): (Timestamp, u64),
        alive_at: &mut (Timestamp, Instant),
        draw: &mut Draw,
    ) -> bool {
        let keep = |service: KvService, o: CallOptions| async move {
            let before = time(&service, &o).await?;
            match service.keep_lease(id, &o).await {
                Ok(_) => Ok((true, before)),
                Err(error) if error.code == Code::LeaseNotFound => {
                    Ok((false, time(&service, &o).await?))
                }
                Err(error) => Err(error),
            }
        };
        let sent = Instant::now();
        let CallOutcome::Answer((is_alive, at)) = self.through(self.node(draw), draw, keep).await
        else {
            return true;
        };
        if is_alive {
            *alive_at = (at, sent);
        } else {
            let lived_ms = at.physical_ms() - alive_at.0.physical_ms();
            assert!(lived_ms >= ttl_ms, "lease {id} of {ttl_ms} ms expired after {lived_ms} ms");
            let (lived, safe) = (alive_at.1.elapsed(), millis(ttl_ms * 9 / 10));
            assert!(lived + MARGIN >= safe, "lease {id} of {ttl_ms} ms lasted only {lived:?}");
        }
        is_alive
    }

    /// Waits until all leased keys are deleted. The clients must have stopped renewing.
    pub(super) async fn until_leases_expire(&self) {
        let keys: Vec<Key> = (0..self.leased.get()).map(|number| key("leased", number)).collect();
        let is_over = || async {
            let keys = keys.clone();
            let read = |service: KvService, o: CallOptions| async move {
                service.txn_batch_get(keys, None, &o).await
            };
            let read = self.final_call(self.world.ids()[0], read).await;
            let is_over = read.is_some_and(|(rows, _)| rows.iter().all(Option::is_none));
            if !is_over {
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            is_over
        };
        self.world.until("leased keys to be deleted", EXPIRY_TIMEOUT, is_over).await;
    }
}
