//! Tells a gateway whether dropping a range would take history from a job.
use crate::Result;
use crate::job::Job;
use crate::table::job_key;
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::{CallOptions, KvService};
use troupe_types::{KeyRange, codec};

/// Returns whether an unfinished backup, feed or flashback reads some of `range`.
pub async fn needs_history(
    service: &KvService,
    range: &KeyRange,
    options: &CallOptions,
) -> Result<bool> {
    let options = &CallOptions { caller: Caller::Trusted, ..options.clone() };
    let reads_range = |job: Job| {
        job.oldest_needed().is_some() && job.ranges.iter().any(|it| it.intersect(range).is_some())
    };
    let (now, mut rest) = (service.timestamp(options).await?, Some(KeyRange::prefix(&job_key(""))));
    while let Some(rows) = rest {
        let page = service.rows_at(&rows, now, 1 << 20, options).await?;
        let mut rows = page.changes.into_iter().filter_map(|it| it.new);
        if rows.any(|row| codec::decode(&row.value).map_or(true, reads_range)) {
            return Ok(true);
        }
        rest = page.rest;
    }
    Ok(false)
}
