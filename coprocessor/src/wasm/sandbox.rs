//! Calls the functions of modules with limited fuel and memory.
use super::{Digest, Module};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use wasmtime::{Instance, Memory, ResourceLimiter, Store, TypedFunc};

pub(super) const MAX_MEMORY_BYTES: usize = 32 << 20;
const MAX_OUTPUT_BYTES: usize = 1 << 20;
/// Output can cost a module nothing, but the caller has to parse and keep it.
const FUEL_PER_OUTPUT_BYTE: u64 = 8;

/// Why a call has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Trap {
    #[error("the module ran out of fuel")]
    OutOfFuel,
    #[error("the module exceeded its memory limit")]
    OutOfMemory,
    #[error("the module overflowed its stack")]
    StackOverflow,
    #[error("the module used an address outside its memory")]
    OutOfBounds,
    #[error("the module returned more than 1 MiB")]
    OutputTooLarge,
    #[error("the module panicked or executed `unreachable`")]
    Unreachable,
    #[error("the module failed with a {0}")]
    Other(wasmtime::Trap),
    /// The host failed, for example to reserve address space.
    #[error("the node could not run the module")]
    Host,
}

impl From<wasmtime::Error> for Trap {
    fn from(error: wasmtime::Error) -> Self {
        match error.downcast_ref() {
            Some(wasmtime::Trap::OutOfFuel) => Self::OutOfFuel,
            Some(wasmtime::Trap::StackOverflow) => Self::StackOverflow,
            Some(wasmtime::Trap::MemoryOutOfBounds) => Self::OutOfBounds,
            Some(wasmtime::Trap::UnreachableCodeReached) => Self::Unreachable,
            Some(other) => Self::Other(*other),
            None => error.downcast_ref().copied().unwrap_or(Self::Host),
        }
    }
}

/// Instances of modules that share fuel and a memory limit. A trap may leave an instance's memory
/// inconsistent, so use a new sandbox after one.
pub(crate) struct Sandbox {
    initial_fuel: u64,
    /// Created by the first call, because most queries use no modules.
    store: Option<Store<MemoryUsed>>,
    instances: BTreeMap<Digest, Exports>,
}

impl Sandbox {
    /// Creates a sandbox. One unit of `fuel` pays for about one instruction.
    pub(crate) fn new(fuel: u64) -> Self {
        Self { initial_fuel: fuel, store: None, instances: BTreeMap::new() }
    }

    /// Passes `input` to one of [`Module::functions`], and returns its output.
    pub(crate) fn call(
        &mut self,
        module: &Module,
        function: &str,
        input: &[u8],
    ) -> Result<&[u8], Trap> {
        let store = self.store.get_or_insert_with(|| {
            let mut store = Store::new(module.compiled.engine(), MemoryUsed(0));
            store.limiter(|used| used);
            store.set_fuel(self.initial_fuel).expect("invariant: the engine meters fuel");
            store
        });
        let exports = match self.instances.entry(module.digest()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(Exports::instantiate(store, module)?),
        };
        let length = u32::try_from(input.len()).map_err(|_| Trap::OutOfMemory)?;
        charge(store, length.into())?;
        let address = exports.alloc.call(&mut *store, length)?;
        exports
            .memory
            .write(&mut *store, address as usize, input)
            .map_err(|_| Trap::OutOfBounds)?;
        let output = exports.function(store, function)?.call(&mut *store, (address, length))?;
        let (address, length) = ((output >> 32) as usize, output as u32 as usize);
        if length > MAX_OUTPUT_BYTES {
            return Err(Trap::OutputTooLarge);
        }
        charge(store, length as u64 * FUEL_PER_OUTPUT_BYTE)?;
        exports.memory.data(&*store).get(address..address + length).ok_or(Trap::OutOfBounds)
    }
}

fn charge(store: &mut Store<MemoryUsed>, fuel: u64) -> Result<(), Trap> {
    let left = store.get_fuel()?.checked_sub(fuel).ok_or(Trap::OutOfFuel)?;
    Ok(store.set_fuel(left)?)
}

type Function = TypedFunc<(u32, u32), u64>;

/// The exports of an instance. They are kept because a lookup costs more than a short call.
struct Exports {
    instance: Instance,
    memory: Memory,
    alloc: TypedFunc<u32, u32>,
    functions: BTreeMap<String, Function>,
}

impl Exports {
    fn instantiate(store: &mut Store<MemoryUsed>, module: &Module) -> Result<Self, Trap> {
        let instance = Instance::new(&mut *store, &module.compiled, &[])?;
        let memory = instance.get_memory(&mut *store, "memory").ok_or(Trap::Host)?;
        let alloc = instance.get_typed_func(store, "alloc")?;
        Ok(Self { instance, memory, alloc, functions: BTreeMap::new() })
    }

    fn function(&mut self, store: &mut Store<MemoryUsed>, name: &str) -> Result<&Function, Trap> {
        if !self.functions.contains_key(name) {
            self.functions.insert(name.to_owned(), self.instance.get_typed_func(store, name)?);
        }
        Ok(&self.functions[name])
    }
}

/// The total size of a sandbox's memories, in bytes. Failed growth traps, so that the error names
/// the cause rather than the module's reaction to it.
struct MemoryUsed(usize);

impl ResourceLimiter for MemoryUsed {
    fn memory_growing(
        &mut self,
        from: usize,
        to: usize,
        _: Option<usize>,
    ) -> wasmtime::Result<bool> {
        self.0 = self.0.saturating_add(to - from);
        if self.0 > MAX_MEMORY_BYTES { Err(Trap::OutOfMemory.into()) } else { Ok(true) }
    }

    fn memory_grow_failed(&mut self, _: wasmtime::Error) -> wasmtime::Result<()> {
        Err(Trap::OutOfMemory.into())
    }

    /// A table is small, and no allowed instruction grows it.
    fn table_growing(&mut self, _: usize, _: usize, _: Option<usize>) -> wasmtime::Result<bool> {
        Ok(true)
    }
}
