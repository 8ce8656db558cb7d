//! Finds the columns of an index entry.
//!
//! A key holds sort keys, so the value has to restore strings that a collation has changed. A value
//! of up to nine bytes is just a marker, or the integer handle of a unique entry. A longer one is:
//!
//! ```text
//! length of the tail, [125 version], [127 length handle], [126 partition], [a row in format 2], tail
//! ```
use super::cell::{Cell, StoredColumn, bare_int};
use super::table::{FORMAT_2, Format2};
use super::{
    MAX_KEY_COLUMNS, PARTITION_ID, PHYSICAL_TABLE_ID, Row, StoredRows, datum, split_index_key,
};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{Collation, FieldType, Kind, code};

const MAX_SHORT_VALUE: usize = 9;
/// With the separator `_i`.
const INDEX_ID_BYTES: usize = 10;
const VERSION: u8 = 125;
const PARTITION: u8 = 126;
const CLUSTERED_HANDLE: u8 = 127;

/// The parts of an entry's value.
#[derive(Default)]
struct Extras<'a> {
    int_handle: Option<i64>,
    clustered_handle: Option<&'a [u8]>,
    partition: Option<i64>,
    restored: Option<Format2<'a>>,
    /// If set, `restored` has only what the key lacks. Otherwise it has all indexed columns.
    is_version_1: bool,
}

fn take_partition(input: &mut &[u8]) -> Option<i64> {
    let (id, rest) = input.strip_prefix(&[PARTITION])?.split_first_chunk()?;
    *input = rest;
    Some(datum::ordered_int(*id))
}

impl<'a> Extras<'a> {
    fn new(value: &'a [u8]) -> Option<Self> {
        let int_handle = |bytes: &[u8]| bytes.first_chunk().copied().map(i64::from_be_bytes);
        if value.len() <= MAX_SHORT_VALUE {
            return Some(Self { int_handle: int_handle(value), ..Self::default() });
        }
        let (mut rest, tail) = value[1..].split_at((value.len() - 1).checked_sub(value[0].into())?);
        let mut extras = Self { int_handle: int_handle(tail), ..Self::default() };
        if let [VERSION, version, after @ ..] = rest {
            (extras.is_version_1, rest) = (*version == 1, after);
        }
        if let [CLUSTERED_HANDLE, high, low, after @ ..] = rest {
            let (handle, after) =
                after.split_at_checked(u16::from_be_bytes([*high, *low]).into())?;
            (extras.clustered_handle, rest) = (Some(handle), after);
        }
        extras.partition = take_partition(&mut rest);
        extras.restored = match rest {
            [] => None,
            [FORMAT_2, ..] => Some(Format2::new(rest)?),
            _ => return None,
        };
        Some(extras)
    }

    /// Returns the value of `column`, given its datum in a key.
    fn restore(
        &self,
        column: &StoredColumn,
        datum: &'a [u8],
        is_indexed: bool,
    ) -> Option<Cell<'a>> {
        let is_restored = if self.is_version_1 { is_lossy(&column.ty) } else { is_indexed };
        let Some(row) = self.restored.as_ref().filter(|_| is_restored && datum != [datum::NULL])
        else {
            return Some(Cell::Datum(datum));
        };
        match row.get(column.id).ok()?? {
            // Such a key lacks only trailing spaces, so the value has their number.
            Cell::Bare(count)
                if self.is_version_1 && column.ty.collation() == Ok(Collation::Padded) =>
            {
                let spaces = u16::try_from(bare_int(count, false)?).ok()?;
                Some(Cell::Restored(
                    [&datum::string(datum)?[..], &b" ".repeat(spaces.into())].concat(),
                ))
            }
            cell => Some(cell),
        }
    }
}

/// Returns whether the sort keys of a type differ from its values.
fn is_lossy(ty: &FieldType) -> bool {
    ty.kind == Kind::String
        && match ty.collation() {
            Ok(Collation::Binary | Collation::Characters) => false,
            Ok(Collation::Padded) => matches!(ty.code, code::VARCHAR | code::VAR_STRING),
            _ => true,
        }
}

