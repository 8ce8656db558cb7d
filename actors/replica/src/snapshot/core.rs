//! The pure core of the snapshot actor: decides which snapshots to generate, when to retry a
//! transfer and which directories to remove.
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_types::{Moment, StoreId};

pub use troupe_transport::folder::RECEIVED;

/// Limits and timeouts for a Store's snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotOptions {
    /// Maximum concurrent generations. An urgent request may exceed this and `sending` by one.
    pub generating: usize,
    /// No snapshot is generated for a Store while this many are in flight to it. At least 1.
    pub sending: usize,
    /// A generated snapshot is removed after going unsent, or failing to send, for this long.
    pub keep_generated: Duration,
    /// A received snapshot is removed after this long without growing, unless a replica needs it.
    pub keep_received: Duration,
    /// Interval between cleanup scans.
    pub cleanup_interval: Duration,
}

impl Default for SnapshotOptions {
    fn default() -> Self {
        Self {
            generating: 2,
            sending: 4,
            keep_generated: Duration::from_secs(600),
            keep_received: Duration::from_secs(3600),
            cleanup_interval: Duration::from_secs(60),
        }
    }
}

/// Initial backoff before a snapshot is re-sent; doubles with each attempt.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// How long a donor retries. It outlasts a busy receiver, and then the leader may have a better link.
const DONOR_PATIENCE: Duration = Duration::from_secs(5);

/// Identifies a request.
pub type Ticket = u64;

/// The Stores that need a snapshot. It is sent to one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Receivers {
    pub stores: Vec<StoreId>,
    /// Size in bytes of the largest snapshot that any receiver has space for.
    pub room: u64,
    /// The Region cannot commit until one of the receivers has caught up.
    pub is_urgent: bool,
}

/// An input to the core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A peer requests a snapshot.
    Generate { ticket: Ticket, to: Receivers },
    /// Worker → snapshot actor: generation succeeded or failed, freeing a slot.
    Generated(Ticket),
    /// A peer requests that the snapshot in `folder` be sent.
    Send {
        ticket: Ticket,
        to: StoreId,
        /// The directory's name, without its path.
        folder: String,
        is_donation: bool,
    },
    /// A send attempt has finished.
    Sent {
        ticket: Ticket,
        /// Whether the whole snapshot arrived.
        arrived: bool,
    },
    /// Worker → snapshot actor: the cleanup scan has finished; schedule the next one.
    Listed {
        /// Name and size in bytes of every snapshot directory.
        folders: Vec<(String, u64)>,
        /// Directories that a replica still needs.
        needed: BTreeSet<String>,
    },
}

/// An action for the actor to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Generate the snapshot.
    Generate(Ticket),
    /// Reject the request to generate a snapshot.
    Refuse(Ticket),
    /// Send the snapshot after the given delay.
    Send(Ticket, Duration),
    /// Report to the requester whether the snapshot arrived.
    Report(Ticket, bool),
    /// Remove the named directory.
    Remove(String),
}

/// A snapshot that is being sent.
#[derive(Debug)]
struct Transfer {
    to: StoreId,
    folder: String,
    /// Time of the first failure.
    failed: Option<Moment>,
    /// How long it is retried after that.
    patience: Duration,
    /// Backoff before the next attempt.
    backoff: Duration,
}

/// Tracks snapshot generations, transfers and the age of snapshot directories.
#[derive(Debug)]
pub struct SnapshotCore {
    options: SnapshotOptions,
    generating: BTreeSet<Ticket>,
    transfers: BTreeMap<Ticket, Transfer>,
    /// Each directory's size and when it last changed. Age alone is no guide: transfers can take hours.
    seen: BTreeMap<String, (u64, Moment)>,
}

/// Directory name prefix for generated snapshots.
pub const GENERATED: &str = "gen-";

impl SnapshotCore {
    /// Creates an idle core.
    #[must_use]
    pub fn new(options: SnapshotOptions) -> Self {
        Self {
            options,
            generating: BTreeSet::new(),
            transfers: BTreeMap::new(),
            seen: BTreeMap::new(),
        }
    }

