//! The unread text of a file, in UTF-8, and the number of the line on which it starts.
//!
//! A file without a declared encoding is passed on unchecked. Each format checks its own records.
use crate::binary::{HEAD_BYTES, check_signature};
use crate::error::{Cause, Error};
use crate::gzip::{Chunk, Input, Part};
use bytes::{Buf, Bytes, BytesMut};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

enum Decoding {
    /// Holds the first bytes, until there are enough for a signature.
    Unknown(Vec<u8>, Option<&'static Encoding>),
    Utf8,
    Other(Box<Decoder>),
}

pub(crate) struct Text {
    pub(crate) input: Input,
    decoding: Decoding,
    buffer: BytesMut,
    /// The buffer starts with at least this many bytes of whitespace, none of them a line end.
    indent: usize,
    pub(crate) line: u64,
    is_after_cr: bool,
    /// Whether the buffer holds all that is left.
    pub(crate) has_ended: bool,
    /// Reported once the text before it has been read.
    failure: Option<Error>,
}

impl Text {
    pub(crate) fn new(encoding: Option<&'static Encoding>) -> Self {
        Self {
            input: Input::Unknown(Chunk::default()),
            decoding: Decoding::Unknown(Vec::new(), encoding),
            buffer: BytesMut::new(),
            indent: 0,
            line: 1,
            is_after_cr: false,
            has_ended: false,
            failure: None,
        }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer
    }

    /// Adds to the buffer, or finds the end. Returns `false` if that needs more input.
    pub(crate) fn fill(&mut self) -> Result<bool, Error> {
        let filled = match self.failure.take() {
            Some(error) => Err(error),
            None => self.input.next_part(),
        };
        let line = || self.line + line_ends(&self.buffer, self.is_after_cr);
        let (bytes, is_last) = match filled.map_err(|error| Error { line: line(), ..error })? {
            Part::Pending => return Ok(false),
            Part::Bytes(bytes) => (bytes, false),
            Part::End => (Bytes::new(), true),
        };
        self.failure = self.decode(&bytes, is_last).err();
        self.has_ended = is_last && self.failure.is_none();
        Ok(true)
    }

    fn decode(&mut self, bytes: &[u8], is_last: bool) -> Result<(), Error> {
        match &mut self.decoding {
            Decoding::Utf8 => self.buffer.extend_from_slice(bytes),
            Decoding::Unknown(head, declared) => {
                head.extend_from_slice(bytes);
                if head.len() >= HEAD_BYTES || is_last {
                    let head = std::mem::take(head);
                    let (encoding, mark) = detect(&head, *declared)?;
                    self.decoding = if encoding == UTF_8 {
                        Decoding::Utf8
                    } else {
                        Decoding::Other(Box::new(encoding.new_decoder_without_bom_handling()))
                    };
                    return self.decode(&head[mark..], is_last);
                }
            }
            Decoding::Other(decoder) => {
                let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
                let mut text = vec![0; room.expect("invariant: a part is small")];
                let (result, _, written) =
                    decoder.decode_to_utf8_without_replacement(bytes, &mut text, is_last);
                self.buffer.extend_from_slice(&text[..written]);
                if result != DecoderResult::InputEmpty {
                    let message = format!("the text is not valid {}", decoder.encoding().name());
                    return Err(Error::new(0, Cause::Option("encoding"), message));
                }
            }
        }
        Ok(())
    }

    /// Removes the first `length` bytes, and returns them.
    pub(crate) fn take(&mut self, length: usize) -> Bytes {
        self.count_lines(length);
        let taken = self.buffer.split_to(length).freeze();
        self.release(length);
        taken
    }

    /// Removes the first `length` bytes.
    pub(crate) fn skip(&mut self, length: usize) {
        self.count_lines(length);
        self.buffer.advance(length);
        self.release(length);
    }

    fn count_lines(&mut self, length: usize) {
        let Some(last) = self.buffer[..length].last() else { return };
        self.line += line_ends(&self.buffer[..length], self.is_after_cr);
        self.is_after_cr = *last == b'\r';
        self.indent = 0;
    }

    /// Copies what follows a long record, or it would keep the record's memory without being charged.
    fn release(&mut self, removed: usize) {
        const LONG_RECORD_BYTES: usize = 64 << 10;
        if removed > LONG_RECORD_BYTES.max(self.buffer.len()) {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
    }

    /// Removes the line ends and blank lines at the start. Returns whether there were any, and the
    /// position of the first byte that is not whitespace.
    pub(crate) fn skip_blank_lines(&mut self) -> (bool, Option<usize>) {
        let unseen = &self.buffer[self.indent..];
        let blank = &unseen[..unseen.len() - unseen.trim_ascii_start().len()];
        let last_end = blank.iter().rposition(|byte| matches!(byte, b'\r' | b'\n'));
        let (end, lines) =
            (self.indent + blank.len(), last_end.map_or(0, |at| self.indent + at + 1));
        self.skip(lines);
        self.indent = end - lines;
        (lines > 0, (self.indent < self.buffer.len()).then_some(self.indent))
    }
}

/// Returns the encoding of a file that starts with `head`, and the length of its byte order mark.
fn detect(
    head: &[u8],
    declared: Option<&'static Encoding>,
) -> Result<(&'static Encoding, usize), Error> {
    check_signature(&head[..head.len().min(HEAD_BYTES)], 0)?;
    let guessed = match head {
        [1..=255, 0, ..] => UTF_16LE,
        [0, 1..=255, ..] => UTF_16BE,
        _ => UTF_8,
    };
    Ok(Encoding::for_bom(head).unwrap_or((declared.unwrap_or(guessed), 0)))
}

/// Counts LF, CR and CRLF.
pub(crate) fn line_ends(bytes: &[u8], is_after_cr: bool) -> u64 {
    let follows_cr = |at: usize| at.checked_sub(1).map_or(is_after_cr, |it| bytes[it] == b'\r');
    let ends = memchr::memchr2_iter(b'\r', b'\n', bytes);
    ends.filter(|at| bytes[*at] == b'\r' || !follows_cr(*at)).count() as u64
}

/// Checks the encoding of a record that starts on `line`.
pub(crate) fn utf8(record: &[u8], line: u64) -> Result<&str, Error> {
    std::str::from_utf8(record).map_err(|error| {
        let (valid, rest) = record.split_at(error.valid_up_to());
        let message = format!(
            "the file is not UTF-8 (byte 0x{:02X}); name its encoding, as in --encoding windows-1252",
            rest[0]
        );
        Error::new(line + line_ends(valid, false), Cause::Option("encoding"), message)
    })
}
