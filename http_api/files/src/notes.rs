//! Remarks on a file that do not stop its import.

const MAX_NOTES: usize = 20;

/// Keeps the first note on each subject.
#[derive(Default)]
pub(crate) struct Notes {
    subjects: Vec<(&'static str, usize)>,
    pub(crate) texts: Vec<String>,
}

impl Notes {
    /// Adds a note on `subject` for the whole file.
    pub(crate) fn add(&mut self, subject: &'static str, line: u64, text: impl FnOnce() -> String) {
        self.add_for_column((subject, 0), line, text);
    }

    /// Adds a note that belongs to no line.
    pub(crate) fn add_for_file(&mut self, subject: &'static str, text: &str) {
        if !self.subjects.contains(&(subject, 0)) {
            self.subjects.push((subject, 0));
            self.texts.push(text.to_owned());
        }
    }

    /// Adds a note on a subject for the column with the given index.
    pub(crate) fn add_for_column(
        &mut self,
        subject: (&'static str, usize),
        line: u64,
        text: impl FnOnce() -> String,
    ) {
        // Notes on columns leave room for those on the file, of which there are few.
        if (subject.1 == 0 || self.texts.len() < MAX_NOTES) && !self.subjects.contains(&subject) {
            self.subjects.push(subject);
            self.texts.push(format!("line {line}: {}", text()));
        }
    }
}
