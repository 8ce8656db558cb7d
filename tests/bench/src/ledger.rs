//! Tracks the possible final values of each key, so that a system cannot look fast by losing
//! writes. Pure.

/// A write that may still be a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Write {
    id: u64,
    started: u64,
    /// When the write was acknowledged; `u64::MAX` until then.
    ended: u64,
}

/// For each key, the writes that have not been superseded.
///
/// Times are nanoseconds since an arbitrary origin. A write is *superseded* by an acknowledged write
/// that began after it was acknowledged. An unacknowledged write may take effect at any time.
#[derive(Debug, Default)]
pub struct Ledger {
    keys: Vec<Vec<Write>>,
}

impl Ledger {
    /// Creates an empty ledger for `keys` keys.
    #[must_use]
    pub fn new(keys: u32) -> Self {
        Self { keys: vec![Vec::new(); keys as usize] }
    }

    /// Records that write `id` to `key` is being sent.
    pub fn begin(&mut self, key: u32, id: u64, now: u64) {
        self.keys[key as usize].push(Write { id, started: now, ended: u64::MAX });
    }

    /// Records that write `id` to `key` was acknowledged.
    pub fn acknowledged(&mut self, key: u32, id: u64, now: u64) {
        let writes = &mut self.keys[key as usize];
        if let Some(write) = writes.iter_mut().find(|write| write.id == id) {
            write.ended = now;
        }
        drop_superseded(writes);
    }

    /// Merges in another client's writes.
    pub fn merge(&mut self, other: Self) {
        for (writes, more) in self.keys.iter_mut().zip(other.keys) {
            writes.extend(more);
            drop_superseded(writes);
        }
    }

    /// Returns whether any write to `key` was acknowledged.
    #[must_use]
    pub fn is_written(&self, key: u32) -> bool {
        self.keys[key as usize].iter().any(|write| write.ended != u64::MAX)
    }

    /// Returns whether `found`, the id read from the value of `key`, could be the last write.
    #[must_use]
    pub fn allows(&self, key: u32, found: Option<u64>) -> bool {
        match found {
            Some(id) => self.keys[key as usize].iter().any(|write| write.id == id),
            None => !self.is_written(key),
        }
    }
}

fn drop_superseded(writes: &mut Vec<Write>) {
    let acknowledged = writes.iter().filter(|write| write.ended != u64::MAX);
    let latest = acknowledged.map(|write| write.started).max().unwrap_or(0);
    writes.retain(|write| write.ended >= latest);
}

#[cfg(test)]
mod tests;
