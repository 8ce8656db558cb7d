//! Tests of splitting an import into lines. Whole imports are tested in `tests/streams.rs`.
use super::*;

/// Regression: each silent import kept up to 13 MiB outside the memory limit.
#[test]
fn a_long_line_is_freed_while_the_import_goes_on() {
    let mut buffer = BytesMut::zeroed(1 << 20);
    buffer.extend_from_slice(b"\nnext");
    let line = split_line(&mut buffer, 1 << 20);
    assert_eq!((line.len(), &buffer[..]), (1 << 20, &b"next"[..]));
    assert!(line.is_unique());
}

/// Regression: a silent import kept its closing line, however long, outside the memory limit.
#[test]
fn a_closing_line_must_be_short() {
    let decodes = |length| {
        let line = format!(r#"{{"done":true,"rows":0,"checksum":"{}"}}"#, "a".repeat(length));
        Line::decode(line.as_bytes()).is_ok()
    };
    assert_eq!([16, MAX_TRAILER_BYTES].map(decodes), [true, false]);
}
