//! Responses that describe WebAssembly modules.
use serde::Serialize;
use troupe_actors::client::kv_service::ModuleInfo;
use utoipa::ToSchema;

/// A WebAssembly module.
#[derive(Debug, Serialize, ToSchema)]
pub struct ModuleOut {
    pub name: String,
    /// `sha256:` followed by the hash of the uploaded bytes, in hex.
    pub digest: String,
    /// In bytes, as uploaded.
    pub size: u64,
    /// The exports that a query can call.
    pub functions: Vec<String>,
}

impl From<ModuleInfo> for ModuleOut {
    fn from(ModuleInfo { name, digest, size, functions }: ModuleInfo) -> Self {
        Self { name, digest: digest.to_string(), size, functions }
    }
}

/// All modules, sorted by name.
#[derive(Debug, Serialize, ToSchema)]
pub struct ModulesOut {
    pub items: Vec<ModuleOut>,
}

/// The result of deleting a module.
#[derive(Debug, Serialize, ToSchema)]
pub struct ModuleDeletedOut {
    /// The module's name.
    pub deleted: String,
}
