//! Writes the audit log: one JSON object per line, in `audit/` in the first data directory.
//!
//! Each kind of event has files of its own, so that a flood of refusals cannot push out the changes.
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;
use troupe_actors::client::access::Meter;
use troupe_actors::runtime::env::Clock;
use troupe_actors::runtime::observe::audit::{AuditEvent, AuditKind, AuditLog};
use troupe_actors::runtime::real_env::SystemClock;

/// A larger file is renamed to `NAME.old.log`, which replaces the one before.
const MAX_FILE_BYTES: u64 = 32 << 20;
/// How much of a file's end a query reads.
const TAIL_BYTES: u64 = 1 << 20;
/// Applies to every kind but administration. Ten seconds' worth may arrive at once.
const EVENTS_PER_SECOND: u64 = 20;
/// Larger than the bursts of all limited kinds together.
const MAX_WAITING: usize = 4096;

/// The audit log of one node.
pub(super) struct FileAuditLog {
    folder: PathBuf,
    queue: SyncSender<AuditEvent>,
    meters: [Meter; 4],
    /// By kind: the events dropped since the last one that was written.
    skipped: Arc<[AtomicU64; 4]>,
}

impl FileAuditLog {
    /// The disk may stall, so a thread of its own does the writing.
    pub(super) fn new(data: &Path) -> Self {
        let (folder, skipped) = (data.join("audit"), Arc::<[AtomicU64; 4]>::default());
        let (queue, events) = sync_channel(MAX_WAITING);
        let (place, counts) = (folder.clone(), skipped.clone());
        std::thread::spawn(move || keep_writing(&place, &events, &counts));
        let meters =
            std::array::from_fn(|_| Meter::new(EVENTS_PER_SECOND, Duration::from_secs(10)));
        Self { folder, queue, meters, skipped }
    }
}

impl AuditLog for FileAuditLog {
    fn record(&self, event: AuditEvent) -> bool {
        let kind = event.kind as usize;
        let is_allowed =
            event.kind == AuditKind::Admin || self.meters[kind].take(SystemClock.now());
        let is_queued = is_allowed && self.queue.try_send(event).is_ok();
        self.skipped[kind].fetch_add(u64::from(!is_queued), Ordering::Relaxed);
        is_queued
    }

    fn last(&self, kind: AuditKind, limit: usize) -> Vec<AuditEvent> {
        let tails = files(&self.folder, kind).map(|path| tail(&path).unwrap_or_default());
        let lines = tails.iter().flat_map(|tail| tail.rsplit(|byte| *byte == b'\n'));
        lines.filter_map(|line| serde_json::from_slice(line).ok()).take(limit).collect()
    }
}

/// Returns the current file and the previous one.
fn files(folder: &Path, kind: AuditKind) -> [PathBuf; 2] {
    ["log", "old.log"]
        .map(|ending| folder.join(format!("{}.{ending}", AuditKind::NAMES[kind as usize])))
}

fn tail(path: &Path) -> io::Result<Vec<u8>> {
    let (mut file, mut tail) = (File::open(path)?, Vec::new());
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
    file.take(2 * TAIL_BYTES).read_to_end(&mut tail)?;
    Ok(tail)
}

/// Writes all waiting events together, so that a burst of changes cannot outrun the disk.
fn keep_writing(folder: &Path, queue: &Receiver<AuditEvent>, skipped: &[AtomicU64; 4]) {
    let mut has_failed = false;
    while let Ok(first) = queue.recv() {
        let mut waiting: Vec<_> =
            [first].into_iter().chain(queue.try_iter().take(MAX_WAITING)).collect();
        waiting.sort_by_key(|event| event.kind as usize);
        for events in waiting.chunk_by_mut(|a, b| a.kind == b.kind) {
            let count = &skipped[events[0].kind as usize];
            events[0].skipped = count.swap(0, Ordering::Relaxed);
            let result = append(folder, events);
            if let Err(error) = &result {
                count.fetch_add(events[0].skipped + events.len() as u64, Ordering::Relaxed);
                if !has_failed {
                    tracing::error!(%error, "cannot write the audit log");
                }
            }
            has_failed = result.is_err();
        }
    }
}

/// `events` must all be of one kind.
fn append(folder: &Path, events: &[AuditEvent]) -> io::Result<()> {
    let kind = events[0].kind;
    let [current, old] = files(folder, kind);
    fs::create_dir_all(folder)?;
    if current.metadata().is_ok_and(|file| file.len() >= MAX_FILE_BYTES) {
        fs::rename(&current, old)?;
    }
    let mut file = File::options().create(true).read(true).append(true).open(current)?;
    // A crash or a full disk may have left half a line.
    let mut last = *b"\n";
    file.read_at(&mut last, file.metadata()?.len().saturating_sub(1))?;
    let mut text = if last == *b"\n" { Vec::new() } else { vec![b'\n'] };
    for event in events {
        serde_json::to_writer(&mut text, event)?;
        text.push(b'\n');
    }
    file.write_all(&text)?;
    if kind == AuditKind::Admin { file.sync_data() } else { Ok(()) }
}

#[cfg(test)]
mod tests;
