//! What a dry run keeps instead of writing.
use crate::json::bytes::{BytesOut, Enc};
use crate::json::reply::{ExportRow, user_part};
use troupe_types::command::{RawChecksum, RawRow};
use troupe_types::key::PREFIX_LEN;

const MAX_ROWS: usize = 10;
/// The preview is not charged to the memory limit, so it leaves out the values beyond this size.
const MAX_BYTES: u64 = 64 << 10;

/// The first rows of a dry run.
#[derive(Debug, Default)]
pub(crate) struct Preview {
    pub(crate) rows: Vec<ExportRow>,
    /// Covers all rows that would be written.
    pub(crate) sum: RawChecksum,
}

impl Preview {
    pub(super) fn add(&mut self, row: RawRow) {
        self.sum.add(&row.key[PREFIX_LEN..], &row.value);
        if self.rows.len() < MAX_ROWS {
            let (key, fits) = (user_part(&row.key), self.sum.bytes <= MAX_BYTES);
            let value = fits.then(|| BytesOut::value(&key, row.value, Enc::Auto));
            let key = BytesOut::key(key, Enc::Auto);
            self.rows.push(ExportRow { key, value, exact: None, expires_at_ms: None });
        }
    }
}
