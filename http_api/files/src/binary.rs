//! Recognises files that are not text, and says what to do with them.
use crate::error::{Cause, Error};

/// This many bytes tell a file's encoding, and most binary formats.
pub(crate) const HEAD_BYTES: usize = 4;

/// The formats that people will try: a signature, and what to tell them. Signatures that are longer
/// than [`HEAD_BYTES`] are ASCII, so decoding the text does not change them.
const FORMATS: [(&[u8], &str); 16] = [
    (b"PK\x03\x04", "an Excel workbook or a ZIP archive; save it as CSV, or unpack it"),
    (b"\xd0\xcf\x11\xe0", "an Excel workbook; save it as CSV"),
    (b"PAR1\x15", "in the Parquet format; convert it to CSV or JSON"),
    (b"ARROW1\0", "in the Arrow format; convert it to CSV or JSON"),
    (b"Obj\x01", "in the Avro format; convert it to CSV or JSON"),
    (b"SQLite format 3\0", "an SQLite database; export a table as CSV or JSON"),
    (b"%PDF", "a PDF document; import the data that it was made from"),
    (b"\x28\xb5\x2f\xfd", "compressed with Zstandard; decompress it, or use gzip"),
    (b"\xfd7zX", "compressed with xz; decompress it, or use gzip"),
    (b"]\0\0", "compressed with LZMA; decompress it, or use gzip"),
    (b"\x04\x22\x4d\x18", "compressed with LZ4; decompress it, or use gzip"),
    (b"\x1f\x8b", "compressed with gzip twice; decompress it once"),
    (b"7z\xbc\xaf", "a 7-Zip archive; unpack it"),
    (b"Rar!", "a RAR archive; unpack it"),
    (b"\xff\xfe\0\0", "in UTF-32; save it as UTF-8"),
    (b"\0\0\xfe\xff", "in UTF-32; save it as UTF-8"),
];

/// Refuses a file whose `start` has a known signature.
pub(crate) fn check_signature(start: &[u8], line: u64) -> Result<(), Error> {
    const TAR_SIGNATURE_AT: usize = 257;
    let what = match start {
        [b'B', b'Z', b'h', b'1'..=b'9', ..] => "compressed with bzip2; decompress it, or use gzip",
        _ if start.get(TAR_SIGNATURE_AT - 1..).is_some_and(|it| it.starts_with(b"\0ustar")) => {
            "a tar archive; unpack it, and import each file"
        }
        _ => match FORMATS.iter().find(|(signature, _)| start.starts_with(signature)) {
            Some((_, what)) => what,
            None => return Ok(()),
        },
    };
    Err(Error::new(line, Cause::Content, format!("the file is {what}")))
}

/// Refuses a table whose first line shows that it is in some other binary format.
pub(crate) fn check_first_line(start: &[u8], line: u64) -> Result<(), Error> {
    if memchr::memchr3(0, b'\r', b'\n', start).is_some_and(|at| start[at] == 0) {
        let message = "the file has a zero byte, so it seems to be binary; unpack it, or convert it \
                       to CSV or JSON. If it is text, name its encoding, as in --encoding utf-16le";
        return Err(Error::new(line, Cause::Content, message));
    }
    Ok(())
}
