//! Tests of logging to a pipe that nobody reads.
use super::*;
use std::io::Read;

/// Regression test: a node stopped once the pipe behind its stderr was full.
#[test]
fn lines_are_dropped_and_counted_while_the_reader_is_stalled() {
    const LINES: usize = 10_000;
    let (mut reader, writer) = std::io::pipe().unwrap();
    let (mut log, line) = (Lossy::new(writer), "x".repeat(999) + "\n");
    (0..LINES).for_each(|_| log.write_all(line.as_bytes()).unwrap());
    let dropped = usize::try_from(log.dropped).unwrap();
    assert!(dropped > 0);
    reader.read_exact(&mut vec![0; (LINES - dropped) * line.len()]).unwrap();
    log.write_all(b"next\n").unwrap();
    drop(log);
    let rest = std::io::read_to_string(reader).unwrap();
    let (notice, next) = rest.split_once('\n').unwrap();
    let notice: serde_json::Value = serde_json::from_str(notice).unwrap();
    assert_eq!(
        notice["message"],
        format!("dropped {dropped} log lines: nobody read them, or their file was full")
    );
    assert_eq!(next, "next\n");
}
