//! The bytes of a backup file. Pure, except for the random nonce.
//!
//! ```text
//! "TROUPE" | version | is encrypted | file number (8) | nonce (12) | LZ4 of the encoded content | CRC-32C (4)
//! ```
//! Encryption is AES-256-GCM, and also authenticates the header. The checksum tells damage from a wrong key.
//!
//! Version 2 marks the first file of a backup that has parts or definitions, which older builds would overlook.
use crate::job::Secret;
use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::Serialize;
use serde::de::DeserializeOwned;
use troupe_actors::transport::tls::secrets;
use troupe_types::codec;

const MAGIC: &[u8; 6] = b"TROUPE";
const HEADER_BYTES: usize = MAGIC.len() + 2 + 8;
/// No file is larger, compressed or not.
pub(crate) const MAX_FILE_BYTES: usize = 256 << 20;

fn cipher(key: &Secret) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("invariant: the key has 32 bytes"))
}

pub(crate) fn version(file: &[u8]) -> Option<u8> {
    file.strip_prefix(MAGIC)?.first().copied()
}

pub(crate) fn is_encrypted(file: &[u8]) -> bool {
    file.get(MAGIC.len() + 1).is_some_and(|flag| *flag != 0)
}

pub(crate) fn encode(number: u64, content: &impl Serialize, key: Option<&Secret>) -> Bytes {
    encode_as(1, number, content, key)
}

pub(crate) fn encode_as(
    version: u8,
    number: u64,
    content: &impl Serialize,
    key: Option<&Secret>,
) -> Bytes {
    let header = [MAGIC, &[version, u8::from(key.is_some())][..], &number.to_be_bytes()].concat();
    let nonce: [u8; NONCE_LEN] = secrets::random();
    let mut body = lz4_flex::block::compress_prepend_size(&codec::encode(content));
    if let Some(key) = key {
        let sealed = cipher(key).seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(&header),
            &mut body,
        );
        sealed.expect("invariant: a batch is small enough to encrypt");
    }
    let parts = [&header, &nonce[..], &body];
    let checksum = parts.into_iter().fold(0, crc32c::crc32c_append);
    [&header, &nonce[..], &body, &checksum.to_be_bytes()].concat().into()
}

/// The error completes a sentence about the file.
pub(crate) fn decode<T: DeserializeOwned>(
    number: u64,
    mut file: Vec<u8>,
    key: Option<&Secret>,
) -> Result<T, &'static str> {
    const DAMAGED: &str = "is damaged";
    let (content, checksum) = file.split_last_chunk_mut().ok_or(DAMAGED)?;
    if crc32c::crc32c(content) != u32::from_be_bytes(*checksum) {
        return Err("is damaged: its checksum does not match");
    }
    let (header, rest) = content.split_first_chunk_mut::<HEADER_BYTES>().ok_or(DAMAGED)?;
    let (nonce, body) = rest.split_first_chunk_mut().ok_or(DAMAGED)?;
    if !matches!(version(&header[..]), Some(1 | 2)) {
        return Err("has a format that this build does not know");
    }
    if !header.ends_with(&number.to_be_bytes()) {
        return Err("has been renamed");
    }
    let body = match (is_encrypted(&header[..]), key) {
        (false, None) => body,
        (false, Some(_)) => return Err("is not encrypted, but a key was given"),
        (true, None) => return Err("is encrypted; provide its key"),
        (true, Some(key)) => cipher(key)
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(&header), body)
            .map_err(|_| "cannot be decrypted with this key")?,
    };
    let sized =
        lz4_flex::block::uncompressed_size(body).ok().filter(|(size, _)| *size <= MAX_FILE_BYTES);
    let plain = sized
        .and_then(|(size, body)| lz4_flex::block::decompress(body, size).ok())
        .ok_or(DAMAGED)?;
    codec::decode_sliced(&plain.into()).map_err(|_| DAMAGED)
}
