//! How many requests a node accepts.
use super::*;
use troupe_config::Config;

fn fill(backlog: &Backlog, ranges: usize) -> Vec<Arc<MemoryShare>> {
    let range = KeyRange { start: vec![0; 19].into(), end: vec![1; 19].into() };
    let bytes = footprint(&Request { ranges: vec![range; ranges], ..Default::default() });
    std::iter::from_fn(|| backlog.reserve(bytes).ok()).take(100_000).collect()
}

#[test]
fn requests_are_limited_by_number_and_by_size() {
    let backlog = Backlog::new(&Config::default().limits);
    assert_eq!(fill(&backlog, 1).len(), 8192);
    assert_eq!(fill(&backlog, 25_000).len(), 38);
    let huge = backlog.reserve(u64::MAX).unwrap();
    assert!(fill(&backlog, 1).is_empty());
    drop(huge);
    assert!(backlog.reserve(0).is_ok());
}
