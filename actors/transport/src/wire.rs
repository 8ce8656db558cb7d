//! Conversions between our types and the frames of `proto/node.proto`.
use bytes::Bytes;
use troupe_runtime::trace::TraceHeader;
use troupe_types::codec::{self, CodecError};
use troupe_types::error::{RegionError, UnknownReason};
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::request::{RegionReply, RegionResult};
use troupe_types::support::PledgeNote;
use troupe_types::trace::MAX_TAGS;
use troupe_types::{ClusterId, StoreId};

/// Generated from `proto/node.proto`.
#[allow(clippy::all, reason = "generated code")]
pub mod proto {
    tonic::include_proto!("troupe.node.v1");
}

/// Maximum size of a gRPC message. A larger one closes the connection, including the Raft stream.
///
/// The configuration allows up to 128 MiB for a Raft entry or a transaction's request or response, and a
/// change may have two values of that size. The rest is headroom for encoding and for smaller items in the
/// same frame.
pub const MAX_MESSAGE_BYTES: usize = 272 << 20;

/// Maximum size of a forwarded request or response. Leaves space for small ones in the same frame.
pub const MAX_CALL_BYTES: usize = MAX_MESSAGE_BYTES - (4 << 20);

/// Larger responses are encoded and decoded off the network thread. Blocking that thread delays Raft
/// messages, and a connection that misses its keepalives is closed.
const LARGE_RESPONSE_BYTES: usize = 1 << 20;

/// The request header with the sender's cluster id, which the receiver checks before reading the body.
pub const CLUSTER_HEADER: &str = "troupe-cluster";
/// The request header with the sender's entry in the directory.
pub const SENDER_HEADER: &str = "troupe-sender-bin";
/// The request header with what the sender's doorkeeper presents.
pub const LINEAGE_HEADER: &str = "troupe-lineage-bin";

/// Packs an envelope, encoding its header and leaving the Raft message as is.
#[must_use]
pub fn pack(mut envelope: RaftEnvelope) -> proto::RaftItem {
    let message = std::mem::take(&mut envelope.message);
    let has_note = envelope.note != PledgeNote::None;
    let note = if has_note { to_bytes(&envelope.note) } else { Bytes::new() };
    proto::RaftItem { head: to_bytes(&envelope), message, note }
}

/// Reverses [`pack`]. The Raft message remains a slice of the receive buffer.
///
/// # Errors
/// Fails if the header cannot be decoded.
pub fn unpack(item: proto::RaftItem) -> Result<RaftEnvelope, CodecError> {
    let mut envelope: RaftEnvelope = codec::decode(&item.head)?;
    envelope.message = item.message;
    if !item.note.is_empty() {
        envelope.note = codec::decode(&item.note)?;
    }
    Ok(envelope)
}

/// Builds a frame of Raft messages for one Store.
#[must_use]
pub fn raft_frame(
    cluster: ClusterId,
    to: StoreId,
    messages: Vec<RaftEnvelope>,
    trace_header: &TraceHeader,
) -> proto::RaftFrame {
    proto::RaftFrame {
        cluster: cluster.get(),
        to_store: to.get(),
        items: messages.into_iter().map(pack).collect(),
        trace: trace_header_to_wire(trace_header),
        compressed: Bytes::new(),
    }
}

/// Encodes a trace header. The result is empty for an untraced message.
#[must_use]
pub fn trace_header_to_wire(trace_header: &TraceHeader) -> Bytes {
    if trace_header.tags.is_empty() { Bytes::new() } else { to_bytes(trace_header) }
}

/// Decodes a trace header. A malformed one is ignored, since tracing must never fail a request.
#[must_use]
pub fn trace_header_from_wire(trace_header: &Bytes) -> TraceHeader {
    if trace_header.is_empty() {
        return TraceHeader::default();
    }
    let decoded: Option<TraceHeader> = codec::decode(trace_header).ok();
    decoded.filter(|trace_header| trace_header.tags.tags().len() <= MAX_TAGS).unwrap_or_default()
}

/// Encodes a response. An oversized one is replaced by an error, because sending it would close the
/// connection and fail other requests. Returns `None` if the runtime is shutting down.
pub async fn encode_answer(result: RegionResult) -> Option<Bytes> {
    let bytes = codec::encoded_bytes(&result);
    if bytes > MAX_CALL_BYTES {
        return Some(to_bytes(&RegionResult::Err(too_large(&result, bytes))));
    }
    if bytes <= LARGE_RESPONSE_BYTES {
        return Some(to_bytes(&result));
    }
    tokio::task::spawn_blocking(move || to_bytes(&result)).await.ok()
}

fn too_large(result: &RegionResult, bytes: usize) -> RegionError {
    let is_read = matches!(result, Ok(RegionReply::Read(_) | RegionReply::ReadAt { .. }));
    if is_read {
        RegionError::ReplyTooLarge { actual: bytes as u64, limit: MAX_CALL_BYTES as u64 }
    } else {
        RegionError::OutcomeUnknown { why: UnknownReason::ReplyTooLarge }
    }
}

/// Reverses [`encode_answer`].
pub async fn decode_answer(answer: Bytes) -> Result<RegionResult, String> {
    let decode = |answer: &Bytes| codec::decode(answer).map_err(|error| error.to_string());
    if answer.len() <= LARGE_RESPONSE_BYTES {
        return decode(&answer);
    }
    let decoded = tokio::task::spawn_blocking(move || decode(&answer)).await;
    decoded.unwrap_or_else(|failed| Err(failed.to_string()))
}

/// Encodes a value for a frame's byte field.
#[must_use]
pub fn to_bytes<T: serde::Serialize>(value: &T) -> Bytes {
    codec::encode(value).into()
}
