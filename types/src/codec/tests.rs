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
    assert!(matches!(decode::<u64>(&[1, 1]), Err(CodecError::UnknownFormat { found: 1 })));
    assert!(matches!(decode::<u64>(&[FORMAT]), Err(CodecError::Malformed { .. })));
    // A length prefix larger than the input must not be trusted.
    let huge = [FORMAT, 0xFF, 0xFF, 0xFF, 0xFF, 0x0F];
    assert!(matches!(decode::<Vec<u8>>(&huge), Err(CodecError::Malformed { .. })));
}

/// Regression: 60 KB of nested steps overflowed the stack of the node that decoded them.
#[test]
fn leased_steps_cannot_be_nested() {
    use crate::txn::session::TxnOp;
    let delete = TxnOp::Delete { key: "a".into() };
    let leased = TxnOp::Leased { lease: crate::Timestamp(1), op: Box::new(delete) };
    let bytes = encode(&leased);
    let (wrapper, inner) = bytes[1..].split_at(2);
    for depth in [2, 1_000_000] {
        assert!(decode::<TxnOp>(&[&[FORMAT], &wrapper.repeat(depth)[..], inner].concat()).is_err());
    }
    assert_eq!(decode::<TxnOp>(&bytes).unwrap(), leased);
}

#[test]
fn only_sliced_decoding_shares_its_input() {
    use crate::command::{RawChange, WriteCommand};
    let change = RawChange::Put { value: "value".into(), expires_at: None };
    let changes = vec![("key".into(), change), ("".into(), RawChange::Delete)];
    let command = WriteCommand::RawWrite { changes };
    let input = bytes::Bytes::from(encode(&command));
    let sliced: WriteCommand = decode_sliced(&input).unwrap();
    let copied: WriteCommand = decode(&input).unwrap();
    assert_eq!([&sliced, &copied], [&command; 2]);
    assert!(!input.is_unique());
    drop(sliced);
    assert!(input.is_unique());
    assert!(decode_sliced::<WriteCommand>(&input.slice(..10)).is_err());
}
