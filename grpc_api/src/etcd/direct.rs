//! Reads and changes an etcd for the node's own work, which has no client and no copy of the state.
use super::Draft;
use super::rows::Rows;
use super::state::State;
use crate::proto::etcdserverpb::ResponseHeader;
use crate::proto::mvccpb::KeyValue;
use tonic::Status;
use troupe_actors::client::kv_service::{CallOptions, KvService};
use troupe_types::NodeId;

/// The etcd of the ports that have one keyspace.
pub(crate) struct Direct(Rows);

impl Direct {
    pub(crate) fn new(
        service: &KvService,
        node: NodeId,
        keyspace: u32,
        options: &CallOptions,
    ) -> Self {
        Self(Rows { service: service.clone(), options: options.clone(), keyspace, node })
    }

    /// Returns all current records.
    pub(crate) async fn records(&self) -> Result<Vec<KeyValue>, Status> {
        self.records_under("").await
    }

    /// Returns the current records whose keys start with `prefix`.
    pub(crate) async fn records_under(&self, prefix: &str) -> Result<Vec<KeyValue>, Status> {
        self.0.records(prefix.as_bytes(), self.0.service.timestamp(&self.0.options).await?).await
    }

    /// Commits what `work` changes, and repeats it until it changes nothing more.
    pub(crate) async fn converge<T>(
        &self,
        work: impl Fn(&mut Draft<'_>) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let mut state = State::default();
        loop {
            let Some(news) = self.0.read(state.next_change().number).await? else {
                state = self.0.load().await?;
                continue;
            };
            news.log.iter().for_each(|change| state.apply(change));
            let mut draft = Draft::new(&state, news.now, ResponseHeader::default());
            let result = work(&mut draft)?;
            let Some(change) = draft.finish(self.0.capacity())? else { return Ok(result) };
            // Whichever node wins, the next read shows its change.
            self.0.append(&state.next_change(), &[change], false).await?;
        }
    }
}
