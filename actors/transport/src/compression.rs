//! Compresses the frames of a link to a far node, where bandwidth is scarcer than CPU time.
//!
//! A compressed frame is one whose field `compressed` holds the real frame. gRPC's own compression is
//! fixed when a stream opens, which is before the distance is known, and it would block the network thread.
//!
//! Each frame stands alone. A shared history would save more, but the size of one user's frames would then
//! reveal whether they repeat what another user has written.
use super::counters::{NetCounters, add};
use super::node::SharedDirectory;
use super::wire::{MAX_MESSAGE_BYTES, proto};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use std::sync::Arc;
use tonic::Status;
use troupe_types::NodeId;
use troupe_types::version::Feature;

/// Smaller frames hardly shrink.
const MIN_BYTES: usize = 256;
/// Larger frames are processed off the network thread, which would otherwise delay heartbeats.
const MAX_INLINE_BYTES: usize = 64 << 10;
const ZSTD_LEVEL: i32 = 1;

/// A message of a link's streams.
pub(super) trait Frame: prost::Message + Default + 'static {
    fn compressed(&self) -> &Bytes;

    /// Returns the frame that takes the place of this one.
    fn stand_in(&self, compressed: Bytes) -> Self;
}

impl Frame for proto::RaftFrame {
    fn compressed(&self) -> &Bytes {
        &self.compressed
    }

    fn stand_in(&self, compressed: Bytes) -> Self {
        Self { cluster: self.cluster, compressed, ..Self::default() }
    }
}

impl Frame for proto::RegionCalls {
    fn compressed(&self) -> &Bytes {
        &self.compressed
    }

    fn stand_in(&self, compressed: Bytes) -> Self {
        Self { cluster: self.cluster, compressed, ..Self::default() }
    }
}

impl Frame for proto::RegionAnswers {
    fn compressed(&self) -> &Bytes {
        &self.compressed
    }

    fn stand_in(&self, compressed: Bytes) -> Self {
        Self { compressed, ..Self::default() }
    }
}

/// Returns whether the frames to and from `node` should be compressed now.
pub(super) fn wants_compression(directory: &SharedDirectory, node: NodeId) -> bool {
    directory.distance_to(node).is_some() && directory.allows(Feature::Compression)
}

/// Compresses `frames` whenever `is_wanted` says so, and keeps their order.
pub(super) fn compress<F: Frame>(
    frames: impl Stream<Item = F> + Send + 'static,
    counters: Arc<NetCounters>,
    is_wanted: impl Fn() -> bool + Send + 'static,
) -> impl Stream<Item = F> + Send + 'static {
    frames.then(move |frame| {
        let counters = is_wanted().then(|| counters.clone());
        async move {
            match counters {
                Some(counters) => Box::pin(shrink(frame, &counters)).await,
                None => frame,
            }
        }
    })
}

async fn shrink<F: Frame>(frame: F, counters: &NetCounters) -> F {
    let size = frame.encoded_len();
    if size < MIN_BYTES {
        return frame;
    }
    let plain = frame.encode_to_vec();
    let packed = run(size, move || {
        // Fails unless it saves an eighth, which is worth the receiver's time.
        let mut packed = Vec::with_capacity(size - size / 8);
        zstd_safe::compress(&mut packed, &plain, ZSTD_LEVEL).ok().map(|_| packed)
    });
    let Some(packed) = packed.await else { return frame };
    add(&counters.bytes_saved_by_compression, size.saturating_sub(packed.len()));
    frame.stand_in(packed.into())
}

/// Returns the real frame, which is `frame` itself unless that is compressed.
pub(super) async fn expand<F: Frame>(frame: F) -> Result<F, Status> {
    if frame.compressed().is_empty() {
        return Ok(frame);
    }
    let malformed = || Status::invalid_argument("a compressed frame is damaged or too large");
    let packed = frame.compressed().clone();
    let size = zstd_safe::get_frame_content_size(&packed).ok().flatten();
    let size = size.and_then(|it| usize::try_from(it).ok()).filter(|it| *it <= MAX_MESSAGE_BYTES);
    let size = size.ok_or_else(malformed)?;
    let expanded = run(size, move || {
        let mut plain = Vec::with_capacity(size);
        zstd_safe::decompress(&mut plain, &packed).ok()?;
        F::decode(Bytes::from(plain)).ok()
    });
    Box::pin(expanded).await.ok_or_else(malformed)
}

async fn run<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Option<T> + Send + 'static,
) -> Option<T> {
    if bytes <= MAX_INLINE_BYTES { work() } else { tokio::task::spawn_blocking(work).await.ok()? }
}
