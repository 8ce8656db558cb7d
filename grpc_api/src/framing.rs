//! gRPC's message framing, with limits that tonic's decoder lacks: it would allocate whatever a
//! client announces, and two bytes of protobuf can decode to hundreds.
use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::Status;

/// A flag for compression, and the length.
pub(crate) const HEADER_BYTES: usize = 5;
/// Decoding a field takes two or three reads.
const MAX_READS: u64 = 400_000;
/// Estimated bytes allocated per read.
const BYTES_PER_READ: u64 = 32;
/// Maximum length of a varint. prost would panic if the input shrank in the middle of the last one.
const MAX_VARINT_BYTES: usize = 10;

/// Returns the size of the first frame, including its header, once that header is complete.
pub(crate) fn frame_bytes(input: &[u8], max_bytes: usize) -> Result<Option<usize>, Status> {
    let Some(&[is_compressed, ref length @ ..]) = input.first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    match u32::from_be_bytes(*length) as usize {
        _ if is_compressed != 0 => Err(Status::unimplemented("compression is not supported")),
        length if length <= max_bytes => Ok(Some(HEADER_BYTES + length)),
        length => Err(Status::resource_exhausted(format!(
            "TOO_LARGE: the message has {length} bytes, and the limit is {max_bytes}"
        ))),
    }
}

pub(crate) fn encode(message: &impl Message) -> Vec<u8> {
    let mut frame = Vec::with_capacity(HEADER_BYTES + message.encoded_len());
    frame.put_bytes(0, HEADER_BYTES);
    message.encode_raw(&mut frame);
    let length = (frame.len() - HEADER_BYTES) as u32;
    frame[1..HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
    frame
}

/// Returns a message and an estimate of its memory. Fields are copied, so that a key in a lock
/// does not keep a whole message alive.
pub(crate) fn decode<M: Message + Default>(encoded: &[u8]) -> Result<(M, u64), Status> {
    let mut input = Metered { rest: encoded, reads: 0 };
    match M::decode(&mut input) {
        _ if input.reads > MAX_READS => {
            Err(Status::resource_exhausted("TOO_LARGE: the message has too many fields"))
        }
        Ok(message) => Ok((message, encoded.len() as u64 + input.reads * BYTES_PER_READ)),
        Err(error) => Err(Status::invalid_argument(format!("{:.300}", error.to_string()))),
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
