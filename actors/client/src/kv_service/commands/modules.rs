//! Commands for WebAssembly modules. A module sees the data of everyone who calls it, so only
//! administrators may change one.
use super::KvService;
use crate::kv_service::{CallOptions, ModuleInfo, ServiceError};
use bytes::Bytes;
use troupe_types::access::{ClusterLevel, Level, Need};

impl KvService {
    /// Compiles a module and stores it, replacing any module with the same name.
    ///
    /// # Errors
    /// `MODULE_INVALID`, or `TOO_LARGE` if the cluster has too many modules.
    pub async fn put_module(
        &self,
        name: &str,
        code: Bytes,
        options: &CallOptions,
    ) -> Result<ModuleInfo, ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        self.modules.put(name, code, &self.traced("put_module", options).at_leaders()).await
    }

    /// Deletes a module. Queries at earlier snapshots can still call it.
    ///
    /// # Errors
    /// `MODULE_NOT_FOUND`.
    pub async fn delete_module(
        &self,
        name: &str,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        self.modules.delete(name, &self.traced("delete_module", options)).await
    }

    /// Describes a module.
    ///
    /// # Errors
    /// `MODULE_NOT_FOUND`.
    pub async fn module(
        &self,
        name: &str,
        options: &CallOptions,
    ) -> Result<ModuleInfo, ServiceError> {
        options.caller.check(Need::AnyKey(Level::Read))?;
        self.modules.get(name, options).await.map_err(|error| options.caller.censor(error))
    }

    /// Returns a module as it was uploaded.
    ///
    /// # Errors
    /// `MODULE_NOT_FOUND`.
    pub async fn module_code(
        &self,
        name: &str,
        options: &CallOptions,
    ) -> Result<Bytes, ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        self.modules.code(name, options).await
    }

    /// Lists all modules, sorted by name.
    pub async fn modules(&self, options: &CallOptions) -> Result<Vec<ModuleInfo>, ServiceError> {
        options.caller.check(Need::AnyKey(Level::Read))?;
        self.modules.list(options).await.map_err(|error| options.caller.censor(error))
    }
}
