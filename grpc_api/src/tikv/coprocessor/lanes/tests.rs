//! How many requests run at once.
use super::*;

#[test]
fn lanes_grow_with_the_threads_as_far_as_memory_allows() {
    for (threads, mib, places) in
        [(4, 256, [32, 8]), (4, 1, [32, 8]), (16, 256, [128, 32]), (96, 256, [256, 64])]
    {
        let Lanes { short, long } = Lanes::new(threads, mib << 20);
        assert_eq!([short, long].map(|it| it.running.available_permits()), places);
    }
}
