//! Cuts a coordinator off in the middle of a commit, for so long that the others may resolve the
//! transaction, overwrite its keys and collect its records.
use super::draw::Draw;
use super::{CallOutcome, TxnClients, fate_of};
use crate::sim::net::millis;
use crate::workload::txn::Fate;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use troupe_actors::client::kv_service::{CallOptions, KvService};
use troupe_types::NodeId;
use troupe_types::request::Consistency;
use troupe_types::txn::session::{OneShot, OneShotOutcome};

/// Longer than garbage collection needs, and shorter than the fault phase.
const OUTAGE: Duration = Duration::from_secs(18);
/// Leaves the coordinator time to find out what happened.
const TIMEOUT: Duration = Duration::from_secs(28);
/// An outage that began later than this could outlast the fault phase.
const LATEST_START: Duration = Duration::from_secs(10);

impl TxnClients {
    /// Returns whether to strand the next commit. That happens at most once per run.
    pub(super) fn should_strand(&self) -> bool {
        self.strand_since.take().is_some_and(|since| since.elapsed() < LATEST_START)
    }

    /// Sends `request` through `node`, and cuts that node off a few milliseconds later.
    pub(super) async fn send_stranded(
        &self,
        node: NodeId,
        draw: &mut Draw,
        request: OneShot,
    ) -> (Fate, Option<OneShotOutcome>) {
        let (world, delay) = (self.world.clone(), draw.ms(0, 16));
        actix_rt::spawn(async move {
            sleep(delay).await;
            world.log.note(node, format_args!("fault: cut off for {OUTAGE:?} during a commit"));
            let end = Instant::now() + OUTAGE;
            while Instant::now() < end {
                // Other faults may heal the network.
                world.set_isolated(node, true);
                sleep(millis(10)).await;
            }
            world.set_isolated(node, false);
        });
        let call = |service: KvService, options: CallOptions| async move {
            service.txn_once(request, &options).await
        };
        match self.call(node, (TIMEOUT, TIMEOUT), Consistency::Leader, call).await {
            CallOutcome::Answer(outcome) => (Fate::Committed, Some(outcome)),
            CallOutcome::Refused(error) => (fate_of(&error), None),
            CallOutcome::Lost => (Fate::Unknown, None),
        }
    }
}
