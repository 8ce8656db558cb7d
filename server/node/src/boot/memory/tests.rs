//! Tests the order in which a node gives things up.
use super::*;

const BUDGET: Budget = Budget { limit: 1000, caches: 400 };

#[test]
fn the_caches_get_what_the_rest_leaves() {
    let size = |total, caches| BUDGET.caches(Usage { total, caches, requests: 0 });
    assert_eq!([size(100, 0), size(750, 400)], [400, 400]);
    assert_eq!([size(800, 400), size(700, 100), size(1200, 400)], [350, 150, 40]);
    let small = Budget { caches: 8, ..BUDGET };
    assert_eq!(small.caches(Usage { total: 990, caches: 8, requests: 0 }), 8);
}

#[test]
fn writers_are_slowed_and_then_refused() {
    let pressures = [850, 851, 920, 921].map(|total| BUDGET.pressure(total));
    assert_eq!(
        pressures,
        [Pressure::None, Pressure::Slowing, Pressure::Slowing, Pressure::Refusing]
    );
}

#[test]
fn requests_get_a_part_of_the_remaining_room() {
    let room = |total, requests| BUDGET.requests(Usage { total, caches: 0, requests });
    assert_eq!([room(320, 0), room(860, 100), room(980, 100), room(2000, 100)], [200, 120, 80, 0]);
}

#[test]
fn touched_memory_is_measured() {
    let block = std::hint::black_box(vec![1_u8; 64 << 20]);
    assert!(used_bytes() >= block.len() as u64);
}
