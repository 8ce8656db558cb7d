//! Finds where memory grows: samples allocations for a while, and reports those that are still live.
//!
//! The allocator must not allocate or wait, so samples go into a fixed table, in which an address can
//! only be in one small group of slots.
#![allow(unsafe_code, reason = "an allocator implements an unsafe trait")]
use super::names::label;
use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::{c_int, c_long};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use troupe_actors::runtime::env::spread;
use troupe_http_api::profile::Profile;

/// Bytes that a thread allocates between samples.
const INTERVAL: usize = 512 << 10;
/// The table has room for several GiB of small allocations.
const SLOTS: usize = 1 << 14;
const GROUP: usize = 8;
const MAX_DEPTH: usize = 47;

/// A thread takes back the blocks that others have freed after allocating this much in large ones.
const COLLECT_INTERVAL: usize = 16 << 20;
const LARGE_BLOCK: usize = 256 << 10;

// Parts of mimalloc that its crate does not export.
unsafe extern "C" {
    safe fn mi_malloc(size: usize) -> *mut u8;
    safe fn mi_collect(force: bool);
    safe fn mi_option_set_default(option: c_int, value: c_long);
}

struct Sample {
    /// The memory that it stands for.
    bytes: AtomicUsize,
    /// Return addresses, innermost first, up to the first 0.
    stack: [AtomicUsize; MAX_DEPTH],
}

static IS_SAMPLING: AtomicBool = AtomicBool::new(false);
/// The allocation in each slot, or 0.
static ADDRESSES: [AtomicUsize; SLOTS] = [const { AtomicUsize::new(0) }; SLOTS];
static SAMPLES: [Sample; SLOTS] = [const {
    Sample { bytes: AtomicUsize::new(0), stack: [const { AtomicUsize::new(0) }; MAX_DEPTH] }
}; SLOTS];

thread_local! {
    /// The bytes allocated since the last sample.
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
    /// The bytes allocated in large blocks since the last collection.
    static UNCOLLECTED: Cell<usize> = const { Cell::new(0) };
}

/// mimalloc, with the sampling behind heap profiles. Requests are allocated on one thread and freed
/// on another, which is slow with libc's allocator.
pub struct SampledAllocator;

/// Returns freed memory to the system after a second, which is four times the option. Much sooner, and
/// each piece of a load would have to fault in the pages of the last one's buffers again.
pub fn keep_freed_memory() {
    const PURGE_DELAY: c_int = 15;
    mi_option_set_default(PURGE_DELAY, 250);
}

/// Returns freed memory to the system now. RocksDB uses libc's allocator, which would never do so.
pub(crate) fn release_freed_memory() {
    mi_collect(true);
    #[cfg(target_env = "gnu")]
    // SAFETY: it only gives up pages that no allocation uses.
    unsafe {
        libc::malloc_trim(0);
    }
}

// SAFETY: mimalloc serves every call with the requested layout. The sampling neither allocates nor unwinds.
unsafe impl GlobalAlloc for SampledAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // Every block is aligned to a word, and asking for an alignment takes a slower path.
        let block = match layout.align() <= align_of::<usize>() {
            true => mi_malloc(layout.size()),
            false => unsafe { MiMalloc.alloc(layout) },
        };
        allocated(block, layout.size())
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        allocated(unsafe { MiMalloc.alloc_zeroed(layout) }, layout.size())
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        allocated(unsafe { MiMalloc.realloc(freed(block), layout, size) }, size)
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(freed(block), layout) }
    }
}

#[inline]
fn allocated(block: *mut u8, size: usize) -> *mut u8 {
    if size >= LARGE_BLOCK {
        collect_after(size);
    }
    if IS_SAMPLING.load(Relaxed) {
        sample(block.addr(), size);
    }
    block
}

#[inline]
fn freed(block: *mut u8) -> *mut u8 {
    if IS_SAMPLING.load(Relaxed) {
        replace(block.addr(), (block.addr(), 0));
    }
    block
}

/// By itself, mimalloc takes back what other threads have freed only once in a hundred large
/// allocations. With values of several megabytes, that is gigabytes.
#[cold]
fn collect_after(size: usize) {
    let total = UNCOLLECTED.get().saturating_add(size);
    UNCOLLECTED.set(if total < COLLECT_INTERVAL { total } else { 0 });
    if total >= COLLECT_INTERVAL {
        mi_collect(false);
    }
}

/// Changes one slot in the group of `address` from `old` to `new`, and returns it.
#[cold]
fn replace(address: usize, (old, new): (usize, usize)) -> Option<usize> {
    let first = spread(address as u64, SLOTS / GROUP) * GROUP;
    let change = |it| (it == old).then_some(new);
    (first..first + GROUP)
        .find(|slot| ADDRESSES[*slot].try_update(Relaxed, Relaxed, change).is_ok())
}

#[cold]
fn sample(address: usize, size: usize) {
    let total = ALLOCATED.get().saturating_add(size);
    ALLOCATED.set(total % INTERVAL);
    if total < INTERVAL {
        return;
    }
    let Some(slot) = replace(address, (0, address)) else { return };
    SAMPLES[slot].bytes.store(total - total % INTERVAL, Relaxed);
    let mut stack = SAMPLES[slot].stack.iter();
    // SAFETY: the unwinder on Linux is thread-safe. The safe function takes a lock that may allocate.
    unsafe {
        backtrace::trace_unsynchronized(|frame| {
            stack.next().map(|it| it.store(frame.ip().addr(), Relaxed)).is_some()
        });
    }
    stack.for_each(|it| it.store(0, Relaxed));
}

/// Returns the bytes that were allocated during `wait` and not freed.
pub(super) fn profile(wait: impl FnOnce()) -> Profile {
    ADDRESSES.iter().for_each(|it| it.store(0, Relaxed));
    IS_SAMPLING.store(true, Relaxed);
    wait();
    IS_SAMPLING.store(false, Relaxed);
    let mut profile = Profile::default();
    for (_, sample) in ADDRESSES.iter().zip(&SAMPLES).filter(|(it, _)| it.load(Relaxed) != 0) {
        let mut names = Vec::new();
        for address in sample.stack.iter().map(|it| it.load(Relaxed)).take_while(|it| *it != 0) {
            let address = std::ptr::without_provenance_mut(address);
            backtrace::resolve(address, |it| {
                names.extend(it.name().and_then(|name| label(&format!("{name:#}"), it.filename())));
            });
        }
        profile.add(names, sample.bytes.load(Relaxed) as u64);
    }
    profile
}

#[cfg(test)]
mod tests;
