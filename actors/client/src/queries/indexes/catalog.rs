//! This node's copy of the catalog, which is valid for a span of timestamps (rule 1).
use crate::routing::RegionClient;
use crate::{CallOptions, ServiceError};
use arc_swap::ArcSwap;
use std::sync::Arc;
use tokio::sync::Mutex;
use troupe_types::pd::homes::{Home, Homes};
use troupe_types::pd::indexes::{Catalog, Index, IndexState, is_entry};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{Code, Key, Timestamp};

/// All nodes must agree on this.
pub(crate) const LEASE_MS: u64 = 4000;

pub(super) fn after(ts: Timestamp, ms: u64) -> Timestamp {
    Timestamp::compose(ts.physical_ms() + ms, 0)
}

#[derive(Debug, Default)]
pub(crate) struct CatalogCopy {
    pub(crate) catalog: Catalog,
    /// `None` if the cluster has none.
    pub(crate) homes: Option<Arc<Homes>>,
    /// The last timestamp at which a transaction or query may rely on this copy.
    pub(crate) valid_until: Timestamp,
    /// The indexes under their plain names. To a query, a unique index is like any other.
    plain: Vec<Index>,
}

impl CatalogCopy {
    fn new((catalog, homes): (Catalog, Option<Homes>), valid_until: Timestamp) -> Self {
        let mut plain = catalog.indexes.clone();
        for Index { definition, .. } in &mut plain {
            definition.name = definition.plain_name().to_owned();
        }
        Self { catalog, homes: homes.map(Arc::new), valid_until, plain }
    }

    /// Returns the home of any stored key.
    pub(crate) fn home_of(&self, key: &Key) -> Option<&Home> {
        let has_entry = |it: &&Index| it.entries().contains(key) || it.claims().contains(key);
        let index = is_entry(key).then(|| self.catalog.indexes.iter().find(has_entry)).flatten();
        self.homes.as_ref()?.of(index.map_or(key, |it| &it.definition.prefix))
    }

    /// Returns the indexes that a query at `ts` may use (rule 7).
    pub(crate) fn readable_at(&self, ts: Timestamp) -> impl Iterator<Item = &Index> {
        self.plain.iter().filter(move |index| {
            matches!(index.state, IndexState::Ready { since } if (since..=self.valid_until).contains(&ts))
        })
    }
}

pub(crate) struct CatalogCache {
    client: Arc<RegionClient>,
    latest: ArcSwap<CatalogCopy>,
    /// When the oracle's clock jumps, all commits need a new copy at once. Only one fetches it.
    fetching: Mutex<()>,
}

impl CatalogCache {
    pub(crate) fn new(client: &Arc<RegionClient>) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            latest: ArcSwap::default(),
            fetching: Mutex::default(),
        })
    }

    /// Returns the latest copy, which may have expired.
    pub(crate) fn latest(&self) -> Arc<CatalogCopy> {
        self.latest.load_full()
    }

    /// Like [`Self::valid_at`], but does not ask PD.
    pub(crate) fn cached(&self, ts: Timestamp) -> Option<Arc<CatalogCopy>> {
        // A lane's time stands still while a transaction runs, and its node may not reach PD.
        let margin_ms = if ts.is_in_lane() { 1 } else { LEASE_MS / 2 };
        Some(self.latest()).filter(|copy| after(ts, margin_ms) <= copy.valid_until)
    }

    /// Returns a copy with at least half of its lease left at `ts`, which the oracle must have issued.
    pub(crate) async fn valid_at(
        &self,
        ts: Timestamp,
        options: &CallOptions,
    ) -> Result<Arc<CatalogCopy>, ServiceError> {
        if let Some(copy) = self.cached(ts) {
            return Ok(copy);
        }
        let Some(_turn) = self.client.env.within(options.deadline, self.fetching.lock()).await
        else {
            return Err(ServiceError::new(
                Code::PdUnavailable,
                "the Placement Driver did not send the list of indexes in time",
            ));
        };
        match self.cached(ts) {
            Some(copy) => Ok(copy),
            None => self.fetch(PdRequest::Catalog, ts, options).await,
        }
    }

    /// Sends `request`, and keeps the catalog in the reply. Its lease counts from `ts`, which the oracle must have issued.
    pub(crate) async fn fetch(
        &self,
        request: PdRequest,
        ts: Timestamp,
        options: &CallOptions,
    ) -> Result<Arc<CatalogCopy>, ServiceError> {
        let content = match self.client.call_pd(request, options.deadline).await? {
            PdReply::Catalog(catalog) => (catalog, None),
            PdReply::CatalogAndHomes(both) => (both.0, Some(both.1)),
            other => return Err(ServiceError::unexpected(&other)),
        };
        let copy = Arc::new(CatalogCopy::new(content, after(ts, LEASE_MS)));
        self.latest.rcu(|known| {
            Arc::clone(if known.valid_until > copy.valid_until { known } else { &copy })
        });
        let homes = self.latest().homes.clone();
        let borders = homes.iter().flat_map(|homes| homes.strict().map(|it| homes.nodes_in(it)));
        self.client.directory.set_borders(borders.collect());
        Ok(copy)
    }
}
