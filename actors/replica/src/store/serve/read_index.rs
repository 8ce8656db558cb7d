//! The index that another replica must apply before it serves a linearizable read.
use super::{Outcome, StoreHandle};
use crate::region_peer::PeerMessage;
use crate::router::PeerHandle;
use troupe_types::request::RegionReply;
use troupe_types::{LogIndex, Moment, RegionError};

impl StoreHandle {
    /// Returns an index that this leader has applied, and that covers everything committed before the
    /// call. The lease takes the place of a round of heartbeats, which may cross an ocean.
    pub(super) async fn index_for_follower(
        &self,
        handle: &PeerHandle,
        deadline: Moment,
    ) -> Result<LogIndex, RegionError> {
        let lease_term = || self.router.lease_term(handle.region, self.env.now());
        let before = lease_term();
        if before.is_some() || planted!(FollowerIndexWithoutLease) {
            let query = |waiter| PeerMessage::CommitQuery { deadline, waiter };
            let index = match self.ask(handle, deadline, Outcome::NoEffect, query).await? {
                RegionReply::ReadIndex(applied) => applied,
                other => unreachable!("a reader gets an index, not {other:?}"),
            };
            // A deposed leader may have applied entries that its successor has not, and cannot read yet.
            if lease_term() == before {
                return Ok(index);
            }
        }
        self.read_index(handle, deadline).await
    }
}
