//! Sends the second phases of concurrent transactions as one command for each Region.
//!
//! Prewrites that share a Raft entry are answered together, so their commits become due together. No
//! commit waits for more than the tasks that are ready to run, because a lock that stays is met more often.
//! Whatever a joint command leaves undone, each transaction [cleans up](super::cleanup) by itself.
use super::Coordinator;
use super::cleanup::{ATTEMPT_TIMEOUT, Cleanup};
use crate::CallOptions;
use crate::routing::{Causes, CommandOutcome};
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use troupe_types::txn::command::KeyCommit;
use troupe_types::txn::{ClientHints, TxnCommand};
use troupe_types::version::Feature;
use troupe_types::{Key, Timestamp};

/// A leader runs a command of this size on its scheduler's thread, and lets it share a Raft entry.
const MAX_KEYS: usize = 16;

type Batch = Mutex<Vec<KeyCommit>>;

/// The batch that commits may still join. Its task owns it, so none is joined whose task has been dropped.
#[derive(Default)]
pub(super) struct OpenBatch(Mutex<Weak<Batch>>);

impl OpenBatch {
    /// Adds `commits` to the open batch. Returns the batch if it is new.
    fn join(&self, commits: impl Iterator<Item = KeyCommit>) -> Option<Arc<Batch>> {
        let mut open = self.0.lock();
        if let Some(batch) = open.upgrade() {
            batch.lock().extend(commits);
            return None;
        }
        let batch = Arc::new(Mutex::new(commits.collect()));
        *open = Arc::downgrade(&batch);
        Some(batch)
    }

    fn close(&self, batch: &Batch) -> Vec<KeyCommit> {
        *self.0.lock() = Weak::new();
        std::mem::take(&mut batch.lock())
    }
}

impl Coordinator {
    /// Commits the locks on `keys` in the background. Returns `false` if they cannot share a command.
    pub(super) fn try_commit_jointly(
        self: &Arc<Self>,
        keys: &[Key],
        start_ts: Timestamp,
        commit_ts: Timestamp,
    ) -> bool {
        if keys.len() > MAX_KEYS / 2 || !self.client.directory.allows(Feature::JointCommits) {
            return false;
        }
        let commits = keys.iter().map(|key| KeyCommit { key: key.clone(), start_ts, commit_ts });
        if let Some(batch) = self.open_batch.join(commits) {
            let this = self.clone();
            self.client.spawn(async move {
                let commits = this.open_batch.close(&batch);
                this.commit_batch(commits).await;
            });
        }
        true
    }

    async fn commit_batch(self: &Arc<Self>, mut commits: Vec<KeyCommit>) {
        commits.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        // Without waiting for routes, so that one unavailable Region holds up no other.
        let (mut commands, mut alone) = (Vec::<(_, Vec<KeyCommit>)>::new(), Vec::new());
        for commit in commits {
            let route = self.client.cache.read().lookup(&commit.key);
            match (route.map(|it| it.region.id), commands.last_mut()) {
                (None, _) => alone.push(commit),
                (Some(region), Some((last, keys)))
                    if *last == region && has_room(keys, &commit) =>
                {
                    keys.push(commit);
                }
                (Some(region), _) => commands.push((region, vec![commit])),
            }
        }
        self.commit_separately(alone);
        let options = self.client.with_timeout(ATTEMPT_TIMEOUT, &self.client.background_options());
        join_all(commands.into_iter().map(|(_, keys)| self.commit_keys(keys, &options))).await;
    }

    async fn commit_keys(self: &Arc<Self>, commits: Vec<KeyCommit>, options: &CallOptions) {
        let hints = ClientHints { is_background: true, ..ClientHints::default() };
        let (command, causes) = (TxnCommand::CommitKeys(commits.clone()), &mut Causes::default());
        let sent = self.client.send_hinted(&commits[0].key, command, &hints, options, causes).await;
        if !matches!(sent, Ok(CommandOutcome::Answer(Ok(_)))) {
            self.commit_separately(commits);
        }
    }

    fn commit_separately(self: &Arc<Self>, commits: Vec<KeyCommit>) {
        let mut by_txn = BTreeMap::<_, Vec<Key>>::new();
        for KeyCommit { key, start_ts, commit_ts } in commits {
            by_txn.entry((start_ts, commit_ts)).or_default().push(key);
        }
        for ((start_ts, commit_ts), keys) in by_txn {
            self.clean_up_alone(Cleanup::Commit { keys, start_ts, commit_ts });
        }
    }
}

/// A command names no key twice.
fn has_room(keys: &[KeyCommit], next: &KeyCommit) -> bool {
    keys.len() < MAX_KEYS && keys.last().is_some_and(|last| last.key < next.key)
}
