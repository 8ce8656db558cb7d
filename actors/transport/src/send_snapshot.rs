//! Sends a snapshot: the header, then the file contents, subject to a rate limit.
use super::channels::{Channels, Way};
use super::counters::{NetCounters, add, count};
use super::link::actor::LinkParts;
use super::options::TransportOptions;
use super::port::{OutgoingSnapshot, TransportError};
use super::runtime::Identity;
use super::wire::{self, proto};
use crate::limiter::TokenBucket;
use crate::node::RaftInbox;
use bytes::{Bytes, BytesMut};
use futures::future::{Either, select};
use parking_lot::Mutex;
use std::future::Future;
use std::io::SeekFrom;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use troupe_runtime::env::Env;
use troupe_storage::encryption::{Cipher, Encryption, HEADER_BYTES};
use troupe_types::StoreId;

/// Overall timeout for a transfer, however slow the network. A stalled one is aborted much sooner.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of chunks queued for the stream. Bounds the memory used per snapshot.
const CHUNKS_AHEAD: usize = 4;

/// Number of chunks that may still be in flight after the last one is queued.
const LAST_CHUNKS: u32 = 10;

/// Sends a node's snapshots. Cheap to clone.
#[derive(Clone)]
pub(super) struct SnapshotSender {
    env: Env,
    identity: Identity,
    inbox: Arc<dyn RaftInbox>,
    options: TransportOptions,
    counters: Arc<NetCounters>,
    pub(super) channels: Arc<Channels>,
    /// Shared by all snapshots in flight.
    bucket: Arc<Mutex<TokenBucket>>,
}

impl SnapshotSender {
    pub(super) fn new(parts: &LinkParts, channels: Arc<Channels>) -> Self {
        let bucket = TokenBucket::new(parts.options.snapshot_bytes_per_s, parts.env.now());
        Self {
            env: parts.env.clone(),
            identity: parts.identity.clone(),
            inbox: parts.inbox.clone(),
            options: parts.options,
            counters: parts.counters.clone(),
            channels,
            bucket: Arc::new(Mutex::new(bucket)),
        }
    }

    /// Sends `snapshot` to the Store `to` over `way`; completes when the receiver has verified it.
    pub(super) fn send(
        &self,
        way: Way,
        to: StoreId,
        snapshot: OutgoingSnapshot,
    ) -> impl Future<Output = Result<(), TransportError>> + Send + 'static {
        let sender = self.clone();
        async move {
            let result = sender.send_all(&way, to, snapshot).await;
            match &result {
                Ok(()) => count(&sender.counters.snapshots_sent),
                Err(_) => count(&sender.counters.snapshots_failed),
            }
            result
        }
    }

    async fn send_all(
        &self,
        way: &Way,
        to: StoreId,
        snapshot: OutgoingSnapshot,
    ) -> Result<(), TransportError> {
        let mut client = self.channels.client(way).await?;
        let (chunks, queue) = mpsc::channel(CHUNKS_AHEAD);
        let call = pin!(client.snapshot(self.identity.request(ReceiverStream::new(queue))));
        let feed = pin!(self.feed(to, snapshot, chunks));
        let answer = match select(call, feed).await {
            Either::Left((answer, _)) => answer,
            Either::Right((fed, call)) => {
                fed?;
                let timeout = self.options.snapshot_stall * LAST_CHUNKS;
                let answer = tokio::time::timeout(timeout, call).await;
                answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("the receiver stalled")))
            }
        };
        // The receiver verifies all files against the manifest, so its response is authoritative.
        answer.map(|_| ()).map_err(|status| self.channels.failed(way, &status))
    }

    /// Streams the chunks. It is not an error here if the receiver closes the stream.
    async fn feed(
        &self,
        to: StoreId,
        snapshot: OutgoingSnapshot,
        chunks: mpsc::Sender<proto::SnapshotChunk>,
    ) -> Result<(), TransportError> {
        let OutgoingSnapshot { envelope, manifest, folder } = snapshot;
        let encryption = self.inbox.encryption(envelope.from.store);
        let head = proto::SnapshotHead {
            cluster: self.identity.cluster().get(),
            to_store: to.get(),
            envelope: Some(wire::pack(envelope)),
            manifest: wire::to_bytes(&manifest),
        };
        let first = proto::SnapshotChunk { head: Some(head), file: 0, data: Bytes::new() };
        if !self.push(&chunks, first).await? {
            return Ok(());
        }
        for (number, _) in manifest.files.iter().enumerate() {
            let path = folder.join(number.to_string());
            let unreadable = |error: std::io::Error| TransportError::Unreachable {
                why: format!("cannot read {}: {error}", path.display()),
            };
            let (mut file, cipher) = open(&path, &encryption).await.map_err(unreadable)?;
            let mut offset = 0;
            loop {
                let mut data = BytesMut::with_capacity(self.options.snapshot_chunk_bytes);
                read_chunk(&mut file, &mut data).await.map_err(unreadable)?;
                if data.is_empty() {
                    break;
                }
                cipher.apply(offset, &mut data);
                offset += data.len() as u64;
                self.pace(data.len()).await;
                let file = u32::try_from(number).unwrap_or(u32::MAX);
                let chunk = proto::SnapshotChunk { head: None, file, data: data.freeze() };
                if !self.push(&chunks, chunk).await? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Queues a chunk. Returns `false` if the receiver has closed the stream.
    async fn push(
        &self,
        chunks: &mpsc::Sender<proto::SnapshotChunk>,
        chunk: proto::SnapshotChunk,
    ) -> Result<bool, TransportError> {
        let bytes = chunk.data.len();
        let sent = tokio::time::timeout(self.options.snapshot_stall, chunks.send(chunk)).await;
        let Ok(sent) = sent else {
            return Err(TransportError::Broken { why: "the receiver stopped reading".into() });
        };
        add(&self.counters.snapshot_bytes_sent, bytes);
        Ok(sent.is_ok())
    }

    async fn pace(&self, bytes: usize) {
        let now = self.env.now();
        let wait = {
            let mut bucket = self.bucket.lock();
            bucket.take(now, bytes as u64)
        };
        if !wait.is_zero() {
            self.env.spawner.sleep(wait).await;
        }
    }
}

/// Opens a file at the start of its content. The receiver has other keys, so it gets plain bytes.
async fn open(path: &Path, encryption: &Encryption) -> std::io::Result<(tokio::fs::File, Cipher)> {
    let (mut file, mut cipher) = (tokio::fs::File::open(path).await?, Cipher::default());
    if encryption.is_on() {
        let mut head = BytesMut::with_capacity(HEADER_BYTES);
        read_chunk(&mut file, &mut head).await?;
        cipher = encryption.cipher_of(&head)?;
        file.seek(SeekFrom::Start(cipher.header_bytes())).await?;
    }
    Ok((file, cipher))
}

/// Fills `data` up to its capacity, or to the end of the file.
async fn read_chunk(file: &mut tokio::fs::File, data: &mut BytesMut) -> std::io::Result<()> {
    let mut room = data.capacity() as u64;
    while room > 0 {
        let read = file.take(room).read_buf(data).await?;
        if read == 0 {
            break;
        }
        room -= read as u64;
    }
    Ok(())
}
