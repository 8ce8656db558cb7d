//! gRPC's message framing, with limits that tonic's decoder lacks: it would allocate whatever a
//! client announces, and two bytes of protobuf can decode to hundreds.
use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::Code;

/// A flag for compression, and the length.
pub(crate) const HEADER_BYTES: usize = 5;
/// Decoding a field takes two or three reads.
const MAX_READS: u64 = 400_000;
/// Estimated bytes allocated per read.
const BYTES_PER_READ: u64 = 32;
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
    let mut input = Metered { rest: encoded, reads: 0 };
    match M::decode(&mut input) {
        _ if input.reads > MAX_READS => Err(too_many_fields()),
        Ok(message) => Ok((message, encoded.len() as u64 + input.reads * BYTES_PER_READ)),
        Err(error) => {
            Err(ServiceError::new(Code::BadParameter, format!("{:.300}", error.to_string())))
        }
    }
}

/// An input that ends early after too many reads.
struct Metered<'a> {
    rest: &'a [u8],
    reads: u64,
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
        self.reads += 1;
        if self.reads > MAX_READS && self.rest.len() > MAX_VARINT_BYTES {
            self.rest = &[];
        }
    }
}
