//! Deletes a range in transactions of bounded size.
use crate::kv_service::api::Inner;
use crate::kv_service::{CallOptions, ScanOptions, ServiceError, WriteOutcome};
use std::sync::Arc;
use troupe_types::KeyRange;
use troupe_types::txn::session::{OneShot, TxnOp};

/// Maximum number of rows per transaction.
const ROWS: u32 = 1024;
const BYTES: u64 = 1 << 20;

impl Inner {
    pub(super) async fn delete_rows(
        self: &Arc<Self>,
        range: KeyRange,
        o: &CallOptions,
    ) -> WriteOutcome {
        let (mut left, mut outcome) = (Some(range), WriteOutcome::default());
        while let Some(range) = left {
            let start = range.start.clone();
            left = match self.delete_page(range, o).await {
                Ok((deleted, rest)) => {
                    outcome.written += deleted;
                    rest
                }
                Err(error) => {
                    outcome.failed.push((start, error));
                    None
                }
            };
        }
        outcome
    }

    /// Deletes the first page of `range` in one transaction. Returns the row count and remaining range.
    async fn delete_page(
        self: &Arc<Self>,
        range: KeyRange,
        o: &CallOptions,
    ) -> Result<(u64, Option<KeyRange>), ServiceError> {
        let scan = ScanOptions { limit: ROWS, max_bytes: BYTES, reverse: false, keys_only: true };
        let page = self.txn_scan_page(range, scan, None, o).await?;
        let deleted = page.rows.len() as u64;
        if deleted > 0 {
            let then = page.rows.into_iter().map(|row| TxnOp::Delete { key: row.key }).collect();
            // Bypass the request's memory limit: a page is small, and deletion should not stop halfway.
            let o = &CallOptions { memory: self.memory.own_share(), ..o.clone() };
            self.run_once(OneShot { then, ..OneShot::default() }, o).await?;
        }
        Ok((deleted, page.rest))
    }
}
