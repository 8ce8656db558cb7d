//! etcd's leases. They run on the oracle's clock, and the first request or watch that finds one
//! expired revokes it.
use super::Draft;
use crate::proto::etcdserverpb::*;
use crate::proto::troupe::meta::Lease;
use std::collections::BTreeSet;
use tonic::Status;

const MAX_LEASES: usize = 4096;
/// In seconds, as in etcd.
const MIN_TTL: i64 = 2;
const MAX_TTL: i64 = 9_000_000_000;

impl Draft<'_> {
    fn now_ms(&self) -> i64 {
        self.now.physical_ms().cast_signed()
    }

    pub(super) fn lease(&self, id: i64) -> Result<Lease, Status> {
        self.state
            .leases
            .get(&id)
            .copied()
            .ok_or_else(|| Status::not_found("etcdserver: requested lease not found"))
    }

    fn extend(&mut self, id: i64, ttl: i64) {
        self.change.leases.push(Lease { id, ttl, expires_at_ms: self.now_ms() + ttl * 1000 });
    }

    fn end(&mut self, ids: &BTreeSet<i64>) {
        let state = self.state;
        state
            .keys
            .all()
            .filter(|it| ids.contains(&it.lease))
            .for_each(|record| self.remove(record));
        ids.iter().for_each(|id| self.extend(*id, 0));
    }

    /// Ends the leases that have expired, and returns whether there were any.
    pub(super) fn expire(&mut self) -> bool {
        let ids = BTreeSet::from_iter(
            self.state
                .leases
                .values()
                .filter(|it| it.expires_at_ms <= self.now_ms())
                .map(|it| it.id),
        );
        if !ids.is_empty() {
            self.end(&ids);
        }
        !ids.is_empty()
    }

    pub(super) fn grant(
        &mut self,
        request: &LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Status> {
        // The changes of a batch share their timestamp.
        let unique = (self.now.get() + self.change.number).cast_signed();
        let (id, ttl) =
            (if request.id == 0 { unique } else { request.id }, request.ttl.max(MIN_TTL));
        if ttl > MAX_TTL {
            return Err(Status::out_of_range("etcdserver: too large lease TTL"));
        } else if self.lease(id).is_ok() {
            return Err(Status::failed_precondition("etcdserver: lease already exists"));
        } else if self.state.leases.len() >= MAX_LEASES {
            return Err(Status::resource_exhausted(format!(
                "there are already {MAX_LEASES} leases"
            )));
        }
        self.extend(id, ttl);
        Ok(LeaseGrantResponse { header: self.header(), id, ttl })
    }

    pub(super) fn revoke(
        &mut self,
        request: &LeaseRevokeRequest,
    ) -> Result<LeaseRevokeResponse, Status> {
        self.end(&[self.lease(request.id)?.id].into());
        Ok(LeaseRevokeResponse { header: self.header() })
    }

    pub(super) fn renew(
        &mut self,
        &LeaseKeepAliveRequest { id }: &LeaseKeepAliveRequest,
    ) -> LeaseKeepAliveResponse {
        let ttl = self.lease(id).map_or(0, |it| it.ttl);
        if ttl > 0 {
            self.extend(id, ttl);
        }
        LeaseKeepAliveResponse { header: self.header(), id, ttl }
    }

    pub(super) fn time_to_live(
        &self,
        &LeaseTimeToLiveRequest { id, keys }: &LeaseTimeToLiveRequest,
    ) -> LeaseTimeToLiveResponse {
        let (ttl, granted_ttl) = self
            .lease(id)
            .map_or((-1, 0), |it| ((it.expires_at_ms - self.now_ms()) / 1000, it.ttl));
        let keys = self
            .state
            .keys
            .all()
            .filter(|it| keys && id != 0 && it.lease == id)
            .map(|it| it.key.clone())
            .collect();
        LeaseTimeToLiveResponse { header: self.header(), id, ttl, granted_ttl, keys }
    }

    pub(super) fn leases(&self) -> LeaseLeasesResponse {
        LeaseLeasesResponse {
            header: self.header(),
            leases: self.state.leases.keys().map(|&id| LeaseStatus { id }).collect(),
        }
    }
}
