//! Makes batches smaller for a destination that refuses large requests, as most proxies do.
use crate::Result;
use crate::http::keeps_hanging_up;
use crate::job::{Batch, Destination, Position, Task};
use crate::source::{Part, whole_commits};
use std::collections::VecDeque;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::changes::Change;
use troupe_types::{Code, Footprint};

/// How large the batches of a run may be.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit {
    pub bytes: u64,
    /// Set for a standby, whose readers must not see half of a transaction.
    pub keeps_commits: bool,
}

/// Returns the limit to try after `batch` has failed with `error`, or the error if no limit can help.
pub(crate) fn after(mut error: ServiceError, batch: &Batch, task: &Task) -> Result<Limit> {
    let is_refused = error.code == Code::TooLarge;
    if matches!(task, Task::Restore { .. } | Task::Flashback)
        || !(is_refused || keeps_hanging_up(&error))
    {
        return Err(error);
    }
    let bytes = batch.changes.footprint();
    let keeps_commits = matches!(task, Task::Feed { to: Destination::Cluster(_), .. });
    let limit = Limit { bytes: bytes / 2, keeps_commits };
    if limit.cut((batch.changes.clone(), batch.end.position.clone()), batch.has_rows).len() > 1 {
        // The error can quote the rows that were sent.
        tracing::info!(
            code = error.code.as_str(),
            bytes = limit.bytes,
            "a job will send smaller batches"
        );
        return Ok(limit);
    }
    if is_refused {
        let what = if batch.changes.len() > 1 { "transaction" } else { "row" };
        error.detail = format!(
            "{}; one {what} of about {bytes} bytes cannot be divided, so raise the destination's limit and run `troupe job resume`",
            error.detail
        );
    }
    Err(error)
}

impl Limit {
    /// Divides rows or changes into one or more parts, between commits if possible.
    pub(crate) fn cut(self, (changes, end): Part, are_rows: bool) -> VecDeque<Part> {
        let (mut parts, mut pending, mut bytes) = (VecDeque::new(), Vec::<Change>::new(), 0);
        for next in changes {
            while !pending.is_empty() && bytes + next.footprint() > self.bytes {
                let part = if are_rows {
                    (std::mem::take(&mut pending), Position::Rows(next.id.key.clone()))
                } else if self.keeps_commits && pending[0].id.ts == next.id.ts {
                    break;
                } else {
                    whole_commits(&mut pending, &next.id)
                };
                bytes -= part.0.footprint();
                parts.push_back(part);
            }
            bytes += next.footprint();
            pending.push(next);
        }
        parts.push_back((pending, end));
        parts
    }
}
