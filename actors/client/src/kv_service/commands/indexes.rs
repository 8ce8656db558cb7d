//! Commands for secondary indexes. They change only the catalog; the index builder does the rest.
use super::KvService;
use crate::homes::HomeKeeper;
use crate::kv_service::{CallOptions, IndexBuilder, ServiceError};
use std::collections::BTreeMap;
use std::sync::Arc;
use troupe_coprocessor::index::parse_field;
use troupe_types::access::{ClusterLevel, Level, Need};
use troupe_types::key::txn_key;
use troupe_types::pd::homes::Homes;
use troupe_types::pd::indexes::{
    Catalog, CatalogChange, Index, IndexDefinition, IndexState, MAX_DEFINITION_BYTES,
};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::version::{ClusterVersion, Feature};
use troupe_types::{Code, Key, KeyRange};

const MAX_NAME_BYTES: usize = 64;
const MAX_FIELDS: usize = 4;

impl KvService {
    /// Returns the indexes whose prefix the caller may read, including those that are being dropped.
    pub async fn indexes(&self, options: &CallOptions) -> Result<Vec<Index>, ServiceError> {
        Ok(self.visible_catalog(options).await?.indexes)
    }

    /// Returns the index called `name` or the record of its failed build, or fails with `INDEX_NOT_FOUND`.
    pub async fn index(&self, name: &str, options: &CallOptions) -> Result<Index, ServiceError> {
        check_name(name)?;
        find(&self.visible_catalog(options).await?, name)
    }

    /// Starts building an index on the documents with the stored `prefix`, unless it exists.
    ///
    /// # Errors
    /// `INDEX_EXISTS` if another index has the name; `BAD_PARAMETER`, `TOO_LARGE`.
    pub async fn create_index(
        &self,
        name: String,
        prefix: Key,
        fields: &[String],
        options: &CallOptions,
    ) -> Result<Index, ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        self.add_index(define(name, prefix, fields)?, options).await
    }

    /// Like [`Self::create_index`], for an index in which no two documents may have the same value.
    /// If some do already, its build ends in [`IndexState::Failed`].
    ///
    /// # Errors
    /// Also `NOT_SUPPORTED` until every node would enforce the index.
    pub async fn create_unique_index(
        &self,
        name: String,
        prefix: Key,
        fields: &[String],
        options: &CallOptions,
    ) -> Result<Index, ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        let definition = define(name, prefix, fields)?.into_unique();
        if !self.allows_unique_indexes(options).await? {
            let detail = "unique indexes need every node to be upgraded; `troupe ctl cluster` lists the others in held_back_by";
            return Err(ServiceError::new(Code::NotSupported, detail));
        }
        self.add_index(definition, options).await
    }

    /// A node of a new cluster accepts requests before it has learnt the cluster version.
    async fn allows_unique_indexes(&self, options: &CallOptions) -> Result<bool, ServiceError> {
        if self.client.directory.allows(Feature::UniqueIndexes) {
            return Ok(true);
        }
        match self.client.call_pd(PdRequest::Cluster, options.deadline).await? {
            PdReply::Cluster(view) => {
                Ok(ClusterVersion::of(&view.nodes).allows(Feature::UniqueIndexes))
            }
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    async fn add_index(
        &self,
        definition: IndexDefinition,
        options: &CallOptions,
    ) -> Result<Index, ServiceError> {
        let name = definition.plain_name().to_owned();
        let request = PdRequest::ChangeCatalog(Box::new(CatalogChange::Create(definition)));
        find(&self.fetch_catalog(request, options).await?, &name)
    }

    /// Starts dropping an index. Its name is free at once.
    pub async fn drop_index(
        &self,
        name: &str,
        options: &CallOptions,
    ) -> Result<Index, ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        let index = self.index(name, options).await?;
        let change = CatalogChange::Drop { id: index.id };
        self.fetch_catalog(PdRequest::ChangeCatalog(Box::new(change)), options).await?;
        Ok(Index { state: IndexState::Retiring, ..index })
    }

    pub(crate) fn index_builder(&self) -> IndexBuilder {
        let Self { client, oracle, reader, catalog, coordinator, .. } = self.clone();
        IndexBuilder {
            ingester: self.ingester.clone(),
            resolver: self.resolver.clone(),
            client,
            oracle,
            reader,
            catalog,
            coordinator,
            seen: BTreeMap::new(),
            retry_at: BTreeMap::new(),
            ingest_at: BTreeMap::new(),
            private: BTreeMap::new(),
        }
    }

    pub(crate) fn home_keeper(&self) -> HomeKeeper {
        let Self { client, oracle, reader, catalog, coordinator, .. } = self.clone();
        let (seen, retry_at) = Default::default();
        HomeKeeper { client, oracle, reader, catalog, coordinator, seen, retry_at }
    }

    /// Returns the cluster's homes as of at most two seconds ago, or `None` if there are none.
    ///
    /// # Errors
    /// `PD_UNAVAILABLE`.
    pub async fn homes(&self, options: &CallOptions) -> Result<Option<Arc<Homes>>, ServiceError> {
        self.coordinator.homes_at(self.oracle.timestamp(options).await?, options).await
    }

    /// Like [`Self::homes`], but returns what this node has last heard, however long ago.
    #[must_use]
    pub fn known_homes(&self) -> Option<Arc<Homes>> {
        self.catalog.latest().homes.clone()
    }

    /// Renews this node's copy of the catalog, so that commits need not.
    pub(crate) async fn renew_catalog(&self) -> Result<(), ServiceError> {
        self.fetch_catalog(PdRequest::Catalog, &self.client.background_options()).await.map(drop)
    }

    /// Returns the transactional keys for which this node issues timestamps itself.
    #[must_use]
    pub fn local_homes(&self) -> Vec<KeyRange> {
        self.client.lane.homes()
    }

    pub(crate) async fn renew_lane(&self) -> Result<(), ServiceError> {
        crate::lane::renew(&self.client, self.known_homes().as_deref()).await
    }

    async fn visible_catalog(&self, options: &CallOptions) -> Result<Catalog, ServiceError> {
        options.caller.check(Need::AnyKey(Level::Read))?;
        let mut catalog = self.fetch_catalog(PdRequest::Catalog, options).await?;
        catalog
            .indexes
            .retain(|it| options.caller.allows(Need::Range(Level::Read, &it.documents())));
        Ok(catalog)
    }

    async fn fetch_catalog(
        &self,
        request: PdRequest,
        options: &CallOptions,
    ) -> Result<Catalog, ServiceError> {
        let now = self.oracle.timestamp(options).await?;
        Ok(self.catalog.fetch(request, now, options).await?.catalog.clone())
    }
}

