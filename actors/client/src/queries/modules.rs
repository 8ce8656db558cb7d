//! Stores WebAssembly modules as transactional rows, so that a query sees them as of its snapshot.
//!
//! | row | value |
//! |---|---|
//! | `module/NAME` | a [`ModuleInfo`], which every query that calls the module reads |
//! | `module-code/NAME` | the module, which a node reads only if it has not cached that digest |
//! | `module-guard` | empty; every upload writes it, so that concurrent ones cannot exceed the limit |
use crate::offload::Offload;
use crate::routing::RegionClient;
use crate::transactions::coordinator::Coordinator;
use crate::transactions::reader::SnapshotReader;
use crate::{CallOptions, ScanOptions, ServiceError};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::sync::Semaphore;
use troupe_coprocessor::wasm::{Digest, Module, ModuleCache, is_name};
use troupe_runtime::env::Priority;
use troupe_types::command::SMALL_READ;
use troupe_types::key::{COORDINATOR_KEYSPACE, txn_key};
use troupe_types::report::query::ModuleReport;
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{Comparison, Condition, OneShot, TxnCompare, TxnOp};
use troupe_types::{Code, Key, KeyRange, Timestamp, codec};

const MAX_MODULES: u32 = 64;
/// Maximum number of requests that wait for the compiler.
const MAX_QUEUED: usize = 32;

/// Describes a stored module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModuleInfo {
    pub name: String,
    pub digest: Digest,
    /// In bytes, as uploaded.
    pub size: u64,
    pub functions: Vec<String>,
}

impl From<ModuleInfo> for ModuleReport {
    fn from(ModuleInfo { name, digest, size, functions }: ModuleInfo) -> Self {
        Self { name, digest: digest.to_string(), size, functions }
    }
}

pub(crate) struct Modules {
    client: Arc<RegionClient>,
    reader: Arc<SnapshotReader>,
    coordinator: Arc<Coordinator>,
    cache: Arc<ModuleCache>,
    /// Compiling can take seconds, so it does not share a thread with other work.
    compiler: Offload,
    queue: Arc<Semaphore>,
}

