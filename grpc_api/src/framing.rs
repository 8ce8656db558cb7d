//! gRPC's message framing, with limits that tonic's decoder lacks: it would allocate whatever a
//! client announces, and two bytes of protobuf can decode to hundreds.
use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::Code;

/// A flag for compression, and the length.
pub(crate) const HEADER_BYTES: usize = 5;
/// Estimated bytes allocated per read. Decoding a field takes two or three reads.
const BYTES_PER_READ: u64 = 32;
/// The lists of any message may take this much memory before it is reserved.
const UNRESERVED_BYTES: u64 = 400_000 * BYTES_PER_READ;
/// Beyond that, memory is reserved in steps of this size.
const STEP_BYTES: u64 = 1 << 20;
/// Maximum length of a varint. prost would panic if the input shrank in the middle of the last one.
pub(crate) const MAX_VARINT_BYTES: usize = 10;

pub(crate) struct Header {
    pub(crate) is_compressed: bool,
    pub(crate) length: usize,
}

/// Returns the header of the first frame, once it is complete.
pub(crate) fn header(input: &[u8], max_bytes: usize) -> Result<Option<Header>, Status> {
    let Some(&[flag, ref length @ ..]) = input.first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    match u32::from_be_bytes(*length) as usize {
        _ if flag > 1 => Err(Status::invalid_argument("the flag for compression must be 0 or 1")),
        length if length <= max_bytes => Ok(Some(Header { is_compressed: flag == 1, length })),
        length => Err(Status::resource_exhausted(format!(
            "TOO_LARGE: the message has {length} bytes, and the limit is {max_bytes}"
        ))),
    }
}

/// Returns the frame for a response. Like TiKV by default, Troupe does not compress responses.
pub(crate) fn encode(message: &impl Message) -> Result<Vec<u8>, Status> {
    // The message may also carry the responses to writes.
    let length = u32::try_from(message.encoded_len())
        .map_err(|_| Status::unknown("the response exceeds gRPC's limit of 4 GiB"))?;
    let mut frame = Vec::with_capacity(HEADER_BYTES + length as usize);
    frame.put_u8(0);
    frame.put_u32(length);
    message.encode_raw(&mut frame);
    Ok(frame)
}

pub(crate) fn too_many_fields() -> ServiceError {
    ServiceError::new(Code::TooLarge, "the message has too many fields")
}

/// Returns a message and an estimate of its memory. Fields are copied, so that a key in a lock
/// does not keep a whole message alive.
pub(crate) fn decode<M: Message + Default>(encoded: &[u8]) -> Result<(M, u64), ServiceError> {
    decode_reserving(encoded, &mut |_| Err(too_many_fields()))
}

/// Like [`decode`], for a message whose lists may be as long as memory allows. While they grow, it
/// calls `reserve` with the memory that they are about to take in all.
pub(crate) fn decode_reserving<M: Message + Default>(
    encoded: &[u8],
    reserve: &mut dyn FnMut(u64) -> Result<(), ServiceError>,
) -> Result<(M, u64), ServiceError> {
    let mut input =
        Metered { rest: encoded, bytes: 0, allowed: UNRESERVED_BYTES, reserve, refusal: None };
    match (M::decode(&mut input), input.refusal) {
        (_, Some(refusal)) => Err(refusal),
        (Ok(message), None) => Ok((message, encoded.len() as u64 + input.bytes)),
        (Err(error), None) => {
            Err(ServiceError::new(Code::BadParameter, format!("{:.300}", error.to_string())))
        }
    }
}

/// An input that estimates the memory of what has been read, and ends early if that is refused.
struct Metered<'a> {
    rest: &'a [u8],
    bytes: u64,
    allowed: u64,
    reserve: &'a mut dyn FnMut(u64) -> Result<(), ServiceError>,
    refusal: Option<ServiceError>,
}

impl Metered<'_> {
    #[cold]
    fn ask_for_more(&mut self) {
        if self.refusal.is_none() {
            match (self.reserve)(self.allowed + STEP_BYTES) {
                Ok(()) => self.allowed += STEP_BYTES,
                Err(refusal) => self.refusal = Some(refusal),
            }
        }
        if self.refusal.is_some() && self.rest.len() > MAX_VARINT_BYTES {
            self.rest = &[];
        }
    }
}

impl Buf for Metered<'_> {
    fn remaining(&self) -> usize {
        self.rest.len()
    }

    fn chunk(&self) -> &[u8] {
        self.rest
    }

    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        let bytes = Bytes::copy_from_slice(&self.rest[..length]);
        self.advance(length);
        bytes
    }

    fn advance(&mut self, count: usize) {
        self.rest.advance(count);
        self.bytes += BYTES_PER_READ;
        if self.bytes > self.allowed {
            self.ask_for_more();
        }
    }
}
