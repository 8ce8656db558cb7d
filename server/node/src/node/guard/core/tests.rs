//! Tests of the rules that the model leaves out.
mod model;

use super::*;

const CLUSTER: ClusterId = ClusterId(7);
const HOLD: Duration = Duration::from_secs(1);
const ONE: StoreId = StoreId(1);

fn info(id: u64) -> NodeInfo {
    let (grpc_address, http_address) = (format!("node-{id}:1"), format!("node-{id}:2"));
    NodeInfo { id: NodeId(id), grpc_address, http_address, version: String::new() }
}

fn start(cluster: ClusterId, me: NodeInfo, record: Record, run: u32) -> GuardCore {
    let records = [(StoreId(me.id.get()), record)].into();
    let mut core = GuardCore::new((cluster, me), records, run, HOLD);
    save(&mut core);
    core
}

fn pair() -> [GuardCore; 2] {
    [1, 2].map(|id| start(CLUSTER, info(id), Record::default(), 1))
}

fn save(core: &mut GuardCore) -> Record {
    let store = StoreId(core.me.id.get());
    if let Some(record) = core.next_record(store, false) {
        core.on_saved(store, record);
    }
    core.durable[&store].clone()
}

/// Returns whether `from` is admitted.
fn ask(from: &mut GuardCore, to: &mut GuardCore, now: Moment) -> bool {
    let directory = Directory::from_list(&[(info(1), vec![ONE])]);
    let (lineages, stores) = (from.lineages(), Vec::from_iter(from.durable.keys().copied()));
    let is_admitted =
        from.cluster == to.cluster && to.admit(now, (&from.me, &stores), Some(&lineages)).is_ok();
    let answer = to.answer(from.question(&info(to.me.id.get()), &directory), &directory);
    from.on_answer(to.me.id, answer, &directory);
    is_admitted
}

#[test]
fn a_fresh_copy_takes_over_only_if_the_original_stays_silent() {
    let [mut original, mut other] = pair();
    assert!(ask(&mut original, &mut other, Moment(0)));
    let elsewhere = NodeInfo { id: NodeId(1), ..info(9) };
    let mut copy = start(CLUSTER, elsewhere, original.durable[&ONE].clone(), 2);
    assert!(!ask(&mut copy, &mut other, Moment(0)));
    let later = Moment(0).after(HOLD);
    assert!(ask(&mut copy.clone(), &mut other.clone(), later), "a move");
    save(&mut original);
    assert!(ask(&mut original, &mut other, Moment(0)));
    assert!(!ask(&mut copy, &mut other, later));
    assert_eq!(copy.verdict(), Some(Stray::Copied { store: ONE, address: info(1).grpc_address }));
}

#[test]
fn an_image_of_memory_cannot_catch_up_and_stays_a_stray_until_it_is_cloned() {
    let [mut node, mut other] = pair();
    let mut image = node.clone();
    for _ in 0..2 * OVERTAKEN_BEATS {
        assert!(ask(&mut node, &mut other, Moment(0)));
        save(&mut node);
        save(&mut image);
    }
    assert!(!ask(&mut image, &mut other, Moment(0)));
    let record = save(&mut image);
    let verdict = |cluster| start(cluster, info(1), record.clone(), 2).verdict();
    assert_eq!(verdict(CLUSTER), Some(Stray::RolledBack { store: ONE }));
    assert_eq!(verdict(ClusterId(8)), None);
}

#[test]
fn many_restarts_while_the_witness_is_down_do_no_harm() {
    let [mut node, mut other] = pair();
    assert!(ask(&mut node, &mut other, Moment(0)));
    for run in 2..30 {
        node = start(CLUSTER, info(1), save(&mut node), run);
        assert!(ask(&mut node, &mut other.clone(), Moment(0)));
        assert_eq!(node.verdict(), None);
    }
}

#[test]
fn only_an_unintended_cluster_at_both_addresses_gives_way() {
    let other_port = NodeInfo { http_address: "node-1:3".to_owned(), ..info(1) };
    for (me, is_intended, stops) in
        [(info(1), false, true), (info(1), true, false), (other_port, false, false)]
    {
        let [_, mut member] = pair();
        let mut new = start(ClusterId(8), me, Record::default(), 1);
        if is_intended {
            new.intend_cluster();
        }
        ask(&mut member, &mut new, Moment(0));
        assert_eq!((new.verdict().is_some(), member.verdict()), (stops, None));
        assert!(new.verdict().is_none_or(|it| it.to_string().contains("keep it")));
    }
}

#[test]
fn lost_nodes_are_told_so() {
    let [mut lost, mut other] = pair();
    let mut record = save(&mut other);
    record.knowledge.former.insert(CLUSTER);
    let mut left_out = lost.clone();
    ask(&mut left_out, &mut start(ClusterId(8), info(2), record, 2), Moment(0));
    assert_eq!(left_out.verdict(), Some(Stray::LeftOut));
    other.give_up([ONE]);
    assert!(!ask(&mut lost, &mut start(CLUSTER, info(2), save(&mut other), 2), Moment(0)));
    assert_eq!(lost.verdict(), Some(Stray::Removed { store: ONE }));
}

#[test]
fn each_rolled_back_store_of_a_node_remembers_it() {
    let [_, mut other] = pair();
    let stores = [ONE, StoreId(3), StoreId(4)];
    let records = stores.map(|store| (store, Record::default())).into();
    let mut node = GuardCore::new((CLUSTER, info(1)), records, 1, HOLD);
    let mut image = node.clone();
    for store in [ONE, StoreId(3)] {
        let record = node.next_record(store, false).unwrap();
        node.on_saved(store, record);
    }
    assert!(ask(&mut node, &mut other, Moment(0)));
    assert!(!ask(&mut image, &mut other, Moment(0)));
    let is_old = |store| image.next_record(store, false).unwrap().is_old_image(CLUSTER);
    assert_eq!(stores.map(is_old), [true, true, false]);
}
