//! Takes homes from one state to the next. Progress is kept in PD, so any node can take over.
//!
//! ADR 37 has the protocol. The coordinator's side of it is in `coordinator::records`.
use crate::queries::indexes::{CatalogCache, LEASE_MS};
use crate::routing::RegionClient;
use crate::transactions::coordinator::{Coordinator, RECORD_MS, shared_records};
use crate::transactions::oracle::Oracle;
use crate::transactions::reader::SnapshotReader;
use crate::{CallOptions, ScanOptions, ServiceError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::pd::PdRequest;
use troupe_types::pd::homes::{Area, GeoRequest, Home, HomeState};
use troupe_types::{Class, Key, KeyRange, Moment, Timestamp};

const PAGE_ROWS: u32 = 1024;
/// After this long, a step records its progress and the next home gets a turn.
const STEP_TIME: Duration = Duration::from_secs(1);
/// The pause before another look at a removed home that still has rows, such as those of a long lease.
const LEFT_PAUSE: Duration = Duration::from_secs(600);
/// A transaction that began before a home was removed has ended by this much later.
const GRACE_MS: u64 = 60 * 60 * 1000;

pub(crate) struct HomeKeeper {
    pub(crate) client: Arc<RegionClient>,
    pub(crate) oracle: Arc<Oracle>,
    pub(crate) reader: Arc<SnapshotReader>,
    pub(crate) catalog: Arc<CatalogCache>,
    pub(crate) coordinator: Arc<Coordinator>,
    /// For each new home, a timestamp that was taken after seeing it.
    pub(crate) seen: BTreeMap<Area, Timestamp>,
    pub(crate) retry_at: BTreeMap<Area, Moment>,
}

impl HomeKeeper {
    pub(crate) fn has_work(&self) -> bool {
        !self.due().is_empty()
    }

    fn due(&self) -> Vec<Home> {
        let Some(homes) = self.catalog.latest().homes.clone() else { return Vec::new() };
        let needs_work = |home: &&Home| match home.state {
            _ if self.retry_at.get(&home.area).is_some_and(|at| self.client.now() < *at) => false,
            HomeState::Announced | HomeState::Adopting { .. } | HomeState::Leaving => true,
            HomeState::Settled { .. } => false,
            HomeState::Left { at } => is_forgotten(at, self.oracle.cluster_time().get()),
        };
        homes.list.iter().filter(needs_work).cloned().collect()
    }

    /// Takes one step for each home that is arriving or leaving.
    pub(crate) async fn run_round(&mut self) {
        let due = self.due();
        self.seen.retain(|area, _| due.iter().any(|it| it.area == *area));
        self.retry_at.retain(|_, until| self.client.now() < *until);
        for home in &due {
            if let Err(error) = self.step(home).await
                && error.code.class() != Class::Conflict
            {
                let code = error.code.as_str();
                tracing::warn!(
                    home = home.area.0,
                    code,
                    "cannot set up or remove a home; will retry"
                );
                self.retry_at.insert(home.area, self.client.now().after(STEP_TIME));
            }
        }
    }

    async fn step(&mut self, home: &Home) -> Result<(), ServiceError> {
        let options = &self.client.background_options();
        let now = self.oracle.timestamp(options).await?;
        let to = match &home.state {
            HomeState::Announced => {
                // Rule 2: every copy of the catalog without the home has to expire.
                let seen = *self.seen.entry(home.area).or_insert(now);
                if now.physical_ms() <= seen.physical_ms() + LEASE_MS {
                    return Ok(());
                }
                Some(HomeState::Adopting { since: now, next: shared_records().start })
            }
            HomeState::Adopting { since, next } => {
                Some(match self.adopt(home.area, next).await? {
                    Some(next) => HomeState::Adopting { since: *since, next },
                    None => HomeState::Settled { since: *since },
                })
            }
            HomeState::Settled { .. } => return Ok(()),
            HomeState::Leaving => Some(HomeState::Left { at: now }),
            HomeState::Left { at } => {
                if !is_forgotten(*at, now.physical_ms()) || self.has_rows(home, options).await? {
                    self.retry_at.insert(home.area, self.client.now().after(LEFT_PAUSE));
                    return Ok(());
                }
                None
            }
        };
        let advance = GeoRequest::AdvanceHome { area: home.area, from: home.state.clone(), to };
        let options = &self.client.background_options();
        self.client.call_pd(advance.into(), options.deadline).await?;
        self.catalog.fetch(PdRequest::Catalog, now, options).await.map(drop)
    }

    /// Rule 3. Makes `area` point to the shared records from `from` on. Returns where the rest starts.
    async fn adopt(&self, area: Area, from: &Key) -> Result<Option<Key>, ServiceError> {
        let until = self.client.now().after(STEP_TIME);
        let (mut left, mut limit) = (KeyRange::new(from.clone(), shared_records().end), PAGE_ROWS);
        while left.start == *from || self.client.now() < until {
            let options = &self.client.background_options();
            match self.coordinator.adopt_records(area, left.clone(), limit, options).await {
                Ok(Some(rest)) => left = rest,
                Ok(None) => return Ok(None),
                // A smaller page is less likely to meet a request that writes the same record.
                Err(error) if error.code.class() == Class::Conflict && limit > 1 => limit /= 4,
                Err(_) if left.start != *from => break,
                Err(error) => return Err(error),
            }
        }
        Ok(Some(left.start))
    }

    async fn has_rows(&self, home: &Home, options: &CallOptions) -> Result<bool, ServiceError> {
        let scan = ScanOptions { limit: 1, max_bytes: 1 << 20, reverse: false, keys_only: true };
        let mut left = Some(home.records());
        while let Some(range) = left {
            let page = self.reader.scan(range, scan, None, options).await?;
            if !page.rows.is_empty() {
                return Ok(true);
            }
            left = page.rest;
        }
        Ok(false)
    }
}

fn is_forgotten(removed: Timestamp, now_ms: u64) -> bool {
    now_ms > removed.physical_ms() + RECORD_MS + GRACE_MS
}
