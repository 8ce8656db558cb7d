//! User code as WebAssembly modules. `docs/using/modules.md` describes their interface and limits.
//!
//! | file | subject |
//! |---|---|
//! | `module` | compiles a module and checks its exports |
//! | `meter` | limits the cost of compiling, and makes all work consume fuel |
//! | `cache` | compiled modules by digest |
//! | `sandbox` | calls functions with limited fuel and memory |
mod cache;
mod meter;
mod module;
mod sandbox;

pub use cache::ModuleCache;
pub use module::{Digest, Module, is_name};
pub(crate) use sandbox::{Sandbox, Trap};

#[cfg(test)]
mod tests;
