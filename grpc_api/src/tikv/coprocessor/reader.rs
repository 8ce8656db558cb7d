//! Reads the ranges of a request page by page, in the order that its task wants.
use super::busy;
use crate::proto::kvrpcpb::KvPair;
use crate::tikv::context::RegionCall;
use crate::tikv::read::Wanted;
use std::collections::VecDeque;
use troupe_actors::client::kv_service::{ExternalScan, ServiceError};
use troupe_tidb::{Task, is_single_row};
use troupe_types::key::successor;
use troupe_types::{Code, KeyRange, Timestamp};

/// Reads start small, so that a query with a low limit reads little, and meets no distant lock.
const FIRST_READ_ROWS: usize = 32;
const MAX_READ_ROWS: usize = 4096;
const READ_BYTES: usize = 1 << 20;

pub(super) struct Reader {
    ranges: VecDeque<KeyRange>,
    ts: Timestamp,
    pub(super) is_reverse: bool,
    keys_only: bool,
    max_rows: usize,
}

pub(super) fn bytes_of<'a>(pairs: impl IntoIterator<Item = &'a KvPair>) -> usize {
    pairs.into_iter().map(|it| it.key.len() + it.value.len()).sum()
}

impl Reader {
    pub(super) fn new(mut ranges: VecDeque<KeyRange>, ts: Timestamp, task: &Task) -> Self {
        let (is_reverse, keys_only) = (task.is_reverse(), !task.needs_values());
        if is_reverse {
            ranges.make_contiguous().reverse();
        }
        Self { ranges, ts, is_reverse, keys_only, max_rows: FIRST_READ_ROWS }
    }

    pub(super) fn has_read_all(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns the next rows. A locked key comes as a pair with an error.
    pub(super) async fn read(&mut self, call: &RegionCall) -> Result<Vec<KvPair>, ServiceError> {
        let (mut pairs, mut bytes) = (Vec::new(), 0);
        // The previous rows are gone.
        call.options.memory.hold(0);
        while !self.ranges.is_empty() && pairs.len() < self.max_rows && bytes < READ_BYTES {
            let room = self.max_rows - pairs.len();
            let is_single = |range: &&KeyRange| is_single_row(&range.start, &range.end);
            let more = match self.ranges.iter().take(room).take_while(is_single).count() {
                0 => self.scan(room, call).await?,
                count => self.look_up(count, call).await?,
            };
            let is_blocked = more.iter().any(|it| it.error.is_some());
            bytes += bytes_of(&more);
            call.options.memory.grow(bytes as u64).map_err(busy)?;
            pairs.extend(more);
            if is_blocked {
                break;
            }
        }
        self.max_rows = MAX_READ_ROWS.min(self.max_rows * 4);
        Ok(pairs)
    }

    async fn scan(&mut self, limit: usize, call: &RegionCall) -> Result<Vec<KvPair>, ServiceError> {
        let Some(range) = self.ranges.pop_front() else { return Ok(Vec::new()) };
        let scan = ExternalScan {
            range: range.clone(),
            limit: limit as u32,
            reverse: self.is_reverse,
            keys_only: self.keys_only,
            step: 1,
            page_bytes: Some(READ_BYTES),
        };
        let pairs = call.pairs(Wanted::Range(scan), self.ts.get()).await?;
        // The scan has counted the stored keys, which can be a little longer.
        let is_full = pairs.len() == limit || bytes_of(&pairs) >= READ_BYTES / 2;
        if let Some(last) = pairs.last()
            && (is_full || last.error.is_some())
        {
            let last = call.view().stored(last.key.clone());
            let rest = match self.is_reverse {
                true => KeyRange::new(range.start, last),
                false => KeyRange::new(successor(&last), range.end),
            };
            if !rest.is_empty() {
                self.ranges.push_front(rest);
            }
        }
        Ok(pairs)
    }

    /// Reads up to `count` ranges of one row each. TiDB sends thousands after it has read an index.
    async fn look_up(
        &mut self,
        mut count: usize,
        call: &RegionCall,
    ) -> Result<Vec<KvPair>, ServiceError> {
        loop {
            let keys = self.ranges.iter().take(count).map(|it| it.start.clone()).collect();
            match call.pairs(Wanted::Keys(keys), self.ts.get()).await {
                Err(error) if error.code == Code::TooLarge && count > 1 => {
                    count = count.div_ceil(8);
                    self.max_rows = count;
                }
                result => {
                    self.ranges.drain(..count);
                    return result;
                }
            }
        }
    }
}
