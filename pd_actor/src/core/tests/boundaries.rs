//! Tests keep-together rules, and the limits on rules and pins.
use super::world::{BY_SIZE, World, key, keys, split};
use super::*;
use crate::core::rows::{pin_key, put};
use troupe_types::pd::{KeepTogether, MAX_PINS, MAX_RULES};
use troupe_types::range_change::SplitCause::Requested;

fn rule(prefix: &str, delimiter: &str) -> KeepTogether {
    KeepTogether { prefix: key(prefix), delimiter: delimiter.to_owned().into() }
}

fn set(prefix: &str, delimiter: &str) -> PdRequest {
    PdRequest::SetKeepTogether(rule(prefix, delimiter))
}

#[test]
fn automatic_splits_move_back_to_the_start_of_the_widest_group() {
    let mut world = World::new();
    for request in [set("conf/", ""), set("log::", "::"), set("user/", "/"), set("user/4/", "/")] {
        world.pd.ask(request).unwrap();
    }
    world.fail_over();
    world.report_all();
    let texts = ["a/b/c", "conf/x", "log::a:b::c", "user/4/a/b", "user/4/z", "user/5", "user/6/"];
    world.split_at(&texts, BY_SIZE);
    let expected = ["a/b/c", "conf/", "log::a:b::", "user/4/", "user/5", "user/6/"];
    assert_eq!(world.boundaries(), expected);

    let group = world.at("user/4/");
    assert_eq!(world.pd.code(split(group, &["user/4/m"], BY_SIZE)), "OPERATOR_CONFLICT");
    world.split_at(&["user/4/m"], Requested);
    world.pd.ask(PdRequest::RemoveKeepTogether { prefix: key("conf/") }).unwrap();
    world.split_at(&["conf/x"], BY_SIZE);
    assert_eq!(world.rows("s/together/"), 3);
}

#[test]
fn rules_are_validated_and_bounded() {
    let mut world = World::new();
    let system = KeepTogether { prefix: "s/node".into(), delimiter: Bytes::new() };
    assert_eq!(world.pd.code(PdRequest::SetKeepTogether(system)), "BAD_PARAMETER");
    assert_eq!(world.pd.code(set(&"a".repeat(257), "/")), "TOO_LARGE");
    assert_eq!(world.pd.code(set("a", &"/".repeat(257))), "TOO_LARGE");
    for n in 0..MAX_RULES {
        assert_eq!(world.pd.code(set(&n.to_string(), "/")), "ok");
    }
    assert_eq!(world.pd.code(set("a", "/")), "TOO_LARGE");
    assert_eq!(world.pd.code(set("0", ":")), "ok");
    let Ok(PdReply::KeepTogether(rules)) = world.pd.ask(PdRequest::KeepTogetherRules) else {
        panic!("rules")
    };
    assert_eq!((rules.len(), &rules[0]), (MAX_RULES, &rule("0", ":")));
}

#[test]
fn pins_are_bounded_and_listed_by_range() {
    let mut world = World::new();
    let pins: Vec<_> = (1..MAX_PINS).map(|n| put(pin_key(&key(&format!("{n:04}"))), &())).collect();
    world.pd.rows.write(&[], &pins);
    world.fail_over();
    world.report_all();
    assert_eq!(world.pd.code(split(world.at(""), &["a", "b"], Requested)), "TOO_LARGE");
    world.split_at(&["a"], Requested);
    for (limit, expected) in [(1, &["9998"][..]), (9, &["9998", "9999"])] {
        let range = KeyRange::new(key("9998"), key("a"));
        let listed = world.pd.ask(PdRequest::Pins { range, limit });
        assert_eq!(listed, Ok(PdReply::Pins(keys(expected))));
    }
}

/// Regression: after such a split, an outage of the leases' Region went unnoticed, and they expired.
#[test]
fn automatic_splits_keep_the_rows_of_leases_together() {
    use troupe_types::key::{COORDINATOR_KEYSPACE, txn_key};
    let row = |name: &str| txn_key(COORDINATOR_KEYSPACE, name.as_bytes());
    assert_eq!(KeepTogether::group_start([], &row("lease/id/42")), row("lease/"));
    assert_eq!(KeepTogether::group_start([], &row("leased/42/a")), row("leased/42/a"));
}
