//! Tests how an id records its user.
use super::*;

/// Clients and commit records keep ids across upgrades.
#[test]
fn the_layout_is_frozen() {
    let id = TxnId::of_user(7, StoreId(2), Timestamp(455_930_120), 5);
    assert_eq!((id.nonce, id.shard()), (0x6529_a0ba_d254_6f85, 5));
}

#[test]
fn an_id_belongs_to_one_user_and_one_transaction() {
    for user in 0..100 {
        let id = TxnId::of_user(user, StoreId(1), Timestamp(user + 1), 63);
        assert_eq!(Vec::from_iter((0..100).filter(|it| id.belongs_to(*it))), [user]);
        assert!(!TxnId { start_ts: Timestamp(1000), ..id }.belongs_to(user));
        assert!(!TxnId { store: StoreId(2), ..id }.belongs_to(user));
    }
}
