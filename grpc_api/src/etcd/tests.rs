//! etcd's rules, without a cluster. `tests/simulated/tikv/etcd.rs` tests the copies.
use super::state::State;
use super::*;
use troupe_types::Timestamp;

const CAPACITY: usize = 4 << 20;

fn run<T>(
    state: &mut State,
    work: impl FnOnce(&mut Draft<'_>) -> Result<T, Status>,
) -> Result<T, Status> {
    let mut draft = Draft::new(state, Timestamp(1), ResponseHeader::default());
    let result = work(&mut draft)?;
    draft.finish(CAPACITY)?.iter().for_each(|change| state.apply(change));
    Ok(result)
}

fn put(key: u8, bytes: usize) -> PutRequest {
    PutRequest { key: vec![key].into(), value: vec![0; bytes].into(), ..Default::default() }
}

#[test]
fn keepalives_do_not_compact_the_current_revision() {
    let state = &mut State::default();
    run(state, |draft| draft.grant(&LeaseGrantRequest { ttl: 9, id: 1 })).unwrap();
    for key in [1, 2] {
        run(state, |draft| draft.put(&put(key, 1))).unwrap();
    }
    for _ in 0..20_000 {
        run(state, |draft| Ok(draft.renew(&LeaseKeepAliveRequest { id: 1 }))).unwrap();
    }
    assert!(state.log.len() < 10_000);
    assert_eq!(
        (state.next_change().dropped_revision, state.since(3).flat_map(|it| &it.events).count()),
        (2, 1)
    );
}

#[test]
fn a_full_store_accepts_only_what_makes_room() {
    let state = &mut State::default();
    let fits = [(1, 3 << 20), (2, 1 << 20), (1, 1), (2, 1 << 20)]
        .map(|(key, bytes)| run(state, |draft| draft.put(&put(key, bytes))).is_ok());
    assert_eq!(fits, [true, false, true, true]);
}

#[test]
fn the_error_names_a_remedy_only_if_tidb_has_filled_the_store() {
    let state = &mut State::default();
    let error = run(state, |draft| draft.put(&put(1, 4 << 20))).unwrap_err();
    assert_eq!(error.message(), "etcdserver: mvcc: database space exceeded");

    let prefix = "/tidb/ddl/all_schema_by_job_versions/";
    let report = |state: &mut State, job: u32| {
        let key = format!("{prefix}{job}/6f1c2a9e-3b7d-4c58-9e0a-5d4b8c7f2e13").into();
        run(state, |draft| draft.put(&PutRequest { key, ..put(0, 5) }))
    };
    let error = (0..20_000).find_map(|job| report(state, job).err()).unwrap();
    assert!(error.message().contains(&format!("del --prefix {prefix}`")), "{error}");
    let range_end = troupe_types::key::prefix_end(prefix.as_bytes());
    let delete = DeleteRangeRequest { key: prefix.into(), range_end, ..Default::default() };
    assert!(run(state, |draft| draft.delete(&delete)).unwrap().deleted > 11_000);
    report(state, 20_000).unwrap();
}

#[test]
fn a_store_above_its_capacity_still_renews_leases_and_shrinks() {
    let state = &mut State::default();
    run(state, |draft| draft.grant(&LeaseGrantRequest { ttl: 9, id: 1 })).unwrap();
    for key in [1, 2] {
        let PutRequest { key, value, .. } = put(key, CAPACITY);
        state.insert(crate::proto::mvccpb::KeyValue { key, value, ..Default::default() });
    }
    run(state, |draft| Ok(draft.renew(&LeaseKeepAliveRequest { id: 1 }))).unwrap();
    run(state, |draft| draft.put(&put(1, 1))).unwrap();
    run(state, |draft| draft.put(&put(3, 1))).unwrap_err();
}

#[test]
fn a_clone_and_its_original_do_not_see_each_others_changes() {
    let keys = |state: &State| {
        let mut all = Vec::from_iter(state.keys.all().map(|it| (it.key[0], it.value.len())));
        all.sort_unstable();
        all
    };
    let original = &mut State::default();
    for key in [1, 2, 3] {
        run(original, |draft| draft.put(&put(key, 1))).unwrap();
    }
    let mut clone = original.clone();
    let delete = DeleteRangeRequest { key: vec![1].into(), ..Default::default() };
    run(&mut clone, |draft| draft.delete(&delete)).unwrap();
    run(&mut clone, |draft| draft.put(&put(2, 5))).unwrap();
    run(original, |draft| draft.put(&put(4, 1))).unwrap();
    assert_eq!(keys(&clone), [(2, 5), (3, 1)]);
    drop(clone);
    run(original, |draft| draft.put(&put(4, 7))).unwrap();
    assert_eq!(keys(original), [(1, 1), (2, 1), (3, 1), (4, 7)]);
}

#[test]
fn a_transaction_has_one_revision_and_writes_a_key_once() {
    let state = &mut State::default();
    let mut txn = |keys: [u8; 2]| {
        let success = keys
            .map(|key| RequestOp { request: Some(request_op::Request::RequestPut(put(key, 1))) })
            .into();
        run(state, |draft| draft.txn(&TxnRequest { success, ..Default::default() }))
            .ok()
            .map(|it| it.header.unwrap().revision)
    };
    assert_eq!([txn([1, 2]), txn([3, 3]), txn([1, 3])], [Some(2), None, Some(3)]);
}
