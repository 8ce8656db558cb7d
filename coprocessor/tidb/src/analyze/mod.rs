//! `ANALYZE TABLE`. TiDB merges the statistics of all Regions, and uses the same hash and layouts
//! to query them.
//!
//! | file | subject |
//! |---|---|
//! | `rows` | samples whole rows, as TiDB's statistics of version 2 do |
//! | `columns` | samples each column by itself, as those of version 1 do |
//! | `keys` | an index or a clustered key, whose values arrive in order |
//! | `sketches` | histograms, sketches and samples |
mod columns;
mod keys;
mod rows;
mod sketches;

use crate::codec::{Row, StoredColumn, TableReader, datum};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::task::Job;
use crate::tipb::analyze_req::AnalyzeType;
use crate::tipb::{AnalyzeColumnsReq, AnalyzeReq};
use crate::types::{Collation, FieldType, Kind};

pub(crate) fn job(request: AnalyzeReq, session: &mut Session) -> Result<Box<dyn Job>> {
    let (index, table) = (request.idx_req.unwrap_or_default(), request.col_req.unwrap_or_default());
    Ok(match AnalyzeType::try_from(request.tp) {
        Ok(AnalyzeType::TypeIndex) => Box::new(keys::Keys::new(&index, false, session)?),
        Ok(AnalyzeType::TypeCommonHandle) => Box::new(keys::Keys::new(&index, true, session)?),
        Ok(AnalyzeType::TypeColumn) => Box::new(columns::Columns::new(&table, false, session)?),
        Ok(AnalyzeType::TypeMixed) => Box::new(columns::Columns::new(&table, true, session)?),
        Ok(AnalyzeType::TypeFullSampling) => Box::new(rows::Rows::new(&table, session)?),
        Ok(other) => {
            return Err(Error::unsupported(format!("the analysis {}", other.as_str_name())));
        }
        Err(_) => return Err(Error::unsupported(format!("the analysis {}", request.tp))),
    })
}

fn reader(request: &AnalyzeColumnsReq, session: &mut Session) -> Result<TableReader> {
    let columns = StoredColumn::decode_all(request.columns_info.clone(), session)?;
    TableReader::new(columns, request.primary_column_ids.clone())
}

fn datums(reader: &TableReader, row: Row<'_>, session: &mut Session) -> Result<Vec<Vec<u8>>> {
    session.spend(row.value.len())?;
    let cells = reader.read(row)?.into_iter().zip(&reader.columns);
    cells
        .map(|(cell, column)| {
            session
                .spend(sketches::VALUE_WORK + cell.bytes())
                .and_then(|()| cell.to_datum(&column.ty))
        })
        .collect()
}

/// Returns the sort key of a string, by which it is counted. Without its collation, a column's
/// strings are counted as bytes: statistics are only estimates, and the table should still get some.
fn sort_key(value: &[u8], ty: &FieldType, session: &mut Session) -> Result<Option<Vec<u8>>> {
    let Some(text) = datum::string(value).filter(|_| ty.kind == Kind::String) else {
        return Ok(None);
    };
    let (collation, mut key) = (ty.collation().unwrap_or(Collation::Padded), Vec::new());
    session.spend(text.len() * collation.work_per_byte())?;
    collation.append_key(&text, &mut key);
    Ok(Some(key))
}
