//! Point reads of raw keys.
use super::KvService;
use crate::routing::{Causes, Group, Quota};
use crate::{CallOptions, ServedBy, ServiceError};
use troupe_runtime::trace;
use troupe_types::access::Level;
use troupe_types::command::{RawRow, SMALL_VALUE};
use troupe_types::request::RegionTarget;
use troupe_types::{Key, ReadCommand, ReadReply};

impl KvService {
    /// Returns the raw row for `key` and the replica that served it.
    pub async fn raw_get(
        &self,
        key: Key,
        options: &CallOptions,
    ) -> Result<(Option<RawRow>, ServedBy), ServiceError> {
        self.admit_keys(Level::Read, [&key], options)?;
        let options = &self.traced("raw_get", options);
        let (mut causes, held) = (Causes::default(), options.memory.bytes());
        let build = |max_bytes| ReadCommand::RawGet { keys: vec![key.clone()], max_bytes };
        loop {
            match self.client.read_one(&key, build, held, options, &mut causes).await?.into_raw()? {
                Some((ReadReply::Values(mut values), served_by)) if values.len() == 1 => {
                    return Ok((values.pop().flatten(), served_by));
                }
                Some((other, _)) => return Err(ServiceError::unexpected(&other)),
                // A single key cannot span Regions, so only its route has changed. Retry.
                None => {}
            }
        }
    }

    /// Returns the raw rows for `keys`, in request order. Queries Regions concurrently.
    ///
    /// # Errors
    /// The error of the first Region that failed, or `TOO_LARGE`.
    pub async fn raw_batch_get(
        &self,
        keys: Vec<Key>,
        options: &CallOptions,
    ) -> Result<Vec<Option<RawRow>>, ServiceError> {
        self.admit_keys(Level::Read, &keys, options)?;
        self.raw_rows(keys, self.client.read_bytes, options).await
    }

    /// Like [`Self::raw_batch_get`], for a client that cannot be told to ask for fewer keys.
    pub async fn external_raw_get(
        &self,
        keys: Vec<Key>,
        options: &CallOptions,
    ) -> Result<Vec<Option<RawRow>>, ServiceError> {
        self.admit_external_keys(Level::Read, &keys, options).await?;
        self.raw_rows(keys, self.client.allow_unpaged(options), options).await
    }

    /// Reads those of `keys` that need no waiting, from one snapshot of a Region that this node leads.
    /// The others get `None`, and the list may end early.
    #[must_use]
    pub fn raw_gets_at_once(
        &self,
        target: RegionTarget,
        keys: Vec<Key>,
        options: &CallOptions,
    ) -> Vec<Option<Option<RawRow>>> {
        if self.admit_keys(Level::Read, &keys, options).is_err() {
            return Vec::new();
        }
        let max_bytes = SMALL_VALUE.min(self.client.read_bytes);
        let get = |key| ReadCommand::RawGet { keys: vec![key], max_bytes };
        let (gets, tags) = (Vec::from_iter(keys.into_iter().map(get)), options.tags.clone());
        let replies = trace::with_tags(tags, || self.client.local.get_at_once(target, &gets));
        let row = |reply| match reply {
            Some(ReadReply::Values(mut rows)) => rows.pop(),
            _ => None,
        };
        replies.into_iter().map(row).collect()
    }

    async fn raw_rows(
        &self,
        keys: Vec<Key>,
        max_bytes: u64,
        options: &CallOptions,
    ) -> Result<Vec<Option<RawRow>>, ServiceError> {
        let options = &self.traced("raw_batch_get", options);
        let read = |group, quota| self.get_group(&keys, group, quota, options);
        self.client.read_keys(&keys, max_bytes, options, read).await
    }

    async fn get_group(
        &self,
        keys: &[Key],
        mut group: Vec<usize>,
        quota: Quota,
        options: &CallOptions,
    ) -> Result<Group<RawRow>, ServiceError> {
        let wanted: Vec<Key> = group.iter().map(|i| keys[*i].clone()).collect();
        let anchor = wanted[0].clone();
        let command = ReadCommand::RawGet { keys: wanted, max_bytes: quota.bytes };
        let causes = &mut Causes::default();
        let read = self.client.read_within(&anchor, &command, quota, options, causes).await?;
        match read.into_raw()? {
            Some((ReadReply::Values(values), _)) if values.len() <= group.len() => {
                let left = group.split_off(values.len());
                let mut read = Group::unread(left);
                read.is_full = !read.left.is_empty();
                for (i, row) in group.into_iter().zip(values) {
                    let bytes = row.as_ref().map_or(0, |row| row.value.len() as u64);
                    read.add(i, row, bytes);
                }
                Ok(read)
            }
            Some((ReadReply::TooLong(bytes), _)) => Ok(Group::too_long(bytes, group)),
            Some((other, _)) => Err(ServiceError::unexpected(&other)),
            None => Ok(Group::unread(group)),
        }
    }
}
