//! Tests round trips and the errors for invalid input.
use super::*;

#[test]
fn encoding_round_trips() {
    let value = (7_u64, "text".to_owned(), Some(vec![1_u8, 2]));
    assert_eq!(decode::<(u64, String, Option<Vec<u8>>)>(&encode(&value)).unwrap(), value);
    assert_eq!(encoded_bytes(&value), encode(&value).len());
}

#[test]
fn invalid_bytes_are_rejected() {
    assert!(matches!(decode::<u64>(&[]), Err(CodecError::Empty)));
    assert!(matches!(decode::<u64>(&[2, 1]), Err(CodecError::UnknownFormat { found: 2 })));
    assert!(matches!(decode::<u64>(&[FORMAT]), Err(CodecError::Malformed { .. })));
    // A length prefix larger than the input must not be trusted.
    let huge = [FORMAT, 0xFF, 0xFF, 0xFF, 0xFF, 0x0F];
    assert!(matches!(decode::<Vec<u8>>(&huge), Err(CodecError::Malformed { .. })));
}
