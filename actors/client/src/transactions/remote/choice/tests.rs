//! Tests which requests may leave their gateway.
use super::*;
use troupe_types::txn::session::{Condition, TxnCompare};
use troupe_types::{KeyRange, Timestamp};

#[test]
fn a_request_that_depends_on_its_user_or_its_connection_stays() {
    let delete = TxnOp::Delete { key: "a".into() };
    let of = |step| OneShot { otherwise: vec![step], ..OneShot::default() };
    let leased = of(TxnOp::Leased { lease: Timestamp(1), op: delete.clone().into() });
    let take = of(TxnOp::Take { range: KeyRange::txn_space(), limit: 1 });
    let conditions = vec![TxnCompare { key: "b".into(), condition: Condition::Exists(true) }];
    let guarded = OneShot { conditions, ..OneShot::default() };
    let requests = [of(delete), leased, guarded, take];
    let leave = |caller| requests.each_ref().map(|request| may_leave(request, &caller));
    assert_eq!(leave(Caller::Trusted), [true, true, true, false]);
    assert_eq!(leave(Caller::Anonymous), [true, false, false, false]);
}
