//! Tests of decoding the lines of an import. Whole imports are tested in `tests/streams.rs`.
use super::*;

/// Regression: a silent import kept its closing line, however long, outside the memory limit.
#[test]
fn a_closing_line_must_be_short() {
    let decodes = |length| {
        let line = format!(r#"{{"done":true,"rows":0,"checksum":"{}"}}"#, "a".repeat(length));
        Line::decode(line.as_bytes(), 1).is_ok()
    };
    assert_eq!([16, MAX_TRAILER_BYTES].map(decodes), [true, false]);
}