impl Modules {
    pub(crate) fn new(
        client: &Arc<RegionClient>,
        reader: &Arc<SnapshotReader>,
        coordinator: &Arc<Coordinator>,
    ) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            reader: reader.clone(),
            coordinator: coordinator.clone(),
            cache: Arc::default(),
            compiler: Offload::new(Priority::Low, "compile", 1),
            queue: Arc::new(Semaphore::new(MAX_QUEUED)),
        })
    }

    /// Returns the module that a query at the timestamp `at` calls by `name`.
    pub(crate) async fn load(
        &self,
        name: &str,
        at: Timestamp,
        options: &CallOptions,
    ) -> Result<Arc<Module>, ServiceError> {
        let info = info_of(&self.read_at(info_key(name), name, at, options).await?)?;
        if let Some(module) = self.cache.get(&info.digest) {
            return Ok(module);
        }
        self.compile(self.read_at(code_key(name), name, at, options).await?.value, options).await
    }

    pub(crate) async fn put(
        &self,
        name: &str,
        code: Bytes,
        options: &CallOptions,
    ) -> Result<ModuleInfo, ServiceError> {
        check_name(name)?;
        let module = self.compile(code.clone(), options).await?;
        let info = ModuleInfo {
            name: name.to_owned(),
            digest: module.digest(),
            size: code.len() as u64,
            functions: module.functions().to_vec(),
        };
        let rows = [
            (info_key(name), codec::encode(&info).into()),
            (code_key(name), code),
            (guard_key(), Bytes::new()),
        ];
        let puts = rows.map(|(key, value)| TxnOp::Put { key, value, ttl_ms: None });
        loop {
            let has_room = self.check_room(name, options).await?;
            if self.write_if(has_room, puts.to_vec(), options).await? {
                return Ok(info);
            }
        }
    }

    pub(crate) async fn delete(
        &self,
        name: &str,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        check_name(name)?;
        let exists = TxnCompare { key: info_key(name), condition: Condition::Exists(true) };
        let deletes = [info_key(name), code_key(name)].map(|key| TxnOp::Delete { key });
        let existed = self.write_if(exists, deletes.into(), options).await?;
        if existed { Ok(()) } else { Err(not_found(name)) }
    }

    pub(crate) async fn get(
        &self,
        name: &str,
        options: &CallOptions,
    ) -> Result<ModuleInfo, ServiceError> {
        check_name(name)?;
        let (row, _) = self.reader.get(info_key(name), None, options).await?;
        info_of(&row.ok_or_else(|| not_found(name))?)
    }

    pub(crate) async fn code(
        &self,
        name: &str,
        options: &CallOptions,
    ) -> Result<Bytes, ServiceError> {
        check_name(name)?;
        let (row, _) = self.reader.get(code_key(name), None, options).await?;
        Ok(row.ok_or_else(|| not_found(name))?.value)
    }

    pub(crate) async fn list(
        &self,
        options: &CallOptions,
    ) -> Result<Vec<ModuleInfo>, ServiceError> {
        let scan = ScanOptions {
            limit: MAX_MODULES,
            max_bytes: SMALL_READ,
            reverse: false,
            keys_only: false,
        };
        let (mut rows, mut rest, mut at) =
            (Vec::new(), Some(KeyRange::prefix(&info_key(""))), None);
        while let Some(range) = rest {
            let page = self.reader.scan(range, scan, at, options).await?;
            rows.extend(page.rows);
            (rest, at) = (page.rest, Some(page.read_ts));
        }
        rows.iter().map(info_of).collect()
    }

    /// Checks that `name` fits within the limit. Returns a condition that holds until the next upload.
    async fn check_room(
        &self,
        name: &str,
        options: &CallOptions,
    ) -> Result<TxnCompare, ServiceError> {
        let (guard, _) = self.reader.get(guard_key(), None, options).await?;
        let others = self.list(options).await?.iter().filter(|it| it.name != name).count();
        if others >= MAX_MODULES as usize {
            let detail =
                format!("a cluster can have at most {MAX_MODULES} modules; delete one first");
            return Err(ServiceError::new(Code::TooLarge, detail));
        }
        let unchanged = |row: TxnRow| Condition::Version(Comparison::Eq, row.commit_ts);
        Ok(TxnCompare {
            key: guard_key(),
            condition: guard.map_or(Condition::Exists(false), unchanged),
        })
    }

    async fn read_at(
        &self,
        key: Key,
        name: &str,
        at: Timestamp,
        options: &CallOptions,
    ) -> Result<TxnRow, ServiceError> {
        let mut rows = self.reader.read_rows(&[key], &self.reader.context(at), options).await?;
        rows.pop().flatten().ok_or_else(|| {
            let detail = format!("module `{name}` does not exist in the query's snapshot");
            ServiceError::new(Code::PlanInvalid, detail)
        })
    }

    async fn write_if(
        &self,
        condition: TxnCompare,
        then: Vec<TxnOp>,
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let request = OneShot { conditions: vec![condition], then, ..OneShot::default() };
        Ok(self.coordinator.run_one_shot(request, options).await?.succeeded)
    }

    async fn compile(
        &self,
        code: Bytes,
        options: &CallOptions,
    ) -> Result<Arc<Module>, ServiceError> {
        let busy =
            |_| ServiceError::new(Code::ServerBusy, "too many modules are waiting to be compiled");
        let permit = self.queue.clone().try_acquire_owned().map_err(busy)?;
        let cache = self.cache.clone();
        let work = move || {
            // The work stays in the queue even if its request times out.
            let _permit = permit;
            cache.compile(&code)
        };
        Ok(self.compiler.run(&self.client.env, options.deadline, work).await??)
    }
}

fn info_key(name: &str) -> Key {
    txn_key(COORDINATOR_KEYSPACE, format!("module/{name}").as_bytes())
}

fn code_key(name: &str) -> Key {
    txn_key(COORDINATOR_KEYSPACE, format!("module-code/{name}").as_bytes())
}

fn guard_key() -> Key {
    txn_key(COORDINATOR_KEYSPACE, b"module-guard")
}

fn info_of(row: &TxnRow) -> Result<ModuleInfo, ServiceError> {
    codec::decode(&row.value)
        .map_err(|_| ServiceError::new(Code::Corruption, "cannot decode the module record"))
}

fn check_name(name: &str) -> Result<(), ServiceError> {
    let detail = "a module's name must match [a-z][a-z0-9_]* and have at most 64 characters";
    if is_name(name) { Ok(()) } else { Err(ServiceError::new(Code::BadParameter, detail)) }
}

fn not_found(name: &str) -> ServiceError {
    ServiceError::new(Code::ModuleNotFound, format!("module `{name}` does not exist"))
}
