//! Builds the keys of documents, and finds repeated ones in bounded memory.
//!
//! Each key is compared with its predecessor and with the hashes of the file's first keys. That finds
//! every repetition in a file that is short or sorted. In any other file, a note says what was checked.
use crate::error::{Cause, Error, quoted};
use crate::json::syntax::string_bytes;
use crate::notes::Notes;
use crate::options::Settings;
use std::collections::HashMap;
use xxhash_rust::xxh3::xxh3_64;

/// In place of a field, this stands for a document's position in the file, from 1.
pub(crate) const ROW_NUMBER: &str = "@row";

/// Joins the parts of a key, unless they take more than `max` bytes in JSON.
pub(crate) fn join(
    parts: impl Iterator<Item = Result<String, Error>>,
    line: u64,
    max: usize,
) -> Result<String, Error> {
    let (mut kept, mut bytes) = (Vec::new(), 0);
    for part in parts {
        let part = part?;
        bytes += string_bytes(&part);
        if bytes > max {
            return Err(Error::long_record(line, bytes));
        }
        kept.push(part);
    }
    Ok(kept.join("/"))
}

pub(crate) struct Keys {
    allows_duplicates: bool,
    max: usize,
    /// The line on which each hash first appeared.
    lines: HashMap<u64, u64>,
    previous: Option<(String, u64)>,
    /// Whether the keys have ascended so far as text, and as numbers do: shorter ones first.
    ascends: [bool; 2],
    count: u64,
}

impl Keys {
    pub(crate) fn new(settings: &Settings) -> Self {
        let (allows_duplicates, max) = (settings.allows_duplicates, settings.max_keys);
        let lines = HashMap::new();
        Self { allows_duplicates, max, lines, previous: None, ascends: [true; 2], count: 0 }
    }

    pub(crate) fn held_bytes(&self) -> usize {
        const BYTES_PER_KEY: usize = 20;
        let previous = self.previous.as_ref().map_or(0, |(key, _)| key.len());
        self.lines.capacity() * BYTES_PER_KEY + previous
    }

    /// Returns the value of [`ROW_NUMBER`] for the next key.
    pub(crate) fn row_number(&self) -> String {
        (self.count + 1).to_string()
    }

    /// Checks and returns the next document's key.
    pub(crate) fn add(
        &mut self,
        key: String,
        line: u64,
        notes: &mut Notes,
    ) -> Result<String, Error> {
        self.count += 1;
        if key.strip_suffix(".0").is_some_and(|whole| whole.parse::<i64>().is_ok()) {
            notes.add("fraction", line, || format!("the key {} keeps its `.0`", quoted(&key)));
        }
        if self.allows_duplicates {
            return Ok(key);
        }
        let hash = xxh3_64(key.as_bytes());
        let mut first = self.lines.get(&hash).copied();
        if let Some((previous, its_line)) = &self.previous {
            first = first.or((*previous == key).then_some(*its_line));
            self.ascends[0] &= *previous < key;
            self.ascends[1] &= (previous.len(), previous) < (key.len(), &key);
        }
        if let Some(first) = first {
            let message = format!(
                "the key {} is also on line {first}; use a unique --key, such as several fields or \
                 {ROW_NUMBER}, or keep the later document with --duplicates last",
                quoted(&key)
            );
            return Err(Error::new(line, Cause::Option("duplicates"), message));
        }
        if self.lines.len() < self.max {
            self.lines.insert(hash, line);
        } else if self.ascends == [false; 2] {
            let text = || {
                format!(
                    "the file is not sorted, so only its first {} keys were checked for repetition; \
                     of two later documents with one key, the last is kept",
                    self.max
                )
            };
            notes.add("unchecked", line, text);
        }
        self.previous = Some((key.clone(), line));
        Ok(key)
    }
}
