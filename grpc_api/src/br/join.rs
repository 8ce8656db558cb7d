//! Merges the files of a restore, and joins commit records with their values.
use super::record::{Family, Write};
use super::rewrite::{Rewrite, Version};
use super::table::{ReadAt, TableReader};
use super::{Result, invalid};
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The limit for the open files of one column family. Files of a backup do not overlap, so one is open at a time.
/// It leaves room for the largest block.
const MAX_OPEN_BYTES: usize = 256 << 20;

pub(super) struct Input {
    pub(super) read: ReadAt,
    pub(super) size: u64,
    pub(super) family: Family,
    pub(super) rewrite: Rewrite,
    /// No wanted key is lower. The file stays closed until the merge gets there.
    pub(super) first_key: Bytes,
}

/// The entries of several files, in order.
pub(super) struct Merge {
    /// The lowest comes last.
    closed: Vec<Input>,
    /// `None` once a file has ended.
    open: Vec<Option<(TableReader, Rewrite)>>,
    /// The next entry of each open file, with the file's position in `open`.
    heads: BinaryHeap<Reverse<(Version, usize, Bytes)>>,
    memory: usize,
}

impl Merge {
    pub(super) fn new(mut closed: Vec<Input>) -> Self {
        closed.sort_by_key(|it| Reverse(it.first_key.clone()));
        Self { closed, open: Vec::new(), heads: BinaryHeap::new(), memory: 0 }
    }

    fn refill(&mut self, file: usize) -> Result<()> {
        let Some((table, rewrite)) = &mut self.open[file] else { return Ok(()) };
        self.memory -= table.memory();
        match rewrite.next_in(table)? {
            Some((version, value)) => {
                self.memory += table.memory();
                self.heads.push(Reverse((version, file, value)));
            }
            None => self.open[file] = None,
        }
        if self.memory > MAX_OPEN_BYTES {
            return Err(invalid("too many files overlap; ingest fewer at a time"));
        }
        Ok(())
    }

    pub(super) fn pop(&mut self) -> Result<Option<(Version, Bytes)>> {
        while let Some(input) = self.closed.pop_if(|it| {
            self.heads.peek().is_none_or(|Reverse(((key, _), ..))| it.first_key <= *key)
        }) {
            let table = TableReader::open(input.read, input.size)?;
            self.memory += table.memory();
            self.open.push(Some((table, input.rewrite)));
            self.refill(self.open.len() - 1)?;
        }
        let Some(Reverse((version, file, value))) = self.heads.pop() else { return Ok(None) };
        self.refill(file)?;
        Ok(Some((version, value)))
    }
}

pub(super) struct Join {
    writes: Merge,
    values: Merge,
    last_key: Option<Bytes>,
}

impl Join {
    pub(super) fn new(inputs: Vec<Input>) -> Result<Self> {
        let (writes, values): (Vec<_>, Vec<_>) =
            inputs.into_iter().partition(|it| it.family == Family::Write);
        if writes.is_empty() && !values.is_empty() {
            return Err(invalid(
                "a `default` file must be ingested together with its `write` file",
            ));
        }
        Ok(Self { writes: Merge::new(writes), values: Merge::new(values), last_key: None })
    }

    /// Returns the next key and its newest value, which is `None` for a deletion.
    pub(super) fn next_row(&mut self) -> Result<Option<(Bytes, Option<Bytes>)>> {
        while let Some(((key, _), record)) = self.writes.pop()? {
            let is_newest = self.last_key.as_ref() != Some(&key);
            let value = match Write::decode(&record)?.filter(|_| is_newest) {
                Some((Write::Short(value), _)) => Some(Bytes::copy_from_slice(value)),
                Some((Write::Long, start_ts)) => {
                    Some(self.value(&(key.clone(), Reverse(start_ts)))?)
                }
                Some((Write::Delete, _)) => None,
                None => continue,
            };
            self.last_key = Some(key.clone());
            return Ok(Some((key, value)));
        }
        Ok(None)
    }

    fn value(&mut self, wanted: &Version) -> Result<Bytes> {
        while let Some((version, value)) = self.values.pop()?.filter(|(it, _)| it <= wanted) {
            if version == *wanted {
                return Ok(value);
            }
        }
        let key = hex::encode(&wanted.0);
        Err(invalid(format!("no `default` file has the value of key {key:.200}")))
    }
}
