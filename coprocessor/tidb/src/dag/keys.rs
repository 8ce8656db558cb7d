//! The expressions by which rows are grouped, partitioned or sorted.
use crate::batch::Batch;
use crate::error::Result;
use crate::expr::Expr;
use crate::session::Session;
use crate::types::{Collation, Column, FieldType};
use bytes::Bytes;

pub(super) struct Keys(Vec<(Expr, Collation)>);

/// The keys of the rows in one batch.
pub(super) struct KeyColumns(pub(super) Vec<(Column, Collation)>);

impl Keys {
    pub(super) fn new(all: Vec<Bytes>, input: &[FieldType], session: &mut Session) -> Result<Self> {
        let keys = Expr::compile_all(all, input, session)?.into_iter();
        keys.map(|key| key.ty.collation().map(|it| (key, it))).collect::<Result<_>>().map(Self)
    }

    pub(super) fn types(&self) -> impl Iterator<Item = FieldType> {
        self.0.iter().map(|(key, _)| key.ty.clone())
    }

    /// Also charges for applying the collations.
    pub(super) fn eval(
        &mut self,
        batch: &mut Batch<'_>,
        session: &mut Session,
    ) -> Result<KeyColumns> {
        let columns = self.0.iter_mut().map(|(key, collation)| {
            let column = key.eval(batch, session)?;
            session.spend(column.bytes(batch.rows()) * collation.work_per_byte())?;
            Ok((column, *collation))
        });
        columns.collect::<Result<_>>().map(KeyColumns)
    }
}

impl KeyColumns {
    /// Replaces `key` with bytes that identify the group of `row`.
    pub(super) fn write_group_key(&self, row: usize, key: &mut Vec<u8>) {
        key.clear();
        for (column, collation) in &self.0 {
            column.append_group_key(row, *collation, key);
        }
    }
}
