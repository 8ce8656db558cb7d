//! Reads whole files in chunks of several sizes.
mod cases;
mod export;
mod headers;
mod json;
mod limits;
mod round_trips;
mod tables;

use crate::{Error, Format, Mended, Options, Reader, Settings, Step, mend_row};
use bytes::Bytes;
use std::io::Write;

const MAX_RECORD: usize = 1 << 20;

#[derive(Debug, PartialEq)]
struct Read {
    rows: Vec<String>,
    lines: Vec<u64>,
    notes: Vec<String>,
    format: Format,
    error: Option<Error>,
}

fn by(key: &str) -> Options<'_> {
    Options { key: Some(key), ..Options::default() }
}

/// Also returns the most memory that the reader held.
fn read_in_chunks(file: &[u8], settings: Settings, size: usize) -> (Read, usize) {
    let (mut reader, mut chunks) = (Reader::new(settings), file.chunks(size));
    let (mut rows, mut lines, mut held) = (Vec::new(), Vec::new(), 0);
    let error = loop {
        held = held.max(reader.held_bytes());
        match reader.step() {
            // The gateway mends only the rows that it cannot decode, with the same result.
            Ok(Step::Row { line, json }) => {
                match mend_row(&json, line) {
                    Ok(Mended::Row(row)) => rows.push(row),
                    Ok(_) => rows.push(String::from_utf8(json.to_vec()).unwrap()),
                    Err(error) => break Some(error),
                }
                lines.push(line);
            }
            Ok(Step::Skipped | Step::Working) => {}
            Ok(Step::NeedsInput) => reader.push(chunks.next().map(Bytes::copy_from_slice)),
            Ok(Step::End) => break None,
            Err(error) => break Some(error),
        }
    };
    (Read { rows, lines, notes: reader.notes().to_vec(), format: reader.format(), error }, held)
}

/// Checks that the size of the chunks makes no difference.
fn read(file: impl AsRef<[u8]>, options: Options<'_>) -> Read {
    let settings = options.check(MAX_RECORD).unwrap();
    let [whole, parts @ ..] =
        [usize::MAX, 1, 7].map(|size| read_in_chunks(file.as_ref(), settings.clone(), size).0);
    parts.iter().for_each(|other| assert_eq!(*other, whole));
    whole
}

fn rows(file: impl AsRef<[u8]>, options: Options<'_>) -> Vec<String> {
    let read = read(file, options);
    assert_eq!(read.error, None);
    read.rows
}

#[track_caller]
fn fails(file: impl AsRef<[u8]>, options: Options<'_>, parts: &[&str]) {
    let error = read(file, options).error.expect("an error").to_string();
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
}

fn document(key: &str, json: &str) -> String {
    format!(r#"{{"key":{},"value":{{"json":{json}}}}}"#, serde_json::json!(key))
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}
