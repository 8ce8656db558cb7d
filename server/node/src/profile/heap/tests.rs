//! Tests of the allocator.
use super::*;
use std::collections::BTreeSet;

/// Regression test: reads of a 6 MB value took gigabytes on a node with a budget of 256 MiB.
#[test]
fn large_blocks_that_another_thread_frees_are_reused() {
    let layout = Layout::array::<u8>(6 << 20).unwrap();
    let allocate_and_free = |_| {
        // SAFETY: the layout is not empty, and the block is freed once.
        let address = unsafe { SampledAllocator.alloc(layout) }.expose_provenance();
        let block = move || std::ptr::with_exposed_provenance_mut(address);
        let free = move || unsafe { SampledAllocator.dealloc(block(), layout) };
        std::thread::spawn(free).join().unwrap();
        address
    };
    let places: BTreeSet<usize> = (0..90).map(allocate_and_free).collect();
    assert!(places.len() <= 16, "{} blocks were in use", places.len());
}
