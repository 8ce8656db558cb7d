//! Cursors round-trip, and any modification is detected.
use super::{ListingParams, Place, decode, encode, flags};
use proptest::prelude::*;
use troupe_types::{ClusterId, Code, KeyRange, Timestamp};

proptest! {
    #[test]
    fn a_cursor_round_trips(keys: [Vec<u8>; 4], is_open: bool, flag in 0_u8..8, ts: u64) {
        let mut keys = keys;
        keys.sort();
        let [a, start, end, b] = keys;
        let b = if is_open || end.is_empty() { Vec::new() } else { b };
        let question = ListingParams { range: KeyRange::new(a, b), flags: flag };
        let rest = Place { rest: KeyRange::new(start, end), read_ts: Timestamp(ts) };
        let cursor = encode(ClusterId(7), &question, &rest);
        prop_assert_eq!(decode(ClusterId(7), &question, &cursor).unwrap(), rest);
        prop_assert_eq!(decode(ClusterId(8), &question, &cursor).unwrap_err().code, Code::BadCursor);
    }

    #[test]
    fn a_modified_cursor_is_rejected(at in 0_usize..60, to in "[A-Za-z0-9_-]") {
        let question = ListingParams { range: KeyRange::new(&b"a"[..], &b"z"[..]), flags: 0 };
        let rest = Place::new(KeyRange::new(&b"mmmmmmmmmmmmmmmm"[..], &b"z"[..]));
        let cursor = encode(ClusterId(7), &question, &rest);
        let at = at % cursor.len();
        let mut changed = cursor.clone();
        changed.replace_range(at..=at, &to);
        prop_assume!(changed != cursor);
        prop_assert_eq!(decode(ClusterId(7), &question, &changed).unwrap_err().code, Code::BadCursor);
    }

    #[test]
    fn arbitrary_text_does_not_panic(text: String) {
        let question = ListingParams { range: KeyRange::default(), flags: 0 };
        let _ = decode(ClusterId(7), &question, &text);
    }
}

#[test]
fn a_cursor_is_bound_to_its_parameters() {
    let range = KeyRange::new(&b"a"[..], &b"z"[..]);
    let question = ListingParams { range: range.clone(), flags: 0 };
    let cursor = encode(ClusterId(7), &question, &Place::new(range.clone()));
    let others = [
        ListingParams { range: range.clone(), flags: flags::REVERSE },
        ListingParams { range: range.clone(), flags: flags::REGIONS },
        ListingParams { range: KeyRange::new(&b"a"[..], &b"y"[..]), flags: 0 },
    ];
    for other in others {
        assert_eq!(decode(ClusterId(7), &other, &cursor).unwrap_err().code, Code::BadCursor);
    }
}

/// Regression: anyone can compute the checksum, and so could list keys outside the request's range.
#[test]
fn a_forged_cursor_cannot_leave_its_range() {
    let question = ListingParams { range: KeyRange::new(&b"m"[..], &b"n"[..]), flags: 0 };
    for (start, end) in [("a", "n"), ("m", "z"), ("m", "")] {
        let forged = encode(ClusterId(7), &question, &Place::new(KeyRange::new(start, end)));
        assert_eq!(decode(ClusterId(7), &question, &forged).unwrap_err().code, Code::BadCursor);
    }
}
