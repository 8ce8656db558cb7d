//! The keystream of one file: AES-256 in counter mode, starting at a random 128-bit nonce.
use super::HEADER_BYTES;
use aes::Aes256Enc;
use ctr::cipher::{InnerIvInit, KeyInit, StreamCipher, StreamCipherSeek};
use ctr::{Ctr128BE, CtrCore};
use ring::rand::{SecureRandom, SystemRandom};
use std::sync::Arc;

/// An expanded data key, which its files share.
pub(super) type Key = Arc<Aes256Enc>;

pub(super) fn expand(key: &[u8; 32]) -> Key {
    Arc::new(Aes256Enc::new(key.into()))
}

/// Encrypts and decrypts any part of one file. The default changes nothing.
#[derive(Clone, Default)]
pub struct Cipher(Option<(Key, [u8; 16])>);

impl Cipher {
    pub(super) const fn new(key: Key, nonce: [u8; 16]) -> Self {
        Self(Some((key, nonce)))
    }

    /// Returns a cipher whose key exists only in memory, for a file that ends with the process.
    #[must_use]
    pub fn ephemeral() -> Self {
        Self::new(expand(&random()), random())
    }

    /// Encrypts or decrypts `data`, which lies at `offset` in the file's content.
    pub fn apply(&self, offset: u64, data: &mut [u8]) {
        let Some((key, nonce)) = &self.0 else { return };
        let mut stream = Ctr128BE::from_core(CtrCore::inner_iv_init(&**key, nonce.into()));
        stream.seek(offset);
        stream.apply_keystream(data);
    }

    /// Returns whether [`Self::apply`] leaves data as it is.
    #[must_use]
    pub const fn is_plain(&self) -> bool {
        self.0.is_none()
    }

    /// Returns where the content starts in a file with a header for this cipher.
    #[must_use]
    pub const fn header_bytes(&self) -> u64 {
        if self.is_plain() { 0 } else { HEADER_BYTES as u64 }
    }
}

pub(super) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("invariant: the system has a random generator");
    bytes
}
