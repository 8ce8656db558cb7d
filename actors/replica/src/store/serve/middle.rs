//! Finds the middle of a Region, for a split that a user requests without naming a key.
use super::{Outcome, busy, check_version};
use crate::store::{StoreHandle, chores};
use troupe_runtime::cell::ReplyTo;
use troupe_types::error::{BusyReason, NotReadyReason};
use troupe_types::request::{RegionReply, RegionResult, RegionTarget};
use troupe_types::{Moment, RegionError};

impl StoreHandle {
    pub(super) async fn middle_key(&self, target: RegionTarget, deadline: Moment) -> RegionResult {
        let (region, handle) = (target.region, self.peer(target)?);
        self.read_index(&handle, deadline).await?;
        let restarting = RegionError::NotReady { region, why: NotReadyReason::Restarting };
        let delegate = handle.view.delegate().ok_or(restarting)?;
        check_version(&delegate.region, target)?;
        // A survey delays scans as much as a checksum does, so they share a limit.
        let turn = self.checksums.clone().try_acquire_owned();
        let turn = turn.map_err(|_| busy(BusyReason::ReadPool))?;
        let (engine, (reply, answer)) = (self.engine.clone(), ReplyTo::channel());
        self.read_pool.run(Box::new(move || {
            let survey = chores::or_fatal(engine.survey(&delegate.region.range));
            drop(turn);
            reply.send(Ok(RegionReply::MiddleKey(survey.split_keys(2, |size| size.bytes).pop())));
        }));
        self.await_reply(answer, deadline, Outcome::NoEffect, region).await
    }
}
