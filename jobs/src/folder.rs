//! Tells whether a file belongs in its folder. Pure.
//!
//! All folders of a backup use the same file names, job id and key, so a file that was copied into
//! the wrong one still decodes. Only its content gives it away.
use crate::archive::{Layout, Manifest};
use crate::job::{Batch, Position};

/// Completes a sentence about a file.
pub(crate) const MISPLACED: &str = "belongs in another folder of the backup";

/// What the numbered files of a folder hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Folder {
    /// Rows, and then any changes.
    Plain,
    /// A file that stands for the parts, and then any changes.
    WithParts,
    /// The rows of one part, in this many files.
    Part(u64),
}

impl Folder {
    /// Returns the kind of a backup's own folder.
    pub(crate) fn of(layout: &Layout) -> Self {
        if layout.parts.is_empty() { Self::Plain } else { Self::WithParts }
    }

    /// Returns whether `batch` may be in a folder of this kind that `manifest` describes.
    pub(crate) fn admits(self, manifest: &Manifest, batch: &Batch) -> bool {
        let (Batch { has_rows, changes, end }, ranges) = (batch, &manifest.ranges);
        let has_own_rows = || {
            changes.iter().all(|row| ranges.iter().any(|it| it.contains(&row.id.key)))
                && (end.batches > 1 || end.rows == changes.len() as u64)
        };
        // A file may be empty, so check where it ends too.
        let ends_in_part = |files: u64| match &end.position {
            Position::Rows(key) => {
                ranges.iter().any(|it| it.start < *key)
                    && ranges.iter().any(|it| it.end.is_empty() || *key <= it.end)
            }
            Position::Changes(_) => end.batches == files,
        };
        match self {
            Self::Plain => !has_rows || has_own_rows(),
            Self::WithParts => *has_rows == (end.batches == 1),
            Self::Part(files) => *has_rows && has_own_rows() && ends_in_part(files),
        }
    }
}
