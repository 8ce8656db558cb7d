//! Breaks a startup cycle: Stores need a PD client, which calls this node's PD, which needs the
//! Stores.
use futures::future::BoxFuture;
use std::sync::OnceLock;
use troupe_actors::node::LocalPd;
use troupe_pd_actor::PdHandle;
use troupe_types::pd::{PdError, PdRequest, PdResult};
use troupe_types::{Moment, Timestamp};

/// This node's PD. Until it starts, calls fail with `NotLeader`.
#[derive(Default)]
pub(crate) struct LatePd(OnceLock<PdHandle>);

impl LatePd {
    pub(super) fn fill(&self, pd: PdHandle) {
        // A node starts only once, so the cell is always empty here.
        let _ = self.0.set(pd);
    }
}

impl LocalPd for LatePd {
    fn call(&self, request: PdRequest, deadline: Moment) -> BoxFuture<'static, PdResult> {
        match self.0.get() {
            Some(pd) => pd.call(request, deadline),
            None => Box::pin(async { Err(PdError::NotLeader { leader: None }) }),
        }
    }

    fn take_timestamp(&self) -> Option<Timestamp> {
        self.0.get()?.take_timestamp()
    }
}
