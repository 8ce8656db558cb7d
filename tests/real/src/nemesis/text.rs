//! Encodes numbers as stored values. A large value is padded with incompressible filler derived
//! from its number, so missing or foreign bytes are detected.
use troupe_tests::workload::Value;

/// Smallest number that denotes a large value. Dividing a number by this gives its size in KiB.
const LARGE: u64 = 10_000_000_000_000;
/// Filler alphabet: six bits per character.
const LETTERS: &[u8; 64] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_";

/// Tags `number` so that it encodes to about `kib` KiB.
#[must_use]
pub fn large(number: Value, kib: u64) -> Value {
    assert!(number < LARGE && kib < u64::MAX / LARGE, "number or size out of range");
    kib * LARGE + number
}

/// Returns whether `number` denotes a large value.
#[must_use]
pub fn is_large(number: Value) -> bool {
    number >= LARGE
}

/// Encodes a number as a stored value.
#[must_use]
pub fn text(number: Value) -> String {
    let mut text = number.to_string();
    let bytes = usize::try_from(number / LARGE * 1024).unwrap();
    if bytes > 0 {
        text.push(' ');
        fill(&mut text, number, bytes);
    }
    text
}

/// Appends `bytes` incompressible characters derived from `seed`.
pub fn fill(text: &mut String, seed: u64, bytes: usize) {
    let end = text.len() + bytes;
    text.reserve(bytes + 10);
    let mut state = seed;
    while text.len() < end {
        // SplitMix64.
        state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut word = (state ^ (state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        for _ in 0..10 {
            text.push(char::from(LETTERS[(word & 63) as usize]));
            word >>= 6;
        }
    }
    text.truncate(end);
}

/// Decodes a stored value.
///
/// # Panics
/// Panics if no client could have written the value.
#[must_use]
pub fn number(stored: &str) -> Value {
    let digits = stored.split(' ').next().unwrap_or_default();
    let number = digits.parse().ok().filter(|number| text(*number) == stored);
    let head: String = stored.chars().take(40).collect();
    number.unwrap_or_else(|| panic!("`{head}` ({} bytes) is not a valid value", stored.len()))
}

#[cfg(test)]
mod tests;
