//! Splits JSON into records: values that follow each other, the elements of an array, or the elements
//! of an array within an object, such as `kvs` in a dump of etcd. Only the text between records is
//! parsed here.
mod document;
mod dump;
pub(crate) mod row;
mod scanner;
pub(crate) mod syntax;
mod wrapper;

use self::scanner::Scanner;
use self::wrapper::Wrapper;
use crate::error::{Cause, Error, quoted};
use crate::notes::Notes;
use crate::reader::{Context, Format, Step};
use crate::text::line_ends;
use bytes::Bytes;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// What the next token must be.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expect {
    TopLevel,
    FirstElement,
    Element,
    AfterElement,
    /// This and the rest are within an [`Outer`] object.
    FirstName,
    Name,
    Colon,
    MemberValue,
    AfterMember,
}

/// The object around the array of records.
enum Outer {
    None,
    Etcd(dump::Envelope),
    Wrapper(Wrapper),
}

impl Outer {
    fn name(&mut self, json: &[u8], line: u64) -> Result<(), Error> {
        match self {
            Self::None => Ok(()),
            Self::Etcd(envelope) => envelope.name(json, line),
            Self::Wrapper(wrapper) => wrapper.name(json, line),
        }
    }

    fn value(&mut self, json: &[u8], line: u64, notes: &mut Notes) -> Result<(), Error> {
        match self {
            Self::None => Ok(()),
            Self::Etcd(envelope) => envelope.value(json, line, notes),
            Self::Wrapper(wrapper) => wrapper.value(json, line),
        }
    }

    fn enter_list(&mut self) -> bool {
        match self {
            Self::None => false,
            Self::Etcd(envelope) => envelope.enter_list(),
            Self::Wrapper(wrapper) => wrapper.enter_list(),
        }
    }

    fn enter_object(&mut self) -> bool {
        if let Self::Wrapper(wrapper) = self { wrapper.enter_object() } else { false }
    }

    /// Ends an object, and returns what must follow it.
    fn close(&mut self, line: u64) -> Result<Expect, Error> {
        let is_outermost = match self {
            Self::None => true,
            Self::Etcd(envelope) => envelope.close(line).map(|()| true)?,
            Self::Wrapper(wrapper) => wrapper.close(line)?,
        };
        Ok(if is_outermost { Expect::TopLevel } else { Expect::AfterMember })
    }
}

pub(crate) struct Json {
    /// `None` until the first record tells rows from a dump of Consul.
    pub(crate) format: Option<Format>,
    expect: Expect,
    /// Whether a record or a bracket has been read.
    has_begun: bool,
    /// Present within a record.
    scanner: Option<Scanner>,
    outer: Outer,
}

impl Json {
    pub(crate) fn new(format: Option<Format>, array: Option<&str>) -> Self {
        let outer = match array {
            Some(path) => Outer::Wrapper(Wrapper::new(path)),
            None if format == Some(Format::Etcd) => Outer::Etcd(dump::Envelope::default()),
            None => Outer::None,
        };
        Self { format, expect: Expect::TopLevel, has_begun: false, scanner: None, outer }
    }

    pub(crate) fn step(&mut self, context: &mut Context) -> Result<Step, Error> {
        let mut scanner = match self.scanner.take() {
            Some(scanner) => scanner,
            None => match self.find_value(context)? {
                Some(step) => return Ok(step),
                None => Scanner::default(),
            },
        };
        let (text, max) = (&mut context.text, context.settings.max_record_bytes);
        let (line, end) = (text.line, scanner.find_end(text.bytes()));
        let length = end.unwrap_or(text.bytes().len());
        if length > max {
            // A missing bracket makes the rest of the file look like one record.
            let error = syntax::early_error(&text.bytes()[..max], line);
            let mut error = error.unwrap_or_else(|| Error::long_record(line, length));
            let is_document = self.format == Some(Format::Documents);
            if is_document && self.expect == Expect::TopLevel && error.cause != Cause::Json {
                error.message += "; if the documents are in an array within this object, name its \
                                  field with --array";
            }
            return Err(error);
        }
        let mut is_complete = end.is_some();
        if is_complete && self.expect == Expect::TopLevel && !scanner.is_cut {
            // A line with junk after its record must have no effect.
            let next = scanner.skip_spaces(text.bytes());
            if next > max {
                return Err(Error::long_record(line, next));
            }
            match text.bytes().get(next) {
                Some(byte) => check_follower(&text.bytes()[..length], *byte, line)?,
                None => is_complete = false,
            }
        }
        if !is_complete && !text.has_ended {
            self.scanner = Some(scanner);
            return Ok(Step::NeedsInput);
        }
        let value = text.take(length);
        if end.is_none() || scanner.is_cut {
            syntax::check(&value, line)?;
        }
        self.expect = match self.expect {
            Expect::FirstName | Expect::Name => {
                self.outer.name(&value, line)?;
                Expect::Colon
            }
            Expect::MemberValue => {
                self.outer.value(&value, line, &mut context.notes)?;
                Expect::AfterMember
            }
            expect => {
                if expect != Expect::TopLevel {
                    self.expect = Expect::AfterElement;
                }
                let json = self.convert(value, line, scanner.has_line_feed, context)?;
                return Ok(Step::Row { line, json });
            }
        };
        Ok(Step::Working)
    }

