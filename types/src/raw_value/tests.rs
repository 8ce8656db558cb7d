//! Tests round trips and invalid input for the raw value format.
use super::*;

#[test]
fn a_raw_value_round_trips() {
    for (value, expires_at) in [(&b""[..], None), (b"v", None), (b"v", Some(UnixMillis(7)))] {
        let raw = RawValue { value: Bytes::from_static(value), expires_at };
        assert_eq!(RawValue::end_of(&raw.encode()), expires_at);
        assert_eq!(RawValue::decode(&raw.encode()), Ok(raw));
    }
}

#[test]
fn invalid_trailers_are_rejected() {
    for stored in [&b""[..], b"value\x02", b"short\x01"] {
        assert_eq!(RawValue::decode(&Bytes::from_static(stored)), Err(BadRawValue));
        assert_eq!(RawValue::end_of(stored), None);
    }
}

#[test]
fn a_value_expires_exactly_at_its_expiry_time() {
    let raw = RawValue { value: Bytes::new(), expires_at: Some(UnixMillis(10)) };
    assert!(!raw.is_expired(UnixMillis(9)) && raw.is_expired(UnixMillis(10)));
}
