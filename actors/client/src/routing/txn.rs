//! Sends transaction commands to one or many Regions.
use super::RegionClient;
use super::core::causes::Causes;
use super::core::rounds::MAX_CONCURRENT_COMMANDS;
use super::send::RequestOutcome;
use crate::{CallOptions, ServiceError};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use troupe_types::Key;
use troupe_types::request::{RegionBody, RegionReply};
use troupe_types::txn::{ClientHints, TxnCommand, TxnResult};

/// The outcome of a command.
pub(crate) enum CommandOutcome {
    /// The Region executed or rejected the command.
    Answer(TxnResult),
    /// The keys are no longer in a single Region. The command had no effect, unless
    /// [`Causes::may_have_arrived`].
    Moved,
}

/// Builds the command for a subset of the keys.
pub(crate) type BuildCommand<'a> = &'a (dyn Fn(Vec<Key>) -> TxnCommand + Send + Sync);

impl RegionClient {
    /// Sends `command` to the leader of the Region that contains `anchor`.
    pub(crate) async fn send_command(
        &self,
        anchor: &Key,
        command: TxnCommand,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<CommandOutcome, ServiceError> {
        self.send_hinted(anchor, command, &ClientHints::default(), options, causes).await
    }

    /// Like [`Self::send_command`], with `hints` for the leader.
    pub(crate) async fn send_hinted(
        &self,
        anchor: &Key,
        command: TxnCommand,
        hints: &ClientHints,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<CommandOutcome, ServiceError> {
        let body = if hints.concern_store() {
            RegionBody::HintedTxn(Box::new(command), hints.clone())
        } else {
            RegionBody::Txn(Box::new(command))
        };
        match self.send_to_leader(anchor, &body, options, causes).await? {
            RequestOutcome::Reply(RegionReply::Txn(result), _) => {
                Ok(CommandOutcome::Answer(*result))
            }
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => Ok(CommandOutcome::Moved),
        }
    }

    /// Sends a single-key `command` to the Region that contains `key`.
    pub(crate) async fn send_to_key(
        &self,
        key: &Key,
        command: TxnCommand,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<TxnResult, ServiceError> {
        loop {
            match self.send_command(key, command.clone(), options, causes).await? {
                CommandOutcome::Answer(result) => return Ok(result),
                // A single key cannot span Regions, so only its route has changed. Retry.
                CommandOutcome::Moved => {}
            }
        }
    }

    /// Groups `keys` by Region, concurrently sends the command that `build` builds for each group,
    /// and passes the replies to `on_reply`.
    pub(crate) async fn send_to_regions(
        &self,
        keys: &[Key],
        build: BuildCommand<'_>,
        options: &CallOptions,
        on_reply: impl FnMut(&[Key], TxnResult) -> Result<(), ServiceError>,
    ) -> Result<(), ServiceError> {
        self.send_hinted_to_regions(keys, build, &ClientHints::default(), options, on_reply).await
    }

    /// Like [`Self::send_to_regions`], with `hints` for the leaders.
    pub(crate) async fn send_hinted_to_regions(
        &self,
        keys: &[Key],
        build: BuildCommand<'_>,
        hints: &ClientHints,
        options: &CallOptions,
        mut on_reply: impl FnMut(&[Key], TxnResult) -> Result<(), ServiceError>,
    ) -> Result<(), ServiceError> {
        let mut causes = Causes::default();
        let mut groups =
            self.group_keys(keys, (0..keys.len()).collect(), options, &mut causes).await?;
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < MAX_CONCURRENT_COMMANDS
                && let Some(group) = groups.pop_front()
            {
                running.push(self.send_to_group(keys, group, build, hints, options));
            }
            let Some((group, result)) = running.next().await else { return Ok(()) };
            match result? {
                CommandOutcome::Answer(result) => {
                    let part: Vec<Key> = group.iter().map(|i| keys[*i].clone()).collect();
                    on_reply(&part, result)?;
                }
                CommandOutcome::Moved => {
                    groups.extend(self.group_keys(keys, group, options, &mut causes).await?)
                }
            }
        }
    }

    async fn send_to_group(
        &self,
        keys: &[Key],
        group: Vec<usize>,
        build: BuildCommand<'_>,
        hints: &ClientHints,
        options: &CallOptions,
    ) -> (Vec<usize>, Result<CommandOutcome, ServiceError>) {
        let part: Vec<Key> = group.iter().map(|i| keys[*i].clone()).collect();
        let (anchor, causes) = (part[0].clone(), &mut Causes::default());
        let result = self.send_hinted(&anchor, build(part), hints, options, causes).await;
        (group, result)
    }
}
