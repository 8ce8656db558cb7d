//! Tests split operators, the routes that follow from them, and the history.
use super::operators::{send, views};
use super::world::{BY_SIZE, World, key, keys, merge, split};
use super::*;
use troupe_types::SYSTEM_REGION;
use troupe_types::pd::schedule::ScheduleRequest;
use troupe_types::pd::{MAX_RANGE_EVENTS, OperatorRequest, OperatorState, RangeEventKind};
use troupe_types::range_change::SplitCause::{Client, Requested};
use troupe_types::range_change::{Child, RangeChange};
use troupe_types::request::AdminCommand;

#[test]
fn an_idle_region_splits_at_once_and_the_command_is_repeated_unchanged() {
    let mut world = World::new();
    let parent = world.at("");
    assert_eq!(world.pd.code(split(parent, &["g", "p"], Requested)), "ok");
    assert_eq!(std::mem::take(&mut world.pd.woken), [parent].into());
    let command = world.peek(parent).unwrap();
    assert_eq!(world.pd.code(split(parent, &["g", "p"], Requested)), "ok", "a retry");
    assert_eq!(world.peek(parent), Some(command));

    world.run(2);
    assert_eq!(world.boundaries(), ["g", "p"]);
    let [view] = &views(&mut world.pd)[..] else { panic!("one operator") };
    assert_eq!((view.state, view.steps[0].1), (OperatorState::Succeeded, true));
    world.pd.tick(true);
    assert_eq!((world.pd.woken.len(), world.rows("s/split/")), (0, 0));
}

#[test]
fn a_split_is_not_sent_before_its_order_is_durable() {
    let mut world = World::new();
    let parent = world.at("");
    world.pd.holds_writes = true;
    world.pd.send(split(parent, &["g"], BY_SIZE));
    let reports = vec![world.group(parent).to_report()];
    let id = world.pd.send(PdRequest::RegionHeartbeat { reports });
    assert!(world.pd.replies.is_empty());
    world.pd.release();
    assert!(
        matches!(&world.pd.replies[&id], Ok(PdReply::RegionHeartbeat(told)) if told.len() == 1)
    );
}

#[test]
fn the_first_report_of_any_part_adds_all_routes() {
    for first in ["", "g", "p"] {
        for loss in ["nothing", "the operator", "the leader"] {
            let mut world = World::new();
            let parent = world.at("");
            let before = world.group(parent).to_report();
            world.pd.ask(split(parent, &["g", "p"], BY_SIZE)).unwrap();
            world.report(parent);
            match loss {
                "the operator" => {
                    (0..61).for_each(|_| world.pd.tick(true));
                    assert_eq!(world.latest().state, OperatorState::Unknown);
                }
                "the leader" => world.fail_over(),
                _ => {}
            }
            world.report(world.at(first));
            world.assert_routes_are_true();
            assert_eq!(send(before, &mut world.pd), None);
            world.assert_routes_are_true();

            world.report_all();
            let children = vec![(world.at("g"), key("g")), (world.at("p"), key("p"))];
            let [event] = &world.history()[..] else { panic!("one event") };
            assert_eq!(event.kind, RangeEventKind::Split { children, cause: BY_SIZE });
        }
    }
}

#[test]
fn a_new_leader_repeats_an_order_that_may_be_in_the_log() {
    let mut world = World::new();
    let parent = world.at("");
    world.pd.ask(split(parent, &["g"], BY_SIZE)).unwrap();
    let command = world.peek(parent).unwrap();
    world.fail_over();
    assert_eq!(world.peek(parent), None);
    world.pd.ask(split(parent, &["h"], BY_SIZE)).unwrap();
    assert_eq!(world.peek(parent), Some(command));
}

#[test]
fn an_unknown_child_shortens_its_parent() {
    let mut world = World::new();
    let parent = world.at("");
    let peers = [901, 902, 903].map(PeerId).to_vec();
    let children = vec![Child { id: RegionId(900), start: key("m"), peers }];
    world.apply(parent, &RangeChange::Split { children });
    world.report(RegionId(900));
    world.assert_no_gap();
    world.report(parent);
    world.assert_routes_are_true();
}

