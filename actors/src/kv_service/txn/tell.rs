//! Sends transaction commands to one or many Regions, and spawns work that outlives its caller.
use crate::kv_service::api::Inner;
use crate::kv_service::ask::RequestOutcome;
use crate::kv_service::core::Causes;
use crate::kv_service::reads::MAX_CONCURRENT_COMMANDS;
use crate::kv_service::{CallOptions, ServiceError};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::future::Future;
use std::sync::Arc;
use troupe_types::request::{Consistency, RegionBody, RegionReply};
use troupe_types::txn::{TxnCommand, TxnReply, TxnResult};
use troupe_types::{Key, Timestamp};

/// The outcome of a command.
pub(super) enum CommandOutcome {
    /// The Region executed or rejected the command.
    Answer(TxnResult),
    /// The keys are no longer in a single Region. The command had no effect.
    Moved,
}

/// Builds the command for a subset of the keys.
pub(super) type Make<'a> = &'a (dyn Fn(Vec<Key>) -> TxnCommand + Send + Sync);

impl Inner {
    /// Sends `command` to the leader of the Region that contains `anchor`.
    pub(super) async fn tell(
        &self,
        anchor: &Key,
        command: TxnCommand,
        o: &CallOptions,
        causes: &mut Causes,
    ) -> Result<CommandOutcome, ServiceError> {
        let body = RegionBody::Txn(Box::new(command));
        match self.ask(anchor, &body, o, causes).await? {
            RequestOutcome::Reply(RegionReply::Txn(answer), _) => {
                Ok(CommandOutcome::Answer(*answer))
            }
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => Ok(CommandOutcome::Moved),
        }
    }

    /// Sends a single-key `command` to the Region that contains `key`.
    pub(super) async fn send_to_key(
        &self,
        key: &Key,
        command: TxnCommand,
        o: &CallOptions,
        causes: &mut Causes,
    ) -> Result<TxnResult, ServiceError> {
        loop {
            match self.tell(key, command.clone(), o, causes).await? {
                CommandOutcome::Answer(answer) => return Ok(answer),
                // A single key cannot span Regions, so only its route has changed. Retry.
                CommandOutcome::Moved => {}
            }
        }
    }

    /// Groups `keys` by Region, concurrently sends the command that `make` builds for each group,
    /// and passes the replies to `take`.
    pub(super) async fn send_to_regions(
        &self,
        keys: &[Key],
        make: Make<'_>,
        o: &CallOptions,
        mut take: impl FnMut(&[Key], TxnResult) -> Result<(), ServiceError>,
    ) -> Result<(), ServiceError> {
        let mut causes = Causes::default();
        let mut groups = self.group_keys(keys, (0..keys.len()).collect(), o, &mut causes).await?;
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < MAX_CONCURRENT_COMMANDS
                && let Some(group) = groups.pop_front()
            {
                running.push(self.send_to_group(keys, group, make, o));
            }
            let Some((group, told)) = running.next().await else { return Ok(()) };
            match told? {
                CommandOutcome::Answer(answer) => {
                    let part: Vec<Key> = group.iter().map(|i| keys[*i].clone()).collect();
                    take(&part, answer)?;
                }
                CommandOutcome::Moved => {
                    groups.extend(self.group_keys(keys, group, o, &mut causes).await?)
                }
            }
        }
    }

    async fn send_to_group(
        &self,
        keys: &[Key],
        group: Vec<usize>,
        make: Make<'_>,
        o: &CallOptions,
    ) -> (Vec<usize>, Result<CommandOutcome, ServiceError>) {
        let part: Vec<Key> = group.iter().map(|i| keys[*i].clone()).collect();
        let anchor = part[0].clone();
        let told = self.tell(&anchor, make(part), o, &mut Causes::default()).await;
        (group, told)
    }

    /// Runs `work` in a task that may outlive the caller. The task stops if the node's power is cut.
    pub(super) fn spawn(self: &Arc<Self>, work: impl Future<Output = ()> + 'static) {
        let until_cut = self.parts.env.power.until_cut();
        self.parts.env.spawner.spawn_local(Box::pin(async move {
            tokio::select! {
                biased;
                () = until_cut => {}
                () = work => {}
            }
        }));
    }
}

/// Returns a copy of `o` that reads from leaders, which alone know the current state of locks.
pub(super) fn at_leaders(o: &CallOptions) -> CallOptions {
    CallOptions { consistency: Consistency::Leader, ..o.clone() }
}

/// Checks that `reply` is `Done`.
pub(super) fn expect_done(reply: TxnReply) -> Result<(), ServiceError> {
    match reply {
        TxnReply::Done => Ok(()),
        other @ (TxnReply::Prewritten { .. }
        | TxnReply::Blocked(_)
        | TxnReply::Locked(_)
        | TxnReply::Alive { .. }
        | TxnReply::Status(_)
        | TxnReply::Secondaries { .. }) => Err(ServiceError::unexpected(&other)),
    }
}

/// Returns a builder of commands that commit keys, or roll them back if `commit_ts` is 0.
pub(super) fn resolve_keys(
    start_ts: Timestamp,
    commit_ts: Timestamp,
) -> impl Fn(Vec<Key>) -> TxnCommand + Send + Sync {
    move |keys| TxnCommand::ResolveKeys { keys, start_ts, commit_ts }
}
