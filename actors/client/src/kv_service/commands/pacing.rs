//! Turns for bulk work that writes row by row.
use super::KvService;
use crate::routing::BulkTurn;
use crate::{CallOptions, ServiceError};
use troupe_types::Key;

impl KvService {
    /// Waits for a turn to write in bulk to the Region of `key`. Do not call it while holding a turn.
    ///
    /// # Errors
    /// `SERVER_BUSY` if the Region's engines stay close to a stall.
    pub async fn bulk_turn(
        &self,
        key: &Key,
        options: &CallOptions,
    ) -> Result<BulkTurn, ServiceError> {
        self.client.bulk_turn(key, options).await
    }
}
