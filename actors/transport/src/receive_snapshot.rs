//! Receives a snapshot into a directory of the Store. The files are verified and synced before the
//! replica is notified.
use super::port::OutgoingSnapshot;
use super::sender::Sender;
use super::server::ServerParts;
use super::wire::{self, proto};
use crate::folder::{Folder, RECEIVED, has_room};
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::{Status, Streaming};
use troupe_storage::encryption::Encryption;
use troupe_storage::engine::BYTES_PER_SYNC;
use troupe_types::StoreId;
use troupe_types::codec;
use troupe_types::raft_message::{RaftEnvelope, SnapshotFile, SnapshotManifest};

/// Maximum number of files in a snapshot; far more than any sensible split of the column families.
const MAX_FILES: usize = 1024;

/// Maximum number of snapshots waiting for a slot. Each fills a flow-control window while it waits.
pub(super) const MAX_WAITING: usize = 4;

/// Limits the number of snapshots received concurrently.
pub(super) struct Slots {
    free: Semaphore,
    places: Semaphore,
}

impl Slots {
    pub(super) fn new(count: usize) -> Self {
        Self { free: Semaphore::new(count), places: Semaphore::new(MAX_WAITING) }
    }

    /// Waits briefly for a slot, so small snapshots can follow one another without a backoff.
    async fn take(&self, timeout: Duration) -> Option<SemaphorePermit<'_>> {
        if let Ok(slot) = self.free.try_acquire() {
            return Some(slot);
        }
        let _place = self.places.try_acquire().ok()?;
        tokio::time::timeout(timeout, self.free.acquire()).await.ok()?.ok()
    }
}

struct Incoming {
    to: StoreId,
    envelope: RaftEnvelope,
    manifest: SnapshotManifest,
}

/// Receives one snapshot. Returns `Ok` once it has been delivered to the replica.
pub(super) async fn receive(
    parts: &ServerParts,
    slots: &Slots,
    sender: &Sender,
    mut chunks: Streaming<proto::SnapshotChunk>,
) -> Result<(), Status> {
    let stall = parts.options.transport.snapshot_stall;
    let first = next(&mut chunks, stall).await?;
    let head = first.and_then(|chunk| chunk.head);
    let head = head.ok_or_else(|| Status::invalid_argument("the first chunk has no header"))?;
    let incoming = check(parts, head)?;
    sender.check_runs(incoming.envelope.from.store)?;
    // Wait briefly for a slot, since a rejected sender backs off for seconds. Stay well below the
    // sender's timeout, `stall`.
    let Some(_slot) = slots.take(stall / 4).await else {
        return Err(Status::resource_exhausted("too many incoming snapshots; try again later"));
    };
    let Some(parent) = parts.inbox.snapshot_folder(incoming.to) else {
        return Err(Status::not_found("the Store is not accepting snapshots"));
    };
    let Incoming { to, envelope, manifest } = incoming;
    if !has_room(&parent, manifest.bytes()) {
        return Err(Status::resource_exhausted("not enough disk space for the snapshot"));
    }
    // The directory is removed unless everything below succeeds.
    let (env, within, content) = (parts.env.clone(), parent.clone(), manifest.clone());
    let reserved = tokio::task::spawn_blocking(move || {
        let folder = Folder::create(&within, RECEIVED, content.region.id, content.index)?;
        let folder = folder.discarded_by(&env);
        folder.allocate(&content.files).map(|()| folder)
    });
    let folder = reserved.await.map_err(std::io::Error::other).flatten();
    let folder = folder.map_err(|e| disk("reserve disk space", &e))?;
    let encryption = parts.inbox.encryption(to);
    for (number, meta) in manifest.files.iter().enumerate() {
        write_file((folder.path(), &encryption), number, meta, &mut chunks, stall).await?;
    }
    if next(&mut chunks, stall).await?.is_some() {
        return Err(Status::invalid_argument("more data than the manifest lists"));
    }
    sync_folder(folder.path()).await?;
    sync_folder(&parent).await?;
    let folder = folder.keep();
    parts.inbox.deliver_snapshot(to, OutgoingSnapshot { envelope, manifest, folder });
    Ok(())
}

