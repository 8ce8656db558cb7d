//! The queue of the installer thread.
//!
//! Installing or removing a small replica takes little besides its flushes, and each flush adds files
//! to compact. So neighbours in the queue are done together, and share theirs.
use super::actor::{Install, Removal};
use super::install::install_all;
use super::removal::remove_all;
use super::shards::Common;
use super::{Apply, ApplyMessage};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use troupe_runtime::cell::Mailbox;
use troupe_runtime::env::essential;
use troupe_storage::{StorageError, failure};

const MAX_JOBS: usize = 64;
/// No snapshot ends before the others of its batch, so a larger one goes alone.
const MAX_BYTES: u64 = 16 << 20;

pub(super) enum Chore {
    Install(Install),
    Remove(Removal),
}

/// Each chore, and the shard that waits for it.
pub(super) type Queue = Mutex<VecDeque<(Chore, Mailbox<Apply>)>>;

impl Common {
    /// Runs `chore` after all earlier ones, and tells `shard` when it has ended.
    pub(super) fn queue_chore(self: &Arc<Self>, chore: Chore, shard: Mailbox<Apply>) {
        self.chores.lock().push_back((chore, shard));
        let common = self.clone();
        self.installer.run(essential("the installation or removal of a replica", move || {
            common.run_next_chores();
        }));
    }

    /// Finds nothing to do if an earlier batch has taken the chore that it was started for.
    fn run_next_chores(&self) {
        let (mut installs, mut removals, mut shards) = (Vec::new(), Vec::new(), Vec::new());
        let (mut queue, mut bytes) = (self.chores.lock(), 0);
        while let Some((chore, shard)) = queue.pop_front_if(|(chore, _)| match chore {
            _ if shards.len() == MAX_JOBS => false,
            Chore::Install(job) => {
                bytes += job.installation.manifest.files.iter().map(|it| it.bytes).sum::<u64>();
                shards.is_empty() || removals.is_empty() && bytes <= MAX_BYTES
            }
            Chore::Remove(_) => installs.is_empty(),
        }) {
            shards.push(shard);
            match chore {
                Chore::Install(job) => installs.push(job),
                Chore::Remove(job) => removals.push(job),
            }
        }
        drop(queue);
        let messages = self.install(installs).into_iter().chain(self.remove(removals));
        for (shard, message) in shards.iter().zip(messages) {
            assert!(shard.tell(message).is_ok(), "Apply outlives its threads' work");
        }
    }

    fn install(&self, jobs: Vec<Install>) -> Vec<ApplyMessage> {
        let tasks: Vec<_> = jobs.iter().map(|it| (&*it.installation, it.is_checked)).collect();
        let results = install_all(&*self.engine, &self.executor, &tasks);
        let ended = |(job, result)| ApplyMessage::InstallEnded { job, result };
        jobs.into_iter().zip(results).map(ended).collect()
    }

    fn remove(&self, jobs: Vec<Removal>) -> Vec<ApplyMessage> {
        let replicas: Vec<_> = jobs.iter().map(|it| (it.region, it.peer)).collect();
        let is_done = match remove_all(&*self.engine, &self.executor, &replicas) {
            Ok(()) => true,
            Err(StorageError::DiskFull) => false,
            Err(error) => failure::fatal(&error),
        };
        jobs.into_iter().map(|job| ApplyMessage::RemovalEnded { job, is_done }).collect()
    }
}
