//! Conditional writes and TTL updates of single raw keys.
//!
//! A small command can copy a value of several MiB, on every replica or into its reply. It is
//! therefore first sent with the limit [`SMALL_VALUE`]. If the value is larger, the command has no
//! effect, and is resent with a higher limit once memory has been reserved for the value.
use super::KvService;
use crate::routing::{Causes, MAX_CONCURRENT_COMMANDS, RequestOutcome};
use crate::{CallOptions, ServiceError, Swapped};
use futures::StreamExt;
use troupe_types::access::Level;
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
        options: &CallOptions,
    ) -> Result<Swapped, ServiceError> {
        self.admit_change(&key, &change, options)?;
        self.limits.check(&key, expect.value_bytes())?;
        let options = &self.traced("raw_cas", options);
        self.compare_and_swap(&key, &expect, &change, max_copied, options).await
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
        options: &CallOptions,
    ) -> Result<Swapped, ServiceError> {
        self.admit_keys(Level::Write, [&key], options)?;
        let options = &self.traced("raw_touch", options);
        self.touch(&key, &expect, expires_at, SMALL_VALUE, options).await
    }

    /// Sets the expiry of each key independently and returns whether it exists. Values larger than
    /// [`SMALL_VALUE`] are rewritten one at a time, up to `limits.read-bytes` in total.
    pub async fn raw_touch_many(
        &self,
        keys: Vec<Key>,
        expires_at: Option<UnixMillis>,
        options: &CallOptions,
    ) -> Vec<(Key, Result<bool, ServiceError>)> {
        let admitted = self.admit_keys(Level::Write, &keys, options);
        if let Err(error) = admitted.and(self.oracle.wait_for_clock(options).await) {
            return keys.into_iter().map(|key| (key, Err(error.clone()))).collect();
        }
        let options = &self.traced("raw_touch", options);
        let (expect, change) = (RawExpectation::Present, RawChange::Touch { expires_at });
        let small = |key: Key| async {
            let swapped = self.compare_and_swap(&key, &expect, &change, SMALL_VALUE, options).await;
            (key, swapped)
        };
        let first = futures::stream::iter(keys).map(small).buffered(MAX_CONCURRENT_COMMANDS);
        let first: Vec<_> = first.collect().await;
        let (mut done, mut written) = (Vec::with_capacity(first.len()), 0);
        for (key, mut swapped) in first {
            if let Ok((_, Found::TooLong(bytes), _)) = swapped {
                written += bytes;
                swapped = match written <= self.client.read_bytes {
                    true => self.touch(&key, &expect, expires_at, bytes, options).await,
                    false => Err(self.touch_limit_error()),
                };
            }
            done.push((key, swapped.map(|(has_value, ..)| has_value)));
        }
        done
    }

    /// Sets the expiry of `key`, raising `max_copied` until the value fits.
    async fn touch(
        &self,
        key: &Key,
        expect: &RawExpectation,
        expires_at: Option<UnixMillis>,
        mut max_copied: u64,
        options: &CallOptions,
    ) -> Result<Swapped, ServiceError> {
        let change = RawChange::Touch { expires_at };
        loop {
            let swapped = self.compare_and_swap(key, expect, &change, max_copied, options).await?;
            let Found::TooLong(bytes) = swapped.1 else { return Ok(swapped) };
            max_copied = bytes;
        }
    }

    fn touch_limit_error(&self) -> ServiceError {
        let detail = format!(
            "changing a time to live rewrites the value; one request can rewrite at most {} bytes of large values \
             (limits.read-bytes); send fewer keys",
            self.client.read_bytes
        );
        ServiceError::new(Code::TooLarge, detail)
    }

    async fn compare_and_swap(
        &self,
        key: &Key,
        expect: &RawExpectation,
        change: &RawChange,
        max_copied: u64,
        options: &CallOptions,
    ) -> Result<Swapped, ServiceError> {
        self.oracle.wait_for_clock(options).await?;
        if max_copied > SMALL_VALUE {
            self.client.reserve_memory(0, max_copied, options).await?;
        }
        let command = WriteCommand::RawCompareAndSwap {
            key: key.clone(),
            expect: expect.clone(),
            change: change.clone(),
            now: self.client.env.clock.unix(),
            max_copied,
        };
        let body = RegionBody::Write(command);
        let mut causes = Causes::default();
        loop {
            match self.client.send_to_leader(key, &body, options, &mut causes).await? {
                RequestOutcome::Reply(
                    RegionReply::Write(WriteReply::Swapped { succeeded, found }),
                    served_by,
                ) => {
                    return Ok((succeeded, found, served_by));
                }
                RequestOutcome::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                // A single key cannot span Regions, so only its route has changed. Retry.
                RequestOutcome::Moved => {}
            }
        }
    }
}
