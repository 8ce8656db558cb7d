//! Reads CSV and TSV. The start of the file decides the layout; then each record becomes a document.
mod column;
mod guess;
mod header;
pub(crate) mod layout;
pub(crate) mod number;
pub(crate) mod records;

use self::header::Window;
use self::layout::Layout;
use crate::binary;
use crate::error::{Cause, Error};
use crate::reader::{Context, Step};
use crate::text::Text;

/// The layout depends on this much text, or on the first line if that is longer.
const WINDOW_BYTES: usize = 256 << 10;

#[derive(Default)]
pub(crate) struct Table {
    layout: Option<Layout>,
    /// An incomplete record is read again once the text has this length. It grows by a factor, so that
    /// a long record that arrives slowly takes linear time.
    retry_at: usize,
}

impl Table {
    pub(crate) fn held_bytes(&self) -> usize {
        self.layout.as_ref().map_or(0, |layout| layout.bytes)
    }

    pub(crate) fn is_next_step_long(&self, text: &Text) -> bool {
        const LONG_SAMPLE_BYTES: usize = 4 << 10;
        const LONG_RECORD_BYTES: usize = 64 << 10;
        match &self.layout {
            None => text.bytes().len() > LONG_SAMPLE_BYTES,
            Some(layout) => self.retry_at + layout.bytes > LONG_RECORD_BYTES,
        }
    }

    pub(crate) fn step(&mut self, context: &mut Context) -> Result<Step, Error> {
        let Context { settings, text, keys, notes } = context;
        let (line, length, max) = (text.line, text.bytes().len(), settings.max_record_bytes);
        if length < self.retry_at && !text.has_ended {
            return Ok(Step::NeedsInput);
        }
        self.retry_at = 0;
        let Some(layout) = &mut self.layout else {
            let first_line = memchr::memchr2(b'\r', b'\n', text.bytes());
            if first_line.unwrap_or(length) > max {
                return Err(Error::long_record(line, length));
            }
            let wanted = first_line.map_or(usize::MAX, |end| WINDOW_BYTES.max(end + 1));
            if length <= wanted && !text.has_ended {
                return Ok(self.wait(length, max));
            }
            let (start, is_all) = (&text.bytes()[..wanted.min(length)], length <= wanted);
            binary::check_signature(start, line)?;
            if settings.columns.is_empty() {
                binary::check_first_line(start, line)?;
            }
            let (layout, end) =
                Layout::find(Window { text: start, line, is_all }, settings, notes)?;
            self.layout = Some(layout);
            text.skip(end);
            return Ok(Step::Working);
        };
        let ends = text.bytes().iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
        text.skip(ends);
        let (line, length) = (text.line, text.bytes().len());
        match length {
            0 if ends > 0 => return Ok(Step::Skipped),
            0 if text.has_ended => return Ok(Step::End),
            _ => {}
        }
        let record = match layout.splitter.record(text.bytes(), line, text.has_ended)? {
            Some(record) if record.bytes <= max => record,
            None if length <= max => return Ok(self.wait(length, max)),
            None if memchr::memchr2(b'\r', b'\n', text.bytes()).is_some() => {
                let message =
                    format!("a quote that opens in this row is not closed in {max} bytes");
                return Err(Error::new(line, Cause::Content, message));
            }
            Some(_) | None => return Err(Error::long_record(line, length)),
        };
        text.skip(record.bytes);
        let row = layout.row(&record, (line, max), keys, notes)?;
        Ok(row.map_or(Step::Skipped, |json| Step::Row { line, json: json.into() }))
    }

    fn wait(&mut self, length: usize, max: usize) -> Step {
        self.retry_at = (length + length / 4).min(max.max(WINDOW_BYTES)).max(length) + 1;
        Step::NeedsInput
    }
}
