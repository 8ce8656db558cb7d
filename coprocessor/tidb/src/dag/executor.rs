//! The executors that follow a scan.
use super::aggregate::Aggregation;
use super::top_n::TopN;
use crate::error::{Error, Result};
use crate::expr::Expr;
use crate::session::Session;
use crate::tipb::{self, ExecType};
use crate::types::{FieldType, Value};

pub(super) enum Executor {
    Selection(Vec<Expr>),
    Projection(Vec<Expr>),
    /// The number of rows that may still pass.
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
        if !limit.partition_by.is_empty() || !top_n.partition_by.is_empty() {
            return Err(Error::unsupported("a limit for each partition of a window"));
        } else if !limit.truncate_key_expr.is_empty() {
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
            Ok(ExecType::TypeLimit) => Self::Limit(limit.limit),
            Ok(ExecType::TypeTopN) => Self::TopN(TopN::new(top_n, types, session)?),
            Ok(kind @ (ExecType::TypeAggregation | ExecType::TypeStreamAgg)) => {
                let is_sorted = kind == ExecType::TypeStreamAgg;
                let aggregation = Aggregation::new(
                    from.aggregation.unwrap_or_default(),
                    is_sorted,
                    types,
                    session,
                )?;
                *types = aggregation.types();
                Self::Aggregation(aggregation)
            }
            _ => return Err(Error::unsupported(name(from.tp))),
        })
    }

    /// Returns the row for the next executor, if there is one yet.
    pub(super) fn push(
        &mut self,
        row: Vec<Value>,
        session: &mut Session,
    ) -> Result<Option<Vec<Value>>> {
        match self {
            Self::Selection(conditions) => {
                for condition in conditions {
                    if !condition.is_true(&row, session)? {
                        return Ok(None);
                    }
                }
                Ok(Some(row))
            }
            Self::Projection(columns) => Expr::eval_all(columns, &row, session).map(Some),
            Self::Limit(0) => Ok(None),
            Self::Limit(left) => {
                *left -= 1;
                Ok(Some(row))
            }
            Self::TopN(top_n) => top_n.push(row, session).map(|()| None),
            Self::Aggregation(aggregation) => aggregation.push(&row, session),
        }
    }

    /// Returns the rows that the executor has held back.
    pub(super) fn take_rows(&mut self) -> Vec<Vec<Value>> {
        match self {
            Self::TopN(top_n) => top_n.take_rows(),
            Self::Aggregation(aggregation) => aggregation.take_rows(),
            Self::Selection(_) | Self::Projection(_) | Self::Limit(_) => Vec::new(),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self, Self::Limit(0))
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
            Self::TopN(top_n) => top_n.bytes,
            Self::Aggregation(aggregation) => aggregation.bytes,
            Self::Selection(_) | Self::Projection(_) | Self::Limit(_) => 0,
        }
    }
}
