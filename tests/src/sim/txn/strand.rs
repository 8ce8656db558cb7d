//! Cuts a coordinator off in the middle of a commit, for so long that the others may resolve the
//! transaction, overwrite its keys and collect its records.
use super::{CallOutcome, TxnClients, fate_of};
use crate::sim::net::CallVerdict;
use crate::workload::txn::Fate;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use troupe_actors::client::kv_service::{CallOptions, KvService};
use troupe_types::NodeId;
use troupe_types::request::{Consistency, RegionBody};
use troupe_types::txn::session::{OneShot, OneShotOutcome, TxnOp};
use troupe_types::txn::{Mutation, MutationOp, TxnCommand};

/// Longer than garbage collection needs, and shorter than the fault phase.
const OUTAGE: Duration = Duration::from_secs(25);
/// Leaves the coordinator time to find out what happened.
const TIMEOUT: Duration = Duration::from_secs(35);
/// An outage that began later than this could outlast the fault phase.
const LATEST_START: Duration = Duration::from_secs(4);

impl TxnClients {
    /// Returns whether to try to strand the next commit.
    pub(super) fn should_strand(&self) -> bool {
        is_early(self.strand_since.get())
    }

    /// Sends `request` through `node`. If that node sends a prewrite to another, it loses the reply
    /// and is cut off. That happens at most once per run.
    pub(super) async fn send_stranded(
        &self,
        node: NodeId,
        request: OneShot,
    ) -> (Fate, Option<OneShotOutcome>) {
        let since = self.strand_since.take();
        let (world, prewritten) = (self.world.clone(), self.lose_prewrite_reply(&request));
        let outage = actix_rt::spawn(async move {
            // A request that was held up may prewrite too late.
            if prewritten.await.is_ok() && is_early(since) {
                world.log.note(node, format_args!("fault: cut off for {OUTAGE:?} during a commit"));
                world.isolate_for(node, OUTAGE).await;
            }
        });
        let call = |service: KvService, options: CallOptions| async move {
            service.txn_once(request, &options).await
        };
        let outcome = self.call(node, (TIMEOUT, TIMEOUT), Consistency::Leader, call).await;
        self.world.net.judge_calls(|_| CallVerdict::Deliver);
        let _ = outage.await;
        // After an outage, it is too late for another.
        self.strand_since.set(since);
        match outcome {
            CallOutcome::Answer(outcome) => (Fate::Committed, Some(outcome)),
            CallOutcome::Refused(error) => (fate_of(&error), None),
            CallOutcome::Lost => (Fate::Unknown, None),
        }
    }

    /// Drops the reply to the first prewrite of `request`, which its unique values identify.
    fn lose_prewrite_reply(&self, request: &OneShot) -> oneshot::Receiver<()> {
        let ops = request.then.clone();
        let is_ours = move |written: &Mutation| {
            let MutationOp::Put { value: sent, .. } = &written.op else { return false };
            ops.iter().any(|op| matches!(op, TxnOp::Put { value, .. } if value == sent))
        };
        let (sender, receiver) = oneshot::channel();
        let mut sender = Some(sender);
        self.world.net.judge_calls(move |call| {
            if let RegionBody::Txn(command) = &call.body
                && let TxnCommand::Prewrite(prewrite) = &**command
                && prewrite.mutations.iter().any(&is_ours)
                && let Some(sender) = sender.take()
            {
                let _ = sender.send(());
                return CallVerdict::LoseAnswer;
            }
            CallVerdict::Deliver
        });
        receiver
    }
}

fn is_early(since: Option<Instant>) -> bool {
    since.is_some_and(|since| since.elapsed() < LATEST_START)
}
