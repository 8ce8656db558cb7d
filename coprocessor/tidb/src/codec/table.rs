//! Finds the columns of a row.
//!
//! ```text
//! format 1   (ID VALUE)*, all as datums
//! format 2   128, flags, two counts, the ids of values, the ids of NULLs, where each value ends, the values
//! ```
use super::cell::{Cell, StoredColumn};
use super::{COMMIT_TS, MAX_KEY_COLUMNS, PHYSICAL_TABLE_ID, Row, StoredRows, datum, split_row_key};
use crate::error::{Error, Result};
use crate::types::flag;

pub(super) const FORMAT_2: u8 = 128;
/// In the flags of format 2: ids and offsets have four bytes each, instead of one and two.
const IS_LARGE: u8 = 1;

/// A row in format 2. Both lists of ids are sorted.
pub(super) struct Format2<'a> {
    is_large: bool,
    ids: &'a [u8],
    null_ids: &'a [u8],
    ends: &'a [u8],
    values: &'a [u8],
}

impl<'a> Format2<'a> {
    pub(super) fn new(row: &'a [u8]) -> Option<Self> {
        let (&[_, flags, a, b, c, d], mut rest) = row.split_first_chunk()?;
        let [values, nulls] = [[a, b], [c, d]].map(|it| usize::from(u16::from_le_bytes(it)));
        let is_large = flags & IS_LARGE != 0;
        let (id_bytes, end_bytes) = if is_large { (4, 4) } else { (1, 2) };
        Some(Self {
            is_large,
            ids: rest.split_off(..values * id_bytes)?,
            null_ids: rest.split_off(..nulls * id_bytes)?,
            ends: rest.split_off(..values * end_bytes)?,
            values: rest,
        })
    }

    fn position(&self, ids: &[u8], id: i64) -> Option<usize> {
        if !self.is_large {
            return ids.binary_search(&id.try_into().ok()?).ok();
        }
        ids.as_chunks().0.binary_search_by_key(&id, |it| u32::from_le_bytes(*it).into()).ok()
    }

    fn end(&self, position: usize) -> usize {
        match self.is_large {
            true => u32::from_le_bytes(self.ends.as_chunks().0[position]) as usize,
            false => u16::from_le_bytes(self.ends.as_chunks().0[position]).into(),
        }
    }

    pub(super) fn get(&self, id: i64) -> Result<Option<Cell<'a>>> {
        let Some(position) = self.position(self.ids, id) else {
            return Ok(self.position(self.null_ids, id).map(|_| Cell::NULL));
        };
        let start = position.checked_sub(1).map_or(0, |previous| self.end(previous));
        let value = self.values.get(start..self.end(position)).ok_or_else(malformed)?;
        Ok(Some(Cell::Bare(value)))
    }
}

fn malformed() -> Error {
    Error::malformed("a row")
}

/// The columns of a row in either format.
enum Stored<'a> {
    /// Sorted by id.
    Format1(Vec<(i64, &'a [u8])>),
    Format2(Format2<'a>),
}

impl<'a> Stored<'a> {
    fn new(mut row: &'a [u8]) -> Option<Self> {
        if row.first() == Some(&FORMAT_2) {
            return Format2::new(row).map(Self::Format2);
        }
        let mut columns = Vec::new();
        while !matches!(row, [] | [datum::NULL]) {
            columns.push((datum::int(datum::take(&mut row)?)?, datum::take(&mut row)?));
        }
        columns.sort_by_key(|(id, _)| *id);
        Some(Self::Format1(columns))
    }

    fn get(&self, id: i64) -> Result<Option<Cell<'a>>> {
        match self {
            Self::Format1(columns) => {
                let position = columns.binary_search_by_key(&id, |(id, _)| *id);
                Ok(position.ok().map(|it| Cell::Datum(columns[it].1)))
            }
            Self::Format2(row) => row.get(id),
        }
    }
}

/// A row whose key and header have been read.
pub(crate) struct TableRow<'a> {
    table: i64,
    handle: &'a [u8],
    stored: Stored<'a>,
    commit_ts: u64,
}

impl<'a> TableRow<'a> {
    fn new(row: Row<'a>) -> Result<Self> {
        let (table, handle) = split_row_key(row.key)?;
        let stored = Stored::new(row.value).ok_or_else(malformed)?;
        Ok(Self { table, handle, stored, commit_ts: row.commit_ts })
    }
}

pub(crate) struct TableReader {
    pub(crate) columns: Vec<StoredColumn>,
    /// The ids of the columns of a clustered primary key.
    key_ids: Vec<i64>,
}

impl TableReader {
    pub(crate) fn new(columns: Vec<StoredColumn>, key_ids: Vec<i64>) -> Result<Self> {
        if key_ids.len() > MAX_KEY_COLUMNS {
            return Err(Error::invalid(format!(
                "a primary key has over {MAX_KEY_COLUMNS} columns"
            )));
        }
        Ok(Self { columns, key_ids })
    }

    pub(crate) fn needs_values(&self) -> bool {
        self.columns.iter().any(|it| !it.is_handle)
    }

    /// Returns one cell for each column.
    pub(crate) fn read<'a>(&'a self, row: Row<'a>) -> Result<Vec<Cell<'a>>> {
        let row = TableRow::new(row)?;
        self.columns.iter().map(|column| self.cell(&row, column)).collect()
    }

    pub(crate) fn open<'a>(&'a self, rows: &[Row<'a>]) -> Result<StoredRows<'a>> {
        let mut opened = Vec::with_capacity(rows.len());
        for row in rows {
            opened.push(TableRow::new(*row)?);
        }
        Ok(StoredRows::Table(self, opened))
    }

    #[inline]
    pub(super) fn cell<'a>(
        &self,
        row: &TableRow<'a>,
        column: &'a StoredColumn,
    ) -> Result<Cell<'a>> {
        Ok(match column.id {
            _ if column.is_handle => {
                Cell::Int(datum::ordered_int(*row.handle.first_chunk().ok_or_else(malformed)?))
            }
            PHYSICAL_TABLE_ID => Cell::Int(row.table),
            COMMIT_TS => Cell::Int(row.commit_ts.cast_signed()),
            id => row.stored.get(id)?.map_or_else(|| self.unstored(column, row.handle), Ok)?,
        })
    }

    /// A row omits the columns that its key holds exactly, and those that were added later.
    fn unstored<'a>(&self, column: &'a StoredColumn, mut handle: &'a [u8]) -> Result<Cell<'a>> {
        if let Some(position) = self.key_ids.iter().position(|id| *id == column.id) {
            let found = std::iter::from_fn(|| datum::take(&mut handle)).nth(position);
            return found.map(Cell::Datum).ok_or_else(malformed);
        }
        match &column.default[..] {
            [] if column.ty.has(flag::NOT_NULL) => Err(Error::malformed(&format!(
                "a row: column {} is NOT NULL, but has no value",
                column.id
            ))),
            [] => Ok(Cell::NULL),
            default => Ok(Cell::Datum(default)),
        }
    }
}
