//! Rows on their way through the executors, held by column.
//!
//! A batch starts with the stored bytes of its rows, and decodes a column when something first asks
//! for it. A filter removes rows from the batch at once, so nothing after it sees them. For
//! `SELECT b FROM t WHERE a > 5`:
//!
//! ```text
//!                 stored rows   a             b
//! after the scan  0 1 2 3       not decoded   not decoded
//! in the filter   0 1 2 3       4 9 1 7       not decoded
//! after it        1 3           9 7           not decoded
//! in the output   1 3           9 7           'x' 'y'
//! ```
use crate::codec::StoredRows;
use crate::error::Result;
use crate::session::Session;
use crate::types::{Column, FieldType, Value, Values};

/// TiDB's default for the rows in one of its chunks.
pub(crate) const MAX_ROWS: usize = 1024;

pub(crate) struct Batch<'a> {
    /// Absent if an executor has computed all columns.
    stored: Option<StoredRows<'a>>,
    /// The original position of each row that is left.
    positions: Vec<usize>,
    columns: Vec<Option<Column>>,
}

impl<'a> Batch<'a> {
    pub(crate) fn of_stored(stored: StoredRows<'a>, rows: usize) -> Self {
        let columns = vec![None; stored.columns().len()];
        Self { stored: Some(stored), positions: (0..rows).collect(), columns }
    }

    pub(crate) fn of_columns(columns: Vec<Column>, rows: usize) -> Self {
        let columns = columns.into_iter().map(Some).collect();
        Self { stored: None, positions: (0..rows).collect(), columns }
    }

    pub(crate) fn of_rows(rows: Vec<Vec<Value>>, types: &[FieldType]) -> Result<Self> {
        let count = rows.len();
        let mut columns = Vec::from_iter(types.iter().map(|ty| Values::with_capacity(ty, count)));
        for row in rows {
            columns.iter_mut().zip(row).try_for_each(|(values, value)| values.push(value))?;
        }
        Ok(Self::of_columns(columns.into_iter().map(Column::from).collect(), count))
    }

    pub(crate) fn rows(&self) -> usize {
        self.positions.len()
    }

    /// Decodes the column if necessary, and charges for reading it.
    pub(crate) fn column(&mut self, position: usize, session: &mut Session) -> Result<Column> {
        let column = match &mut self.columns[position] {
            Some(column) => column,
            empty => {
                let stored = self.stored.as_ref().expect("invariant: computed columns are present");
                empty.insert(stored.decode(position, &self.positions, session)?.into())
            }
        };
        session.spend(column.bytes(self.positions.len()))?;
        Ok(column.clone())
    }

    pub(crate) fn all_columns(&mut self, session: &mut Session) -> Result<Vec<Column>> {
        (0..self.columns.len()).map(|position| self.column(position, session)).collect()
    }

    /// Removes all but `rows`, which must be in ascending order.
    pub(crate) fn keep(&mut self, rows: &[usize], session: &mut Session) -> Result<()> {
        if rows.len() == self.rows() {
            return Ok(());
        }
        self.positions = rows.iter().map(|row| self.positions[*row]).collect();
        for column in self.columns.iter_mut().flatten() {
            *column = column.select(rows);
            session.spend(column.bytes(1))?;
        }
        session.spend(self.columns.len())
    }
}
