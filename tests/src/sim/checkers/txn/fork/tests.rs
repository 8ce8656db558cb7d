//! Tests for the long fork checker.
use super::*;

fn sight(group: u32, written: &[u32]) -> GroupRead {
    let who = format!("reader of {written:?}");
    GroupRead { group, written: written.iter().copied().collect(), who }
}

#[test]
fn nested_read_sets_pass() {
    let sights = [sight(1, &[1, 2]), sight(1, &[]), sight(1, &[2]), sight(1, &[2]), sight(2, &[1])];
    assert_eq!(check(&sights), Vec::<String>::new());
}

#[test]
fn disjoint_read_sets_are_a_long_fork() {
    let wrong = check(&[sight(1, &[1]), sight(1, &[]), sight(1, &[1, 2]), sight(1, &[2])]);
    assert_eq!(wrong.len(), 1, "{wrong:?}");
    assert!(wrong[0].contains("reader of [1] saw {1}, reader of [2] saw {2}"), "{wrong:?}");
}
