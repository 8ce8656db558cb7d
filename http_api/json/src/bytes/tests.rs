//! Bytes round-trip in every encoding, both in JSON and in URLs.
use super::{BytesIn, BytesOut, Enc, KeyEnc, display_key, percent_decode};
use base64::Engine as _;
use base64::engine::general_purpose::{URL_SAFE, URL_SAFE_NO_PAD};
use bytes::Bytes;
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_encode};
use proptest::prelude::*;
use std::borrow::Cow;

fn round_trip(bytes: &[u8], enc: Enc) -> Bytes {
    let out = BytesOut::value(&Bytes::new(), Bytes::copy_from_slice(bytes), enc);
    let json = serde_json::to_vec(&out).unwrap();
    serde_json::from_slice::<BytesIn>(&json).unwrap().value().unwrap()
}

/// The minimal set of characters to escape in a path.
const SPARSE: &AsciiSet = &CONTROLS.add(b'%').add(b'?').add(b'#').add(b' ');

proptest! {
    #[test]
    fn arbitrary_bytes_round_trip(bytes: Vec<u8>) {
        for enc in [Enc::Auto, Enc::Base64, Enc::Hex] {
            prop_assert_eq!(&round_trip(&bytes, enc)[..], &bytes[..]);
        }
        let hex = KeyEnc::Hex.decode(hex::encode(&bytes).into()).unwrap();
        prop_assert_eq!(&hex[..], &bytes[..]);
        for text in [URL_SAFE.encode(&bytes), URL_SAFE_NO_PAD.encode(&bytes)] {
            prop_assert_eq!(&KeyEnc::Base64Url.decode(text.into()).unwrap()[..], &bytes[..]);
        }
    }

    #[test]
    fn arbitrary_text_round_trips(text: String) {
        prop_assert_eq!(&round_trip(text.as_bytes(), Enc::Utf8)[..], text.as_bytes());
        for set in [SPARSE, NON_ALPHANUMERIC] {
            let encoded = percent_encode(text.as_bytes(), set).to_string();
            let decoded = percent_decode(encoded.as_bytes()).unwrap();
            prop_assert_eq!(&KeyEnc::Text.decode(decoded).unwrap()[..], text.as_bytes());
        }
    }

    #[test]
    fn decoding_never_panics(bytes: Vec<u8>, text: String) {
        let _ = percent_decode(&bytes);
        let _ = serde_json::from_slice::<BytesIn>(&bytes);
        for enc in [KeyEnc::Text, KeyEnc::Hex, KeyEnc::Base64Url] {
            let _ = enc.decode(Cow::Borrowed(&text));
        }
    }
}

#[test]
fn json_is_stored_verbatim() {
    for text in ["007.0e+1", "{ \"a\" :1 }", "[1e400,-0]", "\"\\u0041\""] {
        let body = format!("{{\"json\":{text}}}");
        let read = serde_json::from_str::<BytesIn>(&body);
        let Ok(read) = read else {
            assert_eq!(text, "007.0e+1", "only the number with leading zeros is invalid JSON");
            continue;
        };
        let value = read.value().unwrap();
        assert_eq!(&value[..], text.as_bytes());
        let out = BytesOut::value(&Bytes::new(), value, Enc::Json);
        assert_eq!(serde_json::to_string(&out).unwrap(), body);
    }
}

#[test]
fn keys_are_unambiguous_in_messages() {
    let shown = |key: &'static [u8]| display_key(&Bytes::from_static(key));
    assert_eq!(shown(b"user/42"), "user/42");
    assert_eq!(shown(b"two words"), "\"two words\"");
    assert_eq!(shown(b""), "\"\"");
    assert_eq!(shown(b"\xff"), "{\"b64\":\"/w==\"}");
    assert_eq!(shown(&[b'k'; 8192]).chars().count(), 101);
}

#[test]
fn auto_uses_strings_only_for_printable_text() {
    let shown = |bytes: &[u8]| {
        let out = BytesOut::key(Bytes::copy_from_slice(bytes), Enc::Auto);
        serde_json::to_string(&out).unwrap()
    };
    assert_eq!(shown("a\n☃".as_bytes()), "\"a\\n☃\"");
    assert_eq!(shown(b"\x00"), "{\"b64\":\"AA==\"}");
    assert_eq!(shown(b"\x1b[31m"), "{\"b64\":\"G1szMW0=\"}");
    assert_eq!(shown(b"\xff"), "{\"b64\":\"/w==\"}");
    assert_eq!(shown(b""), "\"\"");
}

/// Regression test: a transaction that read 30 MiB of control characters got a 189 MB response.
#[test]
fn escapes_do_not_multiply_the_response_to_a_write() {
    let json = |bytes: Vec<u8>| {
        let out = BytesOut::value(&Bytes::new(), bytes.into(), Enc::Utf8.or_auto());
        serde_json::to_string(&out).unwrap()
    };
    assert!(json(vec![1; 10_000]).len() < 20_000);
    assert!(json(b"\x01\"\"\"\"".repeat(2_000)).len() < 20_000);
    assert_eq!(json(vec![1]), r#""\u0001""#);
}