#[test]
fn invalid_splits_are_refused() {
    let mut world = World::new();
    world.split_at(&["g", "p"], BY_SIZE);
    let middle = world.at("g");
    let many: Vec<String> = (0..65).map(|n| format!("h{n:02}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    for texts in [&[][..], &["g"], &["a"], &["p"], &["i", "h"], &["h", "h"], &["h", "q"], &many] {
        assert_eq!(world.pd.code(split(middle, texts, Requested)), "BAD_PARAMETER", "{texts:?}");
    }
    for (region, key) in [(SYSTEM_REGION, "s/node"), (world.at("p"), "r\x01")] {
        let request = OperatorRequest::Split { keys: vec![key.into()], cause: Requested };
        assert_eq!(world.pd.code(PdRequest::AddOperator { region, request }), "BAD_PARAMETER");
    }
    assert_eq!(world.pd.code(split(middle, &[&"h".repeat(1025)], Requested)), "TOO_LARGE");
    assert_eq!(world.pd.code(split(RegionId(9), &["h"], Requested)), "REGION_NOT_FOUND");

    world.apply(middle, &RangeChange::Freeze { target: world.at(""), target_version: 3 });
    world.report(middle);
    assert_eq!(world.pd.code(split(middle, &["h"], Requested)), "OPERATOR_CONFLICT");
    assert_eq!((world.pins(), world.rows("s/split/")), (Vec::new(), 0));
}

#[test]
fn a_client_splits_at_long_keys_and_pins_none() {
    let mut world = World::new();
    let long = Vec::from_iter((0..64).map(|n| format!("{n:02}{}", "k".repeat(8190))));
    let long = Vec::from_iter(long.iter().map(String::as_str));
    world.split_at(&long, Client);
    assert_eq!(world.boundaries(), long[..31], "the others do not fit in the entry");
    world.split_at(&long[31..60], Client);
    assert_eq!(world.boundaries(), long[..60]);
    assert_eq!(world.pins(), keys(&[]));
}

#[test]
fn a_client_does_not_repeat_an_order_with_other_keys() {
    for (first, second) in [(BY_SIZE, Client), (Client, BY_SIZE)] {
        let mut world = World::new();
        world.pd.ask(split(world.at(""), &["g"], first)).unwrap();
        (0..61).for_each(|_| world.pd.tick(true));
        world.pd.ask(split(world.at(""), &["p"], second)).unwrap();
        world.run(3);
        assert_eq!(world.at("g"), world.at(""));
        assert_ne!(world.at("p"), world.at(""));
    }
}

#[test]
fn any_number_of_ranges_can_be_scattered_and_far_ones_stay_apart() {
    let mut world = World::new();
    let range = |name: String| KeyRange::new(key(&name), key(&format!("{name}~")));
    let near = (0..500).map(|number| range(format!("t{:03}", number * 7 % 500)));
    let asked = Vec::from_iter([range("a".to_owned())].into_iter().chain(near));
    for range in &asked {
        world.pd.ask(ScheduleRequest::Scatter(range.clone()).into()).unwrap();
    }
    let rows = world.pd.rows.scan(&KeyRange::prefix(b"s/scatter/"));
    let stored = Vec::from_iter(rows.iter().map(|(row, end)| {
        let end: Key = troupe_types::codec::decode(end).unwrap();
        KeyRange::new(row.slice("s/scatter/".len()..), end)
    }));
    assert_eq!((stored.len(), &stored[0]), (64, &asked[0]));
    assert!(asked.iter().all(|range| stored.iter().any(|it| it.covers(range))));
}

#[test]
fn a_range_with_long_bounds_is_widened_and_scattered() {
    let mut world = World::new();
    let range = KeyRange::new(key(&"g".repeat(8192)), key(&"p".repeat(8192)));
    world.pd.ask(ScheduleRequest::Scatter(range.clone()).into()).unwrap();
    let [(row, end)] = &world.pd.rows.scan(&KeyRange::prefix(b"s/scatter/"))[..] else {
        panic!("one range")
    };
    let start = row.slice("s/scatter/".len()..);
    let stored = KeyRange::new(start, troupe_types::codec::decode::<Key>(end).unwrap());
    assert!(stored.covers(&range));
    assert_eq!([stored.start.len(), stored.end.len()], [1024; 2]);
}

#[test]
fn a_split_is_cancelled_if_the_region_changes_first() {
    let mut world = World::new();
    let parent = world.at("");
    world.pd.ask(split(parent, &["g"], Requested)).unwrap();
    world.group(parent).region.epoch.conf_ver += 1;
    assert_eq!(world.report(parent), None);
    assert_eq!(world.latest().state, OperatorState::Cancelled);
    assert_eq!((world.history().len(), world.rows("s/split/")), (0, 0));
    assert_eq!(world.pins(), keys(&[]));
}

#[test]
fn a_split_that_times_out_has_failed_only_if_it_was_never_sent() {
    for (is_sent, state) in [(false, OperatorState::TimedOut), (true, OperatorState::Unknown)] {
        let mut world = World::new();
        let parent = world.at("");
        world.pd.ask(split(parent, &["g"], Requested)).unwrap();
        let command = is_sent.then(|| world.peek(parent).unwrap());
        (0..61).for_each(|_| world.pd.tick(true));
        assert_eq!((world.latest().state, world.pins()), (state, keys(&[])));
        if let Some(command) = command {
            world.obey(parent, &command);
            world.report(parent);
            assert_eq!(world.pins(), keys(&["g"]));
        }
    }
}

/// Regression: the automatic split repeated the failed order, and pinned its key.
#[test]
fn a_requested_split_that_has_failed_does_not_happen_later() {
    let mut world = World::new();
    let parent = world.at("");
    world.pd.ask(split(parent, &["g"], Requested)).unwrap();
    (0..61).for_each(|_| world.pd.tick(true));
    assert_eq!(world.latest().state, OperatorState::TimedOut);
    world.pd.ask(split(parent, &["p"], BY_SIZE)).unwrap();
    world.run(3);
    assert_eq!((world.at("g"), world.pins()), (parent, keys(&[])));
    assert_ne!(world.at("p"), parent);
}

#[test]
fn requested_splits_are_limited_and_do_not_hold_up_automatic_ones() {
    let mut world = World::new();
    let starts: Vec<String> = (0..33).map(|n| format!("k{n:02}")).collect();
    world.split_at(&starts.iter().map(String::as_str).collect::<Vec<_>>(), BY_SIZE);
    world.report_all();
    let mut ask = |n: usize, cause| {
        world.pd.code(split(world.at(&starts[n]), &[&format!("{}x", starts[n])], cause))
    };
    (0..32).for_each(|n| assert_eq!(ask(n, Requested), "ok"));
    assert_eq!(ask(32, Requested), "SERVER_BUSY");
    assert_eq!(ask(32, BY_SIZE), "ok");

    let latest = world.latest();
    let found = world.pd.ask(PdRequest::Operator { id: latest.id });
    assert_eq!(found, Ok(PdReply::Operators(vec![latest])));
}

#[test]
fn a_user_preempts_an_automatic_split_until_it_is_sent() {
    let mut world = World::new();
    let parent = world.at("");
    world.pd.ask(split(parent, &["g"], BY_SIZE)).unwrap();
    assert_eq!(world.pd.code(split(parent, &["f"], BY_SIZE)), "OPERATOR_RUNNING");
    world.split_at(&["p"], Requested);
    assert_eq!(world.pins(), keys(&["p"]));

    world.pd.ask(split(parent, &["g"], BY_SIZE)).unwrap();
    assert!(matches!(world.peek(parent), Some(AdminCommand::Split { .. })));
    assert_eq!(world.pd.code(split(parent, &["h"], Requested)), "OPERATOR_RUNNING");
    assert_eq!(world.pins(), keys(&["p"]));
}

#[test]
fn a_repair_goes_before_an_automatic_split() {
    let mut world = World::new();
    let parent = world.at("");
    world.pd.ask(PdRequest::DrainStore { store: StoreId(3) }).unwrap();
    assert_eq!(world.pd.code(split(parent, &["g"], BY_SIZE)), "OPERATOR_RUNNING");
    assert!(matches!(world.latest().request, OperatorRequest::MovePeer { .. }));
}

/// Regression: during a drain of many hours, no Region that had yet to move could split.
#[test]
fn a_region_that_waits_for_the_snapshot_interval_may_split() {
    let mut options = PdOptions::for_tick(TICK);
    options.schedule.snapshot_interval = TICK * 1000;
    let mut world = World::with(options, 4);
    for store in [5, 3] {
        world.pd.ask(PdRequest::DrainStore { store: StoreId(store) }).unwrap();
    }
    world.run(20);
    let waiting = world.groups.values().find(|it| it.stores() == [1, 2, 3]).unwrap().region.clone();
    let keys = vec![[&waiting.range.start[..], b"\0\0\0\0x"].concat().into()];
    let request = OperatorRequest::Split { keys, cause: BY_SIZE };
    assert_eq!(world.pd.code(PdRequest::AddOperator { region: waiting.id, request }), "ok");
}

#[test]
fn the_history_is_bounded_and_survives_a_change_of_leader() {
    let mut world = World::new();
    let (parent, long) = (world.at(""), "k".repeat(1000));
    for _ in 0..=MAX_RANGE_EVENTS / 2 {
        world.split_at(&[&long], BY_SIZE);
        world.pd.ask(merge(parent, world.at(&long))).unwrap();
        world.run(6);
    }
    let history = world.history();
    assert!(history.iter().map(|event| event.number).eq((3..=502).rev()));
    assert_eq!(world.rows("s/event/"), MAX_RANGE_EVENTS);
    let RangeEventKind::Merge { source, boundary, .. } = &history[0].kind else { panic!("merge") };
    assert_eq!(boundary[..], key(&long)[..128]);
    let keys = vec![boundary.clone()];
    assert_eq!(views(&mut world.pd)[1].request, OperatorRequest::Split { keys, cause: BY_SIZE });

    world.fail_over();
    assert_eq!(world.history(), history);
    let of_source = world.pd.ask(PdRequest::RangeHistory { region: Some(*source), limit: 9 });
    assert_eq!(of_source, Ok(PdReply::RangeHistory(history[..2].to_vec())));
    assert_eq!(world.pd.code(PdRequest::RangeHistory { region: None, limit: 0 }), "BAD_PARAMETER");
}

#[test]
fn a_late_store_does_not_create_regions_that_have_split() {
    let mut world = World::new();
    world.split_at(&["g"], BY_SIZE);
    let [txn] = &world.pd.heartbeat(3, false).create[..] else { panic!("one Region") };
    assert_eq!(txn.range, KeyRange::txn_space());
    world.pd.heartbeat(1, true);
    world.pd.heartbeat(2, true);
    assert_eq!(world.rows("s/initial/"), 2);

    let mut txn = txn.clone();
    txn.range.end = troupe_types::key::txn_key(0, b"m");
    txn.epoch.version += 1;
    send(report(&txn, 1), &mut world.pd);
    assert_eq!(world.pd.heartbeat(3, false).create, []);
    assert_eq!(world.rows("s/initial/"), 0);
}

/// Regression: the parent's report was taken as the outcome of the second order.
#[test]
fn a_split_does_not_succeed_because_an_earlier_one_had_the_same_first_key() {
    let mut world = World::new();
    let parent = world.at("");
    world.pd.ask(split(parent, &["g"], Requested)).unwrap();
    let earlier = world.peek(parent).unwrap();
    world.fail_over();
    world.report_all();
    world.pd.ask(split(parent, &["g", "p"], Requested)).unwrap();
    world.obey(parent, &earlier);
    world.report(parent);
    world.report(world.at("g"));
    assert_eq!(world.latest().state, OperatorState::Cancelled);
    world.assert_routes_are_true();
}

/// Found by the simulator: idle children had no route until their next periodic report.
#[test]
fn a_new_leader_asks_each_store_for_reports_until_it_agrees() {
    let mut world = World::new();
    world.split_at(&["g"], BY_SIZE);
    let inside_old_lease = world.pd.now;
    world.fail_over();
    world.pd.tick(true);
    assert!((1..=3).all(|store| world.pd.polled.contains(&StoreId(store))));

    let mut agree_and_wait = |asked: Option<Moment>, ticks| {
        for store in (2..=super::world::STORES).map(StoreId) {
            world.pd.step(Input::Reporting { store, asked: asked.unwrap_or(world.pd.now) });
        }
        world.pd.polled.clear();
        (0..ticks).for_each(|_| world.pd.tick(true));
        BTreeSet::from_iter(world.pd.polled.clone())
    };
    let asked = agree_and_wait(Some(inside_old_lease), 8);
    assert!(asked.contains(&StoreId(2)), "the old leader may have got the reports");
    assert_eq!(agree_and_wait(None, 8), [StoreId(1)].into());
    assert!(agree_and_wait(None, 64).contains(&StoreId(2)), "the reports never arrived");
}
