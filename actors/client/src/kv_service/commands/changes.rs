//! Commands that read the history of either key space.
use super::KvService;
use crate::kv_service::{
    CallOptions, ChangePage, ChangeReader, ScanOptions, ServiceError, Watch, WatchOptions,
};
use troupe_types::access::{Level, Need};
use troupe_types::changes::{Change, ChangeId, HistoryQuery};
use troupe_types::command::SMALL_READ;
use troupe_types::raw_value::RawValue;
use troupe_types::request::RegionTarget;
use troupe_types::txn::LockInfo;
use troupe_types::{Code, Key, KeyRange, RangeSet, Timestamp};

/// A job that has fallen far behind scans its ranges once for this many bytes of ids.
const JOB_LISTING_BYTES: u64 = 64 << 20;

impl KvService {
    /// Returns whether the cluster was created with `cluster.raw-history`.
    #[must_use]
    pub fn keeps_raw_history(&self) -> bool {
        self.client.local.keeps_raw_history()
    }

    /// Checks that the cluster keeps the history of `range`.
    ///
    /// # Errors
    /// `NOT_SUPPORTED`.
    pub fn check_has_history(&self, range: &KeyRange) -> Result<(), ServiceError> {
        if !range.is_raw() || self.keeps_raw_history() {
            return Ok(());
        }
        let detail = "this cluster keeps no history of raw keys; use the kv space, or create a cluster with cluster.raw-history = true";
        Err(ServiceError::new(Code::NotSupported, detail))
    }

    fn admit_history(&self, range: &KeyRange, options: &CallOptions) -> Result<(), ServiceError> {
        options.caller.check(Need::Range(Level::Read, range))?;
        self.check_has_history(range)
    }

    /// Returns a new timestamp, after which changes are cheap to find.
    pub async fn start_of_changes(&self, options: &CallOptions) -> Result<Timestamp, ServiceError> {
        self.history.start_journals(options).await;
        self.timestamp(options).await
    }

    /// Resolves `lock` as garbage collection would: its transaction is rolled back unless it has committed.
    pub async fn break_lock(
        &self,
        lock: &LockInfo,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        options.caller.check(Need::Key(Level::Admin, &lock.key))?;
        self.resolver.resolve_old(vec![lock.clone()], options).await.map(drop)
    }

    /// Opens a watch.
    ///
    /// # Errors
    /// `BAD_PARAMETER` if it starts in the future.
    pub async fn watch(
        &self,
        watch: WatchOptions,
        options: &CallOptions,
    ) -> Result<Watch, ServiceError> {
        self.admit_history(&watch.range, options)?;
        let now = self.start_of_changes(options).await?;
        if watch.from.as_ref().is_some_and(|from| from.newest_before() > now) {
            return Err(ServiceError::new(
                Code::BadParameter,
                "a watch cannot start in the future",
            ));
        }
        if let Some(from) = &watch.from {
            self.history.check_not_given_up(&watch.range, from.newest_before(), options).await?;
        }
        if !watch.with_rows {
            self.keep_writes_above(now, std::slice::from_ref(&watch.range), options).await?;
        }
        Ok(Watch::new(self, watch, now))
    }

    /// Returns whether this node leads `target` at its version, given one of its keys. A watch needs no
    /// leader of its own, but a client that watches each Region does. It sends no message while the lease lasts.
    pub async fn still_leads(
        &self,
        target: RegionTarget,
        key: &Key,
        options: &CallOptions,
    ) -> bool {
        let local = &self.client.local;
        let Some((_, region)) = local.region_of(key) else { return false };
        if (region.id, region.epoch.version) != (target.region, target.epoch.version) {
            return false;
        }
        local.leaseholder(region.id, self.client.now()).is_some()
            || Box::pin(self.find_leader(&region, options))
                .await
                .is_ok_and(|leader| local.has_store(leader.store))
    }

    /// Makes sure that writes to `ranges` which begin from now on commit above `ts`. Only in a home with local
    /// timestamps could they do otherwise, but this node may be the last to hear that a home has them.
    pub async fn keep_writes_above(
        &self,
        ts: Timestamp,
        ranges: &[KeyRange],
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let Some(homes) = self.coordinator.homes_at(ts, options).await? else { return Ok(()) };
        let in_homes =
            |range| homes.list.iter().filter_map(move |it| it.data()[0].intersect(range));
        let parts = RangeSet::new(ranges.iter().flat_map(in_homes));
        // A leader commits above every timestamp at which it has listed changes.
        let from = ChangeId::after(Timestamp(ts.get() - 1));
        let memory = (self.hub.listings.share(), SMALL_READ);
        let mut reader = ChangeReader::new(
            &self.history,
            parts.iter().cloned().collect(),
            (from, false),
            memory,
        );
        while !parts.is_empty() && reader.position().resolved() < ts {
            match reader.read(ts, &options.at_leaders()).await {
                // A drop is running. The caller finds that out with its own first read.
                Err(error) if error.code == Code::SnapshotGone => break,
                read => drop(read?),
            }
        }
        Ok(())
    }

