//! Tests of listings and of the kinds of change.
use super::*;

fn id(ts: u64, key: &'static str) -> ChangeId {
    ChangeId { ts: Timestamp(ts), key: key.into() }
}

fn listing(room: u64, ids: &[ChangeId]) -> Listing {
    let mut listing = Listing::new(id(2, "")..id(9, ""), room * id(0, "a").footprint());
    ids.iter().for_each(|id| listing.add(id.clone()));
    listing
}

#[test]
fn a_full_listing_keeps_the_earliest_ids_and_shortens_its_window() {
    let full =
        listing(2, &[id(7, "a"), id(1, "a"), id(3, "b"), id(3, "b"), id(5, "c"), id(8, "d")]);
    assert!(full.ids().eq([&id(3, "b"), &id(5, "c")]));
    assert_eq!(full.window().end, id(7, "a"));

    let mut merged = listing(10, &[id(4, "x"), id(7, "x")]);
    merged.merge(full);
    assert!(merged.ids().eq([&id(3, "b"), &id(4, "x"), &id(5, "c")]));
    assert_eq!((&merged.window().end, merged.bytes()), (&id(7, "a"), 3 * 65));
}

#[test]
fn a_position_splits_a_commit_only_if_part_of_it_is_unread() {
    let mut listing = listing(10, &[id(3, "a"), id(3, "b"), id(5, "a")]);
    assert_eq!([1, 1, 1].map(|count| listing.advance(count)), [id(3, "b"), id(5, ""), id(9, "")]);
}

#[test]
fn removing_an_expired_value_is_an_expiry() {
    let value = |ms| Some(RawValue { value: "v".into(), expires_at: Some(UnixMillis(ms)) });
    let change = |new, old| Change { id: ChangeId::after(Timestamp::compose(10, 0)), new, old };
    assert_eq!(change(None, value(10)).kind(), Some(ChangeKind::Expire));
    assert_eq!(change(None, value(11)).kind(), Some(ChangeKind::Delete));
    assert_eq!(change(None, None).kind(), None);
    assert_eq!(change(value(20), value(10)).previous(), None);
}