pub(crate) struct IndexReader {
    /// The indexed columns, then any handle, then any ids of the partition.
    pub(crate) columns: Vec<StoredColumn>,
    indexed: usize,
    handle_end: usize,
    has_row_keys: bool,
}

impl IndexReader {
    /// `clustered` is the number of columns in the table's clustered primary key, if it has one.
    pub(crate) fn new(columns: Vec<StoredColumn>, clustered: usize) -> Result<Self> {
        let ids =
            columns.iter().rev().take_while(|it| matches!(it.id, PARTITION_ID | PHYSICAL_TABLE_ID));
        let handle_end = columns.len() - ids.count();
        let has_int_handle = columns[..handle_end].last().is_some_and(|it| it.is_handle);
        let indexed = handle_end.checked_sub(if has_int_handle { 1 } else { clustered });
        if columns.len() > 2 * MAX_KEY_COLUMNS {
            return Err(Error::invalid(format!(
                "an index scan has over {} columns",
                2 * MAX_KEY_COLUMNS
            )));
        }
        let indexed = indexed
            .ok_or_else(|| Error::invalid("the index scan lacks the columns of its handle"))?;
        Ok(Self { columns, indexed, handle_end, has_row_keys: false })
    }

    /// Adds a last column with the key of each entry's row.
    pub(crate) fn with_row_keys(mut self) -> Self {
        let ty = FieldType::plain(code::VAR_STRING, 0);
        self.columns.push(StoredColumn {
            id: 0,
            ty,
            is_handle: false,
            default: Default::default(),
        });
        Self { has_row_keys: true, ..self }
    }

    pub(crate) fn open<'a>(
        &'a self,
        rows: &[Row<'a>],
        session: &mut Session,
    ) -> Result<StoredRows<'a>> {
        let mut cells = Vec::with_capacity(rows.len() * self.columns.len());
        for row in rows {
            let (start, (table, key)) = (cells.len(), split_index_key(row.key)?);
            self.append_cells(table, key, row, &mut cells)
                .ok_or_else(|| Error::malformed("an index entry"))?;
            session.spend(cells[start..].iter().map(|it| size_of_val(it) + it.bytes()).sum())?;
        }
        Ok(StoredRows::Index(&self.columns, cells))
    }

    /// Appends one cell for each column.
    fn append_cells<'a>(
        &self,
        table: i64,
        mut key: &'a [u8],
        row: &Row<'a>,
        cells: &mut Vec<Cell<'a>>,
    ) -> Option<()> {
        let table_prefix = &row.key[..row.key.len() - key.len() - INDEX_ID_BYTES];
        let (extras, end) = (Extras::new(row.value)?, cells.len() + self.columns.len());
        for column in &self.columns[..self.indexed] {
            cells.push(extras.restore(column, datum::take(&mut key)?, true)?);
        }
        let partition = take_partition(&mut key);
        let mut handle = extras.clustered_handle.unwrap_or(key);
        for column in &self.columns[self.indexed..self.handle_end] {
            cells.push(match column.is_handle {
                true => Cell::Int(extras.int_handle.or_else(|| datum::int(key))?),
                false => extras.restore(column, datum::take(&mut handle)?, false)?,
            });
        }
        cells.resize(end, Cell::Int(extras.partition.or(partition).unwrap_or(table)));
        if self.has_row_keys {
            let is_int = self.columns[..self.handle_end].last()?.is_handle;
            let int = extras.int_handle.or_else(|| datum::int(key)).filter(|_| is_int);
            let int = int.map(|it| (it ^ i64::MIN).to_be_bytes());
            let handle = int.as_ref().map_or(extras.clustered_handle.unwrap_or(key), |it| it);
            cells[end - 1] = Cell::Restored([table_prefix, b"_r", handle].concat());
        }
        Some(())
    }
}
