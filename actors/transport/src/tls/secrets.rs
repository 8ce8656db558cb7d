//! Random secrets, and the hashes that are stored in their place.
use ring::rand::{SecureRandom, SystemRandom};
use troupe_types::access::Digest;

/// Returns the SHA-256 hash of `bytes`.
#[must_use]
pub fn digest(bytes: &[u8]) -> Digest {
    Digest(hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes)))
}

/// Returns bytes from the operating system's generator.
#[must_use]
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("invariant: the system has a random generator");
    bytes
}

/// Returns `prefix` followed by 256 random bits.
#[must_use]
pub fn new_secret(prefix: &str) -> String {
    format!("{prefix}{}", hex::encode(random::<32>()))
}
