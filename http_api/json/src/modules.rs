//! Responses that describe WebAssembly modules.
use serde::Serialize;
use troupe_types::report::query::ModuleReport;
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

impl<M: Into<ModuleReport>> From<M> for ModuleOut {
    fn from(module: M) -> Self {
        let ModuleReport { name, digest, size, functions } = module.into();
        Self { name, digest, size, functions }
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
