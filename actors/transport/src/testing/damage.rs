//! Damages valid input, for the tests that fuzz the listeners.

/// A position, a kind of edit, and a byte. Any numbers will do.
pub type Edit = (u16, u8, u8);

/// Returns `valid` after `edits`.
#[must_use]
pub fn damaged(valid: &[u8], edits: &[Edit]) -> Vec<u8> {
    let mut bytes = valid.to_vec();
    for &(position, kind, byte) in edits {
        let at = usize::from(position) % (bytes.len() + 1);
        let end = bytes.len().min(at + usize::from(byte % 16) + 1);
        let (removed, inserted) = match kind % 8 {
            0 => (at..at, vec![byte]),
            1 => (at..end, Vec::new()),
            2 => (at..end, bytes[at..end].repeat(usize::from(byte))),
            3 => (at..end, vec![u8::MAX; end - at]),
            4 => (at..at, b"18446744073709551615".to_vec()),
            5 => (at..bytes.len(), Vec::new()),
            _ => (at..end.min(at + 1), vec![byte]),
        };
        bytes.splice(removed, inserted);
    }
    bytes
}