    /// Fails with `SNAPSHOT_GONE` if some of `range` has been given up since `ts`.
    pub async fn check_not_given_up(
        &self,
        range: &KeyRange,
        ts: Timestamp,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.history.check_not_given_up(range, ts, options).await
    }

    /// Returns a reader of the changes in `ranges` from a position on, for the node's own work.
    #[must_use]
    pub fn changes(&self, ranges: Vec<KeyRange>, from: ChangeId, with_old: bool) -> ChangeReader {
        let memory = crate::memory::MemoryLimit::new(JOB_LISTING_BYTES, "jobs").share();
        ChangeReader::new(&self.history, ranges, (from, with_old), (memory, JOB_LISTING_BYTES))
    }

    /// Returns the first rows of `range` at `ts` as changes, of up to about `max_bytes`. There may be none.
    ///
    /// A row of the transactional space has its own version, and a raw row has `ts`. If the cluster keeps no
    /// history of raw keys, it returns their current values.
    pub async fn rows_at(
        &self,
        range: &KeyRange,
        ts: Timestamp,
        max_bytes: u64,
        options: &CallOptions,
    ) -> Result<ChangePage, ServiceError> {
        let scan = ScanOptions { limit: u32::MAX, max_bytes, reverse: false, keys_only: false };
        let put = |ts, key, value, expires_at| Change {
            id: ChangeId { ts, key },
            new: Some(RawValue { value, expires_at }),
            old: None,
        };
        if !range.is_raw() {
            let page = self.txn_scan(range.clone(), scan, Some(ts), options).await?;
            let rows = page
                .rows
                .into_iter()
                .map(|row| put(row.commit_ts, row.key, row.value, row.expires_at));
            return Ok(ChangePage { changes: rows.collect(), rest: page.rest });
        }
        if !self.keeps_raw_history() {
            let page = self.raw_scan(range.clone(), scan, options).await?;
            let rows = page.rows.into_iter().map(|row| put(ts, row.key, row.value, row.expires_at));
            return Ok(ChangePage { changes: rows.collect(), rest: page.rest });
        }
        self.admit_history(range, options)?;
        self.history.page(range, HistoryQuery::RawRows, ts, options).await
    }

    /// Like [`Self::rows_at`], for a copy that must be complete.
    ///
    /// # Errors
    /// `SNAPSHOT_GONE` if some of the range has been dropped since `ts`.
    pub async fn intact_rows_at(
        &self,
        range: &KeyRange,
        ts: Timestamp,
        max_bytes: u64,
        options: &CallOptions,
    ) -> Result<ChangePage, ServiceError> {
        let page = self.rows_at(range, ts, max_bytes, options).await?;
        self.history.check_not_dropped(std::slice::from_ref(range), ts, options).await?;
        Ok(page)
    }

    /// Returns the first keys of `range` that were written after `from` and have another value at `to`, which
    /// PD must have issued. There may be none.
    ///
    /// # Errors
    /// `SNAPSHOT_GONE` if `from` is below the safe point, or some of the range has been dropped or given up since.
    pub async fn diff(
        &self,
        range: &KeyRange,
        (from, to): (Timestamp, Timestamp),
        options: &CallOptions,
    ) -> Result<ChangePage, ServiceError> {
        let page = self.diff_ignoring_drops(range, (from, to), options).await?;
        self.history.check_not_given_up(range, from, options).await?;
        self.history.check_not_dropped(std::slice::from_ref(range), from, options).await?;
        Ok(page)
    }

    /// Like [`Self::diff`], as if dropped rows had never existed.
    pub async fn diff_ignoring_drops(
        &self,
        range: &KeyRange,
        (from, to): (Timestamp, Timestamp),
        options: &CallOptions,
    ) -> Result<ChangePage, ServiceError> {
        self.admit_history(range, options)?;
        let options = &self.traced("diff", &options.at_leaders());
        self.history
            .page(range, HistoryQuery::Diff { from }, to, options)
            .await
            .map_err(|error| options.caller.censor(error))
    }
}
