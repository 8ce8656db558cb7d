//! Tests how a node's labels change.
use super::*;

const STORE: StoreId = StoreId(2);

fn pairs(text: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    text.split_whitespace().map(|it| it.split_once('=').map_or((it, None), |(a, b)| (a, Some(b))))
}

/// `a=1` sets a label, and `a` removes it.
fn label(store: StoreId, text: &str) -> PdRequest {
    let changes = pairs(text).map(|(name, value)| (name.into(), value.map(Into::into))).collect();
    PdRequest::Schedule(ScheduleRequest::LabelNode { store, changes }.into())
}

/// Returns the labels as the next leader of PD would find them.
fn stored(pd: &Bench, store: StoreId) -> String {
    let rows = Vec::from_iter(pd.rows.0.borrow().clone());
    let labels = &crate::core::rows::State::load(&rows).unwrap().stores[&store].labels;
    Vec::from_iter(labels.iter().map(|(name, value)| format!("{name}={value}"))).join(" ")
}

fn start_with(pd: &mut Bench, text: &str) -> String {
    let labels = pairs(text).map(|(name, value)| (name.into(), value.unwrap().into())).collect();
    pd.ask(PdRequest::Register { node: node(2), stores: vec![(STORE, 1002, labels)] }).unwrap();
    stored(pd, STORE)
}

fn cluster() -> Bench {
    let mut pd = Bench::first(3, 1);
    pd.join(2);
    pd
}

#[test]
fn a_start_without_labels_keeps_them_and_one_with_others_replaces_them() {
    let mut pd = cluster();
    assert_eq!(start_with(&mut pd, "rack=1 zone=a"), "rack=1 zone=a");
    assert_eq!(start_with(&mut pd, ""), "rack=1 zone=a");
    assert_eq!(start_with(&mut pd, "zone=b"), "zone=b");
}

#[test]
fn an_operators_change_lasts_until_the_configuration_changes() {
    let mut pd = cluster();
    start_with(&mut pd, "rack=1 zone=a");
    pd.ask(label(STORE, "zone=b ssd=yes")).unwrap();
    pd.ask(label(STORE, "rack")).unwrap();
    let mut pd = Bench::new(1, &pd.rows, None);
    pd.lead();
    assert_eq!(start_with(&mut pd, "rack=1 zone=a"), "ssd=yes zone=b");
    assert_eq!(start_with(&mut pd, "zone=c"), "zone=c");
    assert_eq!(start_with(&mut pd, "rack=1 zone=a"), "rack=1 zone=a");
}

#[test]
fn all_stores_of_the_node_change_and_no_other() {
    let mut pd = cluster();
    let join = PdRequest::Join { node: node(3), identities: vec![1003, 2003] };
    let Ok(PdReply::Joined { stores, .. }) = pd.ask(join) else { panic!("refused") };
    pd.ask(label(stores[1], "zone=c")).unwrap();
    assert_eq!([STORE, stores[0], stores[1]].map(|it| stored(&pd, it)), ["", "zone=c", "zone=c"]);
}

#[test]
fn a_disk_that_is_added_later_gets_the_labels_of_its_node() {
    let mut pd = cluster();
    start_with(&mut pd, "zone=a");
    pd.ask(label(STORE, "zone=b")).unwrap();
    let join = PdRequest::Join { node: node(2), identities: vec![1002, 2002] };
    let Ok(PdReply::Joined { stores, .. }) = pd.ask(join) else { panic!("refused") };
    let configured = vec![("zone".to_owned(), "a".to_owned())];
    let registered = vec![(STORE, 1002, configured.clone()), (stores[1], 2002, configured)];
    pd.ask(PdRequest::Register { node: node(2), stores: registered }).unwrap();
    assert_eq!([STORE, stores[1]].map(|it| stored(&pd, it)), ["zone=b", "zone=b"]);
}

#[test]
fn a_bad_label_changes_nothing() {
    let mut pd = cluster();
    for bad in ["zone=", "=a", "z,one=a", "zone=a,b", &format!("zone={}", "a".repeat(16 << 10))] {
        assert_eq!(pd.code(label(STORE, &format!("rack=1 {bad}"))), "BAD_PARAMETER");
    }
    assert_eq!(pd.code(label(StoreId(9), "zone=a")), "STORE_NOT_FOUND");
    assert_eq!(stored(&pd, STORE), "");
}