fn find(catalog: &Catalog, name: &str) -> Result<Index, ServiceError> {
    let missing =
        || ServiceError::new(Code::IndexNotFound, format!("there is no index called {name}"));
    let failure = || catalog.indexes.iter().find(|it| it.is_failure_of(name));
    catalog.named(name).or_else(failure).cloned().ok_or_else(missing)
}

fn check_name(name: &str) -> Result<(), ServiceError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(invalid(format!(
        "an index name must have 1 to {MAX_NAME_BYTES} letters, digits, hyphens or underscores"
    )))
}

fn define(name: String, prefix: Key, fields: &[String]) -> Result<IndexDefinition, ServiceError> {
    check_name(&name)?;
    assert!(prefix.starts_with(&txn_key(0, b"")), "only the documents of users can be indexed");
    if !(1..=MAX_FIELDS).contains(&fields.len()) {
        return Err(invalid(format!("an index must have 1 to {MAX_FIELDS} fields")));
    }
    if name.len() + prefix.len() + fields.iter().map(String::len).sum::<usize>()
        > MAX_DEFINITION_BYTES
    {
        let detail = format!(
            "the name, prefix and fields of an index may have at most {MAX_DEFINITION_BYTES} bytes together"
        );
        return Err(ServiceError::new(Code::TooLarge, detail));
    }
    let path = |text: &String| {
        parse_field(text).ok_or_else(|| {
            invalid(format!(
                "cannot index `{text}`; name a field, such as `json.city` or `json.user.age`"
            ))
        })
    };
    Ok(IndexDefinition { name, prefix, fields: fields.iter().map(path).collect::<Result<_, _>>()? })
}

fn invalid(detail: String) -> ServiceError {
    ServiceError::new(Code::BadParameter, detail)
}