    /// Moves to the start of the next value. Returns a step if it does not get there.
    fn find_value(&mut self, context: &mut Context) -> Result<Option<Step>, Error> {
        let text = &mut context.text;
        loop {
            let (has_skipped, start) = text.skip_blank_lines();
            let Some(start) = start else {
                return match text.bytes().len() {
                    _ if has_skipped => Ok(Some(Step::Skipped)),
                    _ if text.has_ended && self.expect == Expect::TopLevel => Ok(Some(Step::End)),
                    _ if text.has_ended => {
                        let message = "the closing bracket is missing; the file may be truncated";
                        Err(Error::new(text.line, Cause::Json, message))
                    }
                    length if length > context.settings.max_record_bytes => {
                        Err(Error::long_record(text.line, length))
                    }
                    _ => Ok(Some(Step::NeedsInput)),
                };
            };
            text.skip(start);
            // Files that were joined keep their marks.
            if self.expect == Expect::TopLevel && text.bytes()[0] == BYTE_ORDER_MARK[0] {
                if text.bytes().starts_with(BYTE_ORDER_MARK) {
                    text.skip(BYTE_ORDER_MARK.len());
                    return Ok(Some(Step::Working));
                } else if BYTE_ORDER_MARK.starts_with(text.bytes()) && !text.has_ended {
                    return Ok(Some(Step::NeedsInput));
                }
            }
            let byte = text.bytes()[0];
            let expect = self.after(byte, text.line)?;
            self.has_begun = true;
            let Some(expect) = expect else { return Ok(None) };
            self.expect = expect;
            text.skip(1);
            if byte != b',' {
                return Ok(Some(Step::Working));
            }
        }
    }

    /// Returns what must follow the punctuation `byte`, or `None` if a value starts with it.
    fn after(&mut self, byte: u8, line: u64) -> Result<Option<Expect>, Error> {
        let is_inside = !matches!(self.outer, Outer::None);
        let wrong = |message: String| Err(Error::new(line, Cause::Json, message));
        Ok(Some(match (self.expect, byte) {
            (Expect::TopLevel, b'{') if is_inside => Expect::FirstName,
            (Expect::TopLevel, b'[') if self.has_begun => {
                let message = "an array must be the whole file; to import one array per line, \
                               wrap each in an object";
                return wrong(message.to_owned());
            }
            (Expect::TopLevel, b'[') if !is_inside => Expect::FirstElement,
            (Expect::FirstElement | Expect::AfterElement, b']') if is_inside => Expect::AfterMember,
            (Expect::FirstElement | Expect::AfterElement, b']') => Expect::TopLevel,
            (Expect::AfterElement, b',') => Expect::Element,
            (Expect::Colon, b':') => Expect::MemberValue,
            (Expect::MemberValue, b'[') if self.outer.enter_list() => Expect::FirstElement,
            (Expect::MemberValue, b'{') if self.outer.enter_object() => Expect::FirstName,
            (Expect::AfterMember, b',') => Expect::Name,
            (Expect::FirstName | Expect::AfterMember, b'}') => self.outer.close(line)?,
            (Expect::Element, b']') | (Expect::Name, b'}') | (Expect::TopLevel, b',') => {
                return wrong("trailing comma".to_owned());
            }
            (Expect::AfterElement | Expect::AfterMember, _) => {
                return wrong("a comma or a closing bracket is missing".to_owned());
            }
            (Expect::Colon, _) | (_, b',' | b']' | b'}') => {
                return wrong(format!("unexpected {}", quoted(&char::from(byte).to_string())));
            }
            _ => return Ok(None),
        }))
    }

    fn convert(
        &mut self,
        record: Bytes,
        line: u64,
        has_line_feed: bool,
        context: &mut Context,
    ) -> Result<Bytes, Error> {
        let first = || if dump::is_consul(&record) { Format::Consul } else { Format::Rows };
        let format = *self.format.get_or_insert_with(first);
        if format == Format::Rows && !has_line_feed {
            return Ok(record);
        }
        let json = syntax::check(&record, line)?;
        let row = match format {
            Format::Documents => document::row(json, line, context)?,
            Format::Etcd => dump::etcd_row(json, line, &mut context.notes)?,
            Format::Consul => dump::consul_row(json, line, &mut context.notes)?,
            Format::Rows | Format::Csv => syntax::compact(json),
        };
        Ok(row.into())
    }
}

/// Checks the first `byte` after the spaces behind a `record` that is not in an array.
fn check_follower(record: &[u8], byte: u8, line: u64) -> Result<(), Error> {
    let message = match byte {
        b'\r' | b'\n' | b'{' => return Ok(()),
        _ if byte == BYTE_ORDER_MARK[0] => return Ok(()),
        b',' => "trailing comma",
        _ => "there is more text after the closing bracket",
    };
    syntax::check(record, line)?;
    Err(Error::new(line + line_ends(record, false), Cause::Json, message))
}
