//! Scanned rows that have been taken apart, but not decoded.
use super::cell::{Cell, StoredColumn};
use super::table::{TableReader, TableRow};
use crate::error::Result;
use crate::session::Session;
use crate::types::Values;

pub(crate) enum StoredRows<'a> {
    /// A row can find any of its columns directly.
    Table(&'a TableReader, Vec<TableRow<'a>>),
    /// An index entry has to be read from its start, so this holds all cells, row by row.
    Index(&'a [StoredColumn], Vec<Cell<'a>>),
}

impl StoredRows<'_> {
    pub(crate) fn columns(&self) -> &[StoredColumn] {
        match self {
            Self::Table(reader, _) => &reader.columns,
            Self::Index(columns, _) => columns,
        }
    }

    /// Decodes the column at `position` for the `wanted` rows.
    pub(crate) fn decode(
        &self,
        position: usize,
        wanted: &[usize],
        session: &mut Session,
    ) -> Result<Values> {
        let column = &self.columns()[position];
        let mut values = Values::with_capacity(&column.ty, wanted.len());
        for row in wanted {
            let cell = match self {
                Self::Table(reader, rows) => &reader.cell(&rows[*row], column)?,
                Self::Index(columns, cells) => &cells[row * columns.len() + position],
            };
            cell.decode(&column.ty, &mut values, session)?;
        }
        Ok(values)
    }
}
