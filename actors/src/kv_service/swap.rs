//! Conditional writes and TTL updates of single raw keys.
//!
//! A small command can copy a value of several MiB, on every replica or into its reply. It is
//! therefore first sent with the limit [`SMALL_VALUE`]. If the value is larger, the command has no
//! effect, and is resent with a higher limit once memory has been reserved for the value.
use super::api::{CallOptions, Inner, KvService, ServiceError, Swapped};
use super::ask::RequestOutcome;
use super::core::Causes;
use super::reads::MAX_CONCURRENT_COMMANDS;
use futures::StreamExt;
use troupe_types::command::{Found, RawChange, RawExpectation, SMALL_VALUE};
use troupe_types::request::{RegionBody, RegionReply};
use troupe_types::{Code, Key, UnixMillis, WriteCommand, WriteReply};

impl KvService {
    /// Applies `change` if `key` matches `expect`. If the current value exceeds `max_copied` bytes,
    /// nothing is changed ([`Found::TooLong`]). If `max_copied` is 0, only the value's hash is
    /// returned.
    ///
    /// # Errors
    /// After `OUTCOME_UNKNOWN`, the change may have been applied.
    pub async fn raw_cas(
        &self,
        key: Key,
        expect: RawExpectation,
        change: RawChange,
        max_copied: u64,
        o: &CallOptions,
    ) -> Result<Swapped, ServiceError> {
        let o = &self.0.traced("raw_cas", o);
        self.0.swap(&key, &expect, &change, max_copied, o).await
    }

    /// Sets the expiry of `key` if it matches `expect`. Like [`KvService::raw_cas`], but returns
    /// only the value's hash, whatever its size.
    ///
    /// # Errors
    /// After `OUTCOME_UNKNOWN`, the change may have been applied.
    pub async fn raw_touch(
        &self,
        key: Key,
        expect: RawExpectation,
        expires_at: Option<UnixMillis>,
        o: &CallOptions,
    ) -> Result<Swapped, ServiceError> {
        let o = &self.0.traced("raw_touch", o);
        self.0.touch(&key, &expect, expires_at, SMALL_VALUE, o).await
    }

    /// Sets the expiry of each key independently and returns whether it exists. Values larger than
    /// [`SMALL_VALUE`] are rewritten one at a time, up to [`super::ServiceParts::read_bytes`] in total.
    pub async fn raw_touch_many(
        &self,
        keys: Vec<Key>,
        expires_at: Option<UnixMillis>,
        o: &CallOptions,
    ) -> Vec<(Key, Result<bool, ServiceError>)> {
        let o = &self.0.traced("raw_touch", o);
        let (expect, change) = (RawExpectation::Present, RawChange::Touch { expires_at });
        let small = |key: Key| async {
            let swapped = self.0.swap(&key, &expect, &change, SMALL_VALUE, o).await;
            (key, swapped)
        };
        let first = futures::stream::iter(keys).map(small).buffered(MAX_CONCURRENT_COMMANDS);
        let first: Vec<_> = first.collect().await;
        let (mut done, mut written) = (Vec::with_capacity(first.len()), 0);
        for (key, mut swapped) in first {
            if let Ok((_, Found::TooLong(bytes), _)) = swapped {
                written += bytes;
                swapped = match written <= self.0.parts.read_bytes {
                    true => self.0.touch(&key, &expect, expires_at, bytes, o).await,
                    false => Err(self.0.too_much_to_touch()),
                };
            }
            done.push((key, swapped.map(|(has_value, ..)| has_value)));
        }
        done
    }
}

impl Inner {
    /// Sets the expiry of `key`, raising `max_copied` until the value fits.
    async fn touch(
        &self,
        key: &Key,
        expect: &RawExpectation,
        expires_at: Option<UnixMillis>,
        mut max_copied: u64,
        o: &CallOptions,
    ) -> Result<Swapped, ServiceError> {
        let change = RawChange::Touch { expires_at };
        loop {
            let swapped = self.swap(key, expect, &change, max_copied, o).await?;
            let Found::TooLong(bytes) = swapped.1 else { return Ok(swapped) };
            max_copied = bytes;
        }
    }

    fn too_much_to_touch(&self) -> ServiceError {
        let detail = format!(
            "changing a time to live rewrites the value; one request can rewrite at most {} bytes of large values \
             (limits.read-bytes); send fewer keys",
            self.parts.read_bytes
        );
        ServiceError::new(Code::TooLarge, detail, &Causes::default())
    }

    async fn swap(
        &self,
        key: &Key,
        expect: &RawExpectation,
        change: &RawChange,
        max_copied: u64,
        o: &CallOptions,
    ) -> Result<Swapped, ServiceError> {
        if max_copied > SMALL_VALUE {
            self.reserve_memory(0, max_copied, o).await?;
        }
        let command = WriteCommand::RawCompareAndSwap {
            key: key.clone(),
            expect: expect.clone(),
            change: change.clone(),
            now: self.parts.env.clock.unix(),
            max_copied,
        };
        let body = RegionBody::Write(command);
        let mut causes = Causes::default();
        loop {
            match self.ask(key, &body, o, &mut causes).await? {
                RequestOutcome::Reply(
                    RegionReply::Write(WriteReply::Swapped { succeeded, found }),
                    by,
                ) => {
                    return Ok((succeeded, found, by));
                }
                RequestOutcome::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                // A single key cannot span Regions, so only its route has changed. Retry.
                RequestOutcome::Moved => {}
            }
        }
    }
}
