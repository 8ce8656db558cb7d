//! Tests value encoding and validation of the filler in large values.
use super::{is_large, large, number, text};

#[test]
fn a_value_is_read_as_it_was_written() {
    for value in [0, 1_000_001, 900_000_000_000, large(7, 1), large(26_000_000, 3_000)] {
        assert_eq!(number(&text(value)), value);
    }
    assert_eq!(text(42), "42");
    assert!(is_large(large(7, 1)) && !is_large(7));
    assert_eq!(text(large(7, 2)).len(), text(large(7, 1)).len() + 1024);
}

#[test]
#[should_panic(expected = "is not a valid value")]
fn a_truncated_value_is_detected() {
    let whole = text(large(7, 2));
    let _ = number(&whole[..whole.len() - 1]);
}