    /// Processes `input` at `now` and appends the resulting actions to `out`.
    pub fn step(&mut self, now: Moment, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Generate { ticket, to } => out.push(self.on_generate(ticket, &to)),
            Input::Generated(ticket) => {
                self.generating.remove(&ticket);
            }
            Input::Send { ticket, to, folder, is_donation } => {
                let patience =
                    if is_donation { DONOR_PATIENCE } else { self.options.keep_generated };
                let transfer =
                    Transfer { to, folder, failed: None, patience, backoff: INITIAL_BACKOFF };
                self.transfers.insert(ticket, transfer);
                out.push(Output::Send(ticket, Duration::ZERO));
            }
            Input::Sent { ticket, arrived } => self.on_sent(now, ticket, arrived, out),
            Input::Listed { folders, needed } => self.on_listed(now, folders, &needed, out),
        }
    }

    /// Rejects the request if no receiver is keeping up, or unsent snapshots would fill the disk.
    /// Requests are not queued: the Region retries, perhaps for another Store. An urgent request
    /// may exceed both limits by one, so that it is not starved.
    fn on_generate(&mut self, ticket: Ticket, to: &Receivers) -> Output {
        let more = usize::from(to.is_urgent);
        let sent_to = |store| self.transfers.values().filter(|one| one.to == store).count();
        let is_taken = to.stores.iter().any(|store| sent_to(*store) < self.options.sending + more);
        if !is_taken || self.generating.len() >= self.options.generating + more {
            return Output::Refuse(ticket);
        }
        self.generating.insert(ticket);
        Output::Generate(ticket)
    }

    /// Retries a failed transfer, which is much cheaper than generating a new snapshot.
    fn on_sent(&mut self, now: Moment, ticket: Ticket, arrived: bool, out: &mut Vec<Output>) {
        let Some(transfer) = self.transfers.get_mut(&ticket) else { return };
        let failed = *transfer.failed.get_or_insert(now);
        if !arrived && now.since(failed) < transfer.patience {
            out.push(Output::Send(ticket, transfer.backoff));
            transfer.backoff = (transfer.backoff * 2).min(MAX_BACKOFF);
            return;
        }
        out.push(Output::Report(ticket, arrived));
        let Some(Transfer { folder, .. }) = self.transfers.remove(&ticket) else { return };
        // Remove only locally generated snapshots, whatever directory the request names.
        if folder.starts_with(GENERATED) && !self.is_used(&folder) {
            self.seen.remove(&folder);
            out.push(Output::Remove(folder));
        }
    }

    fn is_used(&self, folder: &str) -> bool {
        self.transfers.values().any(|transfer| transfer.folder == folder)
    }

    fn retention(&self, folder: &str) -> Option<Duration> {
        let SnapshotOptions { keep_generated, keep_received, .. } = self.options;
        let kinds = [(GENERATED, keep_generated), (RECEIVED, keep_received)];
        kinds.into_iter().find(|(prefix, _)| folder.starts_with(prefix)).map(|(_, keep)| keep)
    }

    /// Returns whether a directory has been unchanged for long enough to be removed.
    #[must_use]
    pub fn has_old_folder(&self, now: Moment) -> bool {
        self.seen.iter().any(|(name, (_, since))| self.retention(name) <= Some(now.since(*since)))
    }

    fn on_listed(
        &mut self,
        now: Moment,
        folders: Vec<(String, u64)>,
        needed: &BTreeSet<String>,
        out: &mut Vec<Output>,
    ) {
        let before = std::mem::take(&mut self.seen);
        for (name, bytes) in folders {
            let Some(keep) = self.retention(&name) else { continue };
            let same = before.get(&name).filter(|(earlier, _)| *earlier == bytes);
            let since = same.map_or(now, |(_, since)| *since);
            let is_old = now.since(since) >= keep;
            if is_old && !needed.contains(&name) && !self.is_used(&name) {
                out.push(Output::Remove(name));
            } else {
                self.seen.insert(name, (bytes, since));
            }
        }
    }
}
