//! Sends sorted rows to their Regions in pieces, which the leaders turn into files. ADR 33 has the rules.
//!
//! | file | subject |
//! |---|---|
//! | `load` | one call: cuts the rows into pieces, sends them and retries |
//! | `prepare` | splits and scatters a range before a load |
mod load;
mod prepare;

use crate::offload::Offload;
use crate::queries::indexes::CatalogCache;
use crate::routing::RegionClient;
use crate::transactions::oracle::Oracle;
use crate::transactions::resolver::LockResolver;
use crate::{CallOptions, ServiceError};
use std::ops::Range;
use std::sync::Arc;
use troupe_runtime::env::Priority;
use troupe_types::Timestamp;
use troupe_types::ingest::{IngestRow, Precedence};
use troupe_types::version::Feature;

/// How rows are ingested.
#[derive(Clone, Copy, Debug, Default)]
pub struct IngestOptions {
    /// Ignored for raw rows.
    pub precedence: Precedence,
    /// No transactional row commits above this. Raw rows are refused once their leader has seen it pass.
    pub not_after: Option<Timestamp>,
}

/// The outcome of an ingestion that did not fail.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Ingested {
    Done,
    /// The rows need ordinary transactions, for this reason. If an index was created during the call,
    /// some are already written.
    Unsuitable(ServiceError),
}

impl Ingested {
    /// Turns [`Ingested::Unsuitable`] into its error, for a caller that has no other way to write.
    pub fn or_refuse(self) -> Result<(), ServiceError> {
        match self {
            Self::Done => Ok(()),
            Self::Unsuitable(error) => Err(error),
        }
    }
}

/// The positions of the rows that were acknowledged, and the outcome for the others.
pub type CountedIngest = (Vec<Range<usize>>, Result<Ingested, ServiceError>);

/// Ingests rows whose order, sizes and permissions have been checked.
pub(crate) struct Ingester {
    client: Arc<RegionClient>,
    oracle: Arc<Oracle>,
    resolver: Arc<LockResolver>,
    catalog: Arc<CatalogCache>,
    packer: Offload,
}

impl Ingester {
    pub(crate) fn new(
        client: &Arc<RegionClient>,
        oracle: &Arc<Oracle>,
        resolver: &Arc<LockResolver>,
        catalog: &Arc<CatalogCache>,
    ) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            oracle: oracle.clone(),
            resolver: resolver.clone(),
            catalog: catalog.clone(),
            packer: Offload::new(Priority::Low, "pack", 2),
        })
    }

    /// Returns whether every node can apply files.
    pub(crate) fn is_available(&self) -> bool {
        self.client.directory.allows(Feature::BulkData)
    }

    /// Writes those entries of `index` that have not changed since `snapshot`, while it is being filled.
    pub(crate) async fn fill(
        &self,
        index: u64,
        rows: Arc<[IngestRow]>,
        snapshot: Timestamp,
        options: &CallOptions,
    ) -> Result<Ingested, ServiceError> {
        let precedence = Precedence::UnlessChangedSince(snapshot);
        self.load(rows, IngestOptions { precedence, not_after: None }, Some(index), options).await.1
    }

    /// Runs `work`, which visits many rows, on another thread.
    pub(crate) async fn offload<T: Send + 'static>(
        &self,
        options: &CallOptions,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        self.packer.run(&self.client.env, options.deadline, work).await
    }
}
