//! Lists a range by delimiter, as S3 does. The keys that have the delimiter after the prefix are grouped into
//! *folders*. Once a read has ended inside a folder, the next one begins after it.
use crate::error::Problem;
use crate::gate::call::Call;
use crate::services::range::Bounds;
use crate::services::space::{Page, Space};
use troupe_actors::client::kv_service::{ScanOptions, StoppedBy};
use troupe_json::cursor::Place;
use troupe_types::key::prefix_end;
use troupe_types::{Footprint, Key, KeyRange};

/// Rows in a page's first read. Later reads grow among keys, and shrink among folders.
const FIRST_READ: usize = 8;

/// How a scan groups its keys.
#[derive(Clone, Debug)]
pub struct Folders {
    delimiter: Key,
    /// The length of the stored prefix, in which the delimiter does not count.
    base: usize,
}

impl Folders {
    /// Groups the keys within `bounds`.
    ///
    /// # Errors
    /// `BAD_PARAMETER` if the delimiter is empty, `TOO_LARGE`.
    pub fn new(
        call: &Call,
        space: Space,
        bounds: &Bounds,
        delimiter: Key,
    ) -> Result<Self, Problem> {
        if delimiter.is_empty() {
            return Err(Problem::bad_parameter("delimiter", "`delimiter` must not be empty"));
        }
        call.check_key_size(&delimiter)?;
        let base = space.key(call, bounds.prefix.as_deref().unwrap_or_default()).len();
        Ok(Self { delimiter, base })
    }

    /// Returns what a cursor must be bound to.
    pub(crate) fn binding(&self) -> Vec<u8> {
        [&(self.base as u64).to_be_bytes()[..], &self.delimiter[..]].concat()
    }

    /// Returns the folder of a stored key, including the delimiter.
    fn of(&self, key: &Key) -> Option<Key> {
        let at = memchr::memmem::find(key.get(self.base..)?, &self.delimiter)?;
        Some(key.slice(..self.base + at + self.delimiter.len()))
    }

    /// Reads the page that starts at `place`, and its folders. Both count towards the limit on rows.
    pub(crate) async fn page(
        &self,
        call: &Call,
        space: Space,
        mut place: Place,
        scan: ScanOptions,
    ) -> Result<(Page, Vec<Key>), Problem> {
        let env = &call.state.parts.env;
        let half_time = env.now().after(call.deadline().since(env.now()) / 2);
        let (mut rows, mut folders) = (Vec::new(), Vec::new());
        let (mut wanted, mut left, mut max_bytes) =
            (FIRST_READ, scan.limit as usize, scan.max_bytes);
        loop {
            let limit = u32::try_from(wanted.min(left)).unwrap_or(u32::MAX);
            let read = space.scan(call, &place, ScanOptions { limit, max_bytes, ..scan }).await?;
            let (count, before) = (read.rows.len(), rows.len() + folders.len());
            let open = read.rows.last().and_then(|row| self.of(&row.key));
            for row in read.rows {
                // The rows that a folder hides stay charged to the request too.
                max_bytes = max_bytes.saturating_sub(row.footprint());
                match self.of(&row.key) {
                    None => rows.push(row),
                    Some(folder) if folders.last() == Some(&folder) => {}
                    Some(folder) => folders.push(folder),
                }
            }
            let found = rows.len() + folders.len() - before;
            left = left.saturating_sub(found);
            wanted = if found < count { found } else { found * 2 }.max(1);
            let next = match open {
                Some(folder) => read.next.and_then(|next| beyond(&folder, next, scan.reverse)),
                None => read.next,
            };
            let stopped_by = match &next {
                None => StoppedBy::End,
                Some(_) if left == 0 => StoppedBy::Limit,
                Some(_) if max_bytes == 0 || read.stopped_by == StoppedBy::Bytes => {
                    StoppedBy::Bytes
                }
                Some(_) if env.now() >= half_time => StoppedBy::Time,
                Some(next) => {
                    place = next.clone();
                    continue;
                }
            };
            return Ok((Page { rows, next, stopped_by, read_ts: read.read_ts }, folders));
        }
    }
}

/// Returns what remains of `place` after `folder`, in scan direction.
fn beyond(folder: &Key, place: Place, reverse: bool) -> Option<Place> {
    let beyond = match reverse {
        true => KeyRange::new(Key::new(), folder.clone()),
        false => KeyRange::new(prefix_end(folder), Key::new()),
    };
    Some(Place { rest: place.rest.intersect(&beyond)?, ..place })
}
