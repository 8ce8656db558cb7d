//! etcd's rules, without a cluster. `tests/simulated/tikv/etcd.rs` tests the copies.
use super::state::State;
use super::*;
use troupe_types::Timestamp;

fn run<T>(
    state: &mut State,
    work: impl FnOnce(&mut Draft<'_>) -> Result<T, Status>,
) -> Result<T, Status> {
    let mut draft = Draft::new(state, Timestamp(1), ResponseHeader::default());
    let result = work(&mut draft)?;
    draft.finish()?.into_iter().for_each(|change| state.apply(change));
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