fn check(parts: &ServerParts, head: proto::SnapshotHead) -> Result<Incoming, Status> {
    let to = StoreId(head.to_store);
    if !parts.identity.is_ours(head.cluster) {
        super::counters::count(&parts.counters.wrong_cluster);
        return Err(Status::failed_precondition("this node belongs to another cluster"));
    }
    let envelope = head.envelope.ok_or_else(|| Status::invalid_argument("no envelope"))?;
    let undecodable =
        |error| Status::invalid_argument(format!("cannot decode the header: {error}"));
    let envelope = wire::unpack(envelope).map_err(undecodable)?;
    let manifest: SnapshotManifest = codec::decode(&head.manifest).map_err(undecodable)?;
    if !parts.regions.has_store(to) || envelope.to.store != to {
        super::counters::count(&parts.counters.wrong_store);
        return Err(Status::failed_precondition("the Store is not on this node"));
    }
    if envelope.cluster != parts.identity.cluster() || envelope.region != manifest.region.id {
        return Err(Status::invalid_argument("the envelope and manifest do not match"));
    }
    if manifest.files.len() > MAX_FILES {
        return Err(Status::invalid_argument("too many files"));
    }
    Ok(Incoming { to, envelope, manifest })
}

async fn write_file(
    (folder, encryption): (&Path, &Encryption),
    number: usize,
    meta: &SnapshotFile,
    chunks: &mut Streaming<proto::SnapshotChunk>,
    stall: std::time::Duration,
) -> Result<(), Status> {
    let path = folder.join(number.to_string());
    let opened = tokio::fs::OpenOptions::new().write(true).open(&path).await;
    let mut file = opened.map_err(|e| disk("open a file", &e))?;
    let (header, cipher) = encryption.begin_file();
    file.write_all(&header).await.map_err(|e| disk("write a file", &e))?;
    let (mut bytes, mut synced, mut crc) = (0_u64, 0_u64, 0_u32);
    while bytes < meta.bytes {
        let chunk = next(chunks, stall).await?;
        let chunk = chunk.ok_or_else(|| Status::data_loss("the stream ended mid-file"))?;
        if u32::try_from(number) != Ok(chunk.file) || chunk.data.is_empty() {
            return Err(Status::data_loss("a chunk is out of order"));
        }
        bytes += chunk.data.len() as u64;
        if bytes > meta.bytes {
            return Err(Status::data_loss("a file is longer than its manifest says"));
        }
        crc = crc32c::crc32c_append(crc, &chunk.data);
        let mut data = chunk.data;
        if !cipher.is_plain() {
            let mut encrypted = Vec::from(data);
            cipher.apply(bytes - encrypted.len() as u64, &mut encrypted);
            data = encrypted.into();
        }
        file.write_all(&data).await.map_err(|e| disk("write a file", &e))?;
        if bytes >= synced + BYTES_PER_SYNC {
            file.sync_data().await.map_err(|e| disk("sync a file", &e))?;
            synced = bytes;
        }
    }
    if crc != meta.crc32c {
        return Err(Status::data_loss(format!(
            "checksum of file {number} is {crc:08x}, its manifest says {:08x}",
            meta.crc32c
        )));
    }
    file.flush().await.map_err(|e| disk("write a file", &e))?;
    file.sync_all().await.map_err(|e| disk("sync a file", &e))
}

async fn next(
    chunks: &mut Streaming<proto::SnapshotChunk>,
    stall: std::time::Duration,
) -> Result<Option<proto::SnapshotChunk>, Status> {
    let waited = tokio::time::timeout(stall, chunks.message()).await;
    waited.map_err(|_| Status::deadline_exceeded("the sender stalled"))?
}

async fn sync_folder(path: &Path) -> Result<(), Status> {
    let opened = tokio::fs::File::open(path).await.map_err(|e| disk("open the directory", &e))?;
    opened.sync_all().await.map_err(|e| disk("sync the directory", &e))
}

fn disk(what: &str, error: &std::io::Error) -> Status {
    Status::internal(format!("cannot {what}: {error}"))
}
