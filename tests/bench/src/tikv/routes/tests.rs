//! Tests that routes follow splits and merges.
use super::*;

#[test]
fn a_new_route_replaces_those_that_it_covers() {
    let mut routes = Routes::default();
    let mut insert = |region_id, start: &'static str, end: &'static str| {
        let range = KeyRange { start: start.into(), end: end.into() };
        routes.insert(Route { range, context: Context { region_id, ..Context::default() } });
        [b"a", b"m", b"z"].map(|key| routes.of(key).map(|it| it.context.region_id))
    };
    assert_eq!(insert(1, "", ""), [Some(1); 3]);
    assert_eq!(insert(3, "x", ""), [Some(1), Some(1), Some(3)]);
    assert_eq!(insert(1, "", "m"), [Some(1), None, Some(3)]);
    assert_eq!(insert(2, "m", "x"), [Some(1), Some(2), Some(3)]);
    assert_eq!(insert(1, "", "x"), [Some(1), Some(1), Some(3)]);
}
