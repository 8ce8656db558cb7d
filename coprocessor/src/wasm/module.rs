//! Compiles a module and checks its exports.
use super::meter;
use crate::QueryError;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::LazyLock;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use troupe_types::Code;
use wasmtime::ValType::{I32, I64};
use wasmtime::{Config, Engine, ExternType, FuncType, Strategy, WasmFeatures, ensure};

const MAX_BINARY_BYTES: usize = 1 << 20;
/// Lower, because parsing the text format can take quadratic time.
const MAX_TEXT_BYTES: usize = 64 << 10;
/// Modules run on the calling thread's stack, which has 2 MiB.
const MAX_STACK_BYTES: usize = 256 << 10;
const MAX_NAME_BYTES: usize = 64;
/// The compiler's errors may quote the module.
const MAX_ERROR_CHARS: usize = 300;
/// The number of jobs that a module runs at the lowest priority after a trap.
const PENALTY_JOBS: u32 = 100;

/// Created on first use, so that a node without modules installs no signal handlers.
static ENGINE: LazyLock<wasmtime::Result<Engine>> = LazyLock::new(|| {
    let mut config = Config::new();
    config.strategy(Strategy::Winch).cranelift_nan_canonicalization(true);
    config.wasm_features(WasmFeatures::all(), false).wasm_features(meter::FEATURES, true);
    config.consume_fuel(true).operator_cost(meter::costs()).max_wasm_stack(MAX_STACK_BYTES);
    config.wasm_backtrace_max_frames(None).generate_address_map(false);
    // Registered unwind tables make the unwinder take a lock, which could deadlock the profiler's signal handler.
    config.native_unwind_info(false);
    // A memory image would hold a file descriptor, and can be far larger than its module.
    config.memory_init_cow(false);
    Engine::new(&config)
});

/// The SHA-256 hash of a module as it was uploaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest([u8; 32]);

impl Digest {
    /// Hashes a module in either format.
    #[must_use]
    pub fn of(code: &[u8]) -> Self {
        let hash = ring::digest::digest(&ring::digest::SHA256, code);
        Self(hash.as_ref().try_into().expect("invariant: SHA-256 has 32 bytes"))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "sha256:{}", hex::encode(self.0))
    }
}

/// Returns whether `text` can name a module or a function: `[a-z][a-z0-9_]{0,63}`.
#[must_use]
pub fn is_name(text: &str) -> bool {
    text.len() <= MAX_NAME_BYTES
        && text.starts_with(|first: char| first.is_ascii_lowercase())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}

/// A compiled module.
pub struct Module {
    digest: Digest,
    code: Bytes,
    functions: Vec<String>,
    penalty_jobs: AtomicU32,
    pub(super) compiled: wasmtime::Module,
}

impl Module {
    pub(super) fn compile(code: &[u8]) -> Result<Self, QueryError> {
        let engine = ENGINE.as_ref().map_err(|error| QueryError {
            code: Code::Internal,
            detail: format!("this node cannot run WebAssembly: {error:#}"),
        })?;
        Self::build(engine, code).map_err(|error| QueryError {
            code: Code::ModuleInvalid,
            detail: format!("invalid module: {error:#}").chars().take(MAX_ERROR_CHARS).collect(),
        })
    }

    fn build(engine: &Engine, code: &[u8]) -> wasmtime::Result<Self> {
        if code.starts_with(b"\0asm") {
            meter::at_most(code.len(), MAX_BINARY_BYTES, "bytes")?;
        } else {
            ensure!(
                str::from_utf8(code).is_ok(),
                "it is not WebAssembly; with curl, use `-T FILE`, not `-d`"
            );
            meter::at_most(code.len(), MAX_TEXT_BYTES, "bytes of text")?;
        }
        let binary = meter::instrument(&wat::parse_bytes(code)?)?;
        let compiled = wasmtime::Module::from_binary(engine, &binary)?;
        let functions = functions_of(&compiled)?;
        // Copied, so that the cache does not keep a larger network buffer alive.
        let code = Bytes::copy_from_slice(code);
        Ok(Self {
            digest: Digest::of(&code),
            code,
            functions,
            penalty_jobs: AtomicU32::new(0),
            compiled,
        })
    }

    /// Returns the digest of [`Module::code`].
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the module as it was uploaded.
    #[must_use]
    pub fn code(&self) -> &Bytes {
        &self.code
    }

    /// Returns the sorted names of the functions that a query can call.
    #[must_use]
    pub fn functions(&self) -> &[String] {
        &self.functions
    }

    /// Returns whether the module has recently trapped or run out of fuel, and counts one job towards that penalty.
    pub fn serve_penalty(&self) -> bool {
        self.penalty_jobs.try_update(Relaxed, Relaxed, |jobs| jobs.checked_sub(1)).is_ok()
    }

    pub(crate) fn penalise(&self) {
        self.penalty_jobs.store(PENALTY_JOBS, Relaxed);
    }

    pub(crate) fn has_function(&self, name: &str) -> bool {
        self.functions.iter().any(|function| function == name)
    }

    pub(super) fn approximate_bytes(&self) -> usize {
        let image = self.compiled.image_range();
        self.code.len() + (image.end.addr() - image.start.addr())
    }
}

impl fmt::Debug for Module {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Module({})", self.digest)
    }
}

/// Checks the required exports, and lists the functions that a query can call.
fn functions_of(module: &wasmtime::Module) -> wasmtime::Result<Vec<String>> {
    let alloc = FuncType::new(module.engine(), [I32], [I32]);
    let callable = FuncType::new(module.engine(), [I32, I32], [I64]);
    let has_type = |name: &str, wanted: &FuncType| {
        module.get_export(name).is_some_and(|it| it.func().is_some_and(|it| it.matches(wanted)))
    };
    let memory = module.get_export("memory");
    ensure!(matches!(memory, Some(ExternType::Memory(_))), "it must export `memory`");
    ensure!(has_type("alloc", &alloc), "it must export `alloc` with the type (i32) -> i32");
    let names = module.exports().map(|export| export.name().to_owned());
    let mut names: Vec<_> = names.filter(|it| is_name(it) && has_type(it, &callable)).collect();
    ensure!(
        !names.is_empty(),
        "it must export a function with a lower-case name and the type (i32, i32) -> i64"
    );
    names.sort();
    Ok(names)
}
