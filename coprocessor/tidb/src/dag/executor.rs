//! The executors that follow a scan.
use super::aggregation::Aggregation;
use super::top_n::TopN;
use crate::batch::Batch;
use crate::error::{Error, Result};
use crate::expr::Expr;
use crate::session::Session;
use crate::tipb::{self, ExecType};
use crate::types::{FieldType, Value};

pub(super) enum Executor {
    Selection(Vec<Expr>),
    Projection(Vec<Expr>),

    Limit(u64),
    TopN(TopN),
    Aggregation(Aggregation),
}

pub(super) fn name(number: i32) -> String {
    let name = ExecType::try_from(number).map(|it| it.as_str_name().trim_start_matches("Type"));
    format!("the executor {}", name.map_or_else(|_| number.to_string(), str::to_owned))
}

impl Executor {
    /// Changes `types` from those of the executor's input to those of its output.
    pub(super) fn new(
        from: tipb::Executor,
        types: &mut Vec<FieldType>,
        session: &mut Session,
    ) -> Result<Self> {
        let (limit, top_n) = (from.limit.unwrap_or_default(), from.top_n.unwrap_or_default());
        if !limit.truncate_key_expr.is_empty() {
            return Err(Error::unsupported("a limit that keeps ties"));
        }
        Ok(match ExecType::try_from(from.tp) {
            Ok(ExecType::TypeSelection) => Self::Selection(Expr::compile_all(
                from.selection.unwrap_or_default().exprs,
                types,
                session,
            )?),
            Ok(ExecType::TypeProjection) => {
                let columns =
                    Expr::compile_all(from.projection.unwrap_or_default().exprs, types, session)?;
                *types = columns.iter().map(|it| it.ty.clone()).collect();
                Self::Projection(columns)
            }
            Ok(ExecType::TypeLimit) if limit.partition_by.is_empty() => Self::Limit(limit.limit),
            // Without an order, a top-N keeps the first rows of each partition.
            Ok(ExecType::TypeLimit) => {
                let tipb::Limit { limit, partition_by, .. } = limit;
                let unordered = tipb::TopN { order_by: Vec::new(), limit, partition_by };
                Self::TopN(TopN::new(unordered, types, session)?)
            }
            Ok(ExecType::TypeTopN) => Self::TopN(TopN::new(top_n, types, session)?),
            Ok(kind @ (ExecType::TypeAggregation | ExecType::TypeStreamAgg)) => {
                let is_sorted = kind == ExecType::TypeStreamAgg;
                let aggregation = Aggregation::new(
                    from.aggregation.unwrap_or_default(),
                    is_sorted,
                    types,
                    session,
                )?;
                types.clone_from(&aggregation.types);
                Self::Aggregation(aggregation)
            }
            _ => return Err(Error::unsupported(name(from.tp))),
        })
    }

    /// Replaces `batch` with the rows for the next executor. It has `produced` that many before.
    pub(super) fn push(
        &mut self,
        batch: &mut Batch<'_>,
        produced: u64,
        session: &mut Session,
    ) -> Result<()> {
        match self {
            Self::Selection(conditions) => {
                for condition in conditions {
                    if batch.rows() > 0 {
                        condition.filter(batch, session)?;
                    }
                }
            }
            Self::Projection(columns) => {
                *batch = Batch::of_columns(Expr::eval_all(columns, batch, session)?, batch.rows())
            }
            Self::Limit(limit) => {
                let rows = batch.rows().min((*limit - produced) as usize);
                batch.keep(&Vec::from_iter(0..rows), session)?;
            }
            Self::TopN(it) => *batch = Batch::of_rows(it.push(batch, session)?, &it.types)?,
            Self::Aggregation(it) => *batch = Batch::of_rows(it.push(batch, session)?, &it.types)?,
        }
        Ok(())
    }

    /// Returns the rows that the executor has held back, and their types.
    pub(super) fn take_rows(&mut self) -> (Vec<Vec<Value>>, Vec<FieldType>) {
        match self {
            Self::TopN(it) => (it.take_rows(), it.types.clone()),
            Self::Aggregation(it) => (it.take_rows(), it.types.clone()),
            Self::Selection(_) | Self::Projection(_) | Self::Limit(_) => Default::default(),
        }
    }

    /// Returns the most rows that the executor will ever produce.
    pub(super) fn limit(&self) -> u64 {
        if let Self::Limit(limit) = self { *limit } else { u64::MAX }
    }

    /// Returns the number of groups that could go into a page. The last one may still grow.
    pub(super) fn groups(&self) -> usize {
        if let Self::Aggregation(aggregation) = self {
            aggregation.groups().saturating_sub(1)
        } else {
            0
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::TopN(top_n) => top_n.bytes(),
            Self::Aggregation(aggregation) => aggregation.bytes,
            Self::Selection(_) | Self::Projection(_) | Self::Limit(_) => 0,
        }
    }
}
