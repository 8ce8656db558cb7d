//! Keeps the most recently used modules compiled.
use super::{Digest, Module};
use crate::QueryError;
use bytes::Bytes;
use lru::LruCache;
use parking_lot::Mutex;
use std::sync::Arc;

const MAX_BYTES: usize = 64 << 20;

/// Compiled modules by digest.
#[derive(Debug)]
pub struct ModuleCache {
    modules: Mutex<LruCache<Digest, Arc<Module>>>,
    /// Held while compiling, so that tasks that arrive together compile their module only once.
    compiling: Mutex<()>,
    max_bytes: usize,
}

impl Default for ModuleCache {
    fn default() -> Self {
        Self::new(MAX_BYTES)
    }
}

impl ModuleCache {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { modules: Mutex::new(LruCache::unbounded()), compiling: Mutex::new(()), max_bytes }
    }

    /// Returns a cached module. Never waits for the compiler.
    #[must_use]
    pub fn get(&self, digest: &Digest) -> Option<Arc<Module>> {
        self.modules.lock().get(digest).cloned()
    }

    /// Compiles a module in binary or text format, unless it is cached. May block for seconds.
    ///
    /// # Errors
    /// `MODULE_INVALID`.
    pub fn compile(&self, code: &Bytes) -> Result<Arc<Module>, QueryError> {
        let digest = Digest::of(code);
        if let Some(module) = self.get(&digest) {
            return Ok(module);
        }
        let _compiling = self.compiling.lock();
        if let Some(module) = self.get(&digest) {
            return Ok(module);
        }
        let module = Arc::new(Module::compile(code)?);
        let mut modules = self.modules.lock();
        let mut bytes: usize = modules.iter().map(|(_, it)| it.approximate_bytes()).sum();
        while bytes + module.approximate_bytes() > self.max_bytes
            && let Some((_, oldest)) = modules.pop_lru()
        {
            bytes -= oldest.approximate_bytes();
        }
        modules.put(digest, module.clone());
        Ok(module)
    }
}
