//! Auditors: read-only serializable interactive transactions. They read one list without a lock,
//! pause, then lock and read others. Only commit-time validation can tell whether those reads are
//! consistent with each other.
use super::draw::Draw;
use super::lists::list_key;
use super::session::value;
use super::{CallOutcome, TxnClients};
use crate::sim::checkers::txn::book::ListEnd;
use crate::workload::txn::{Fate, Level, ListStep};
use troupe_types::NodeId;
use troupe_types::txn::session::{
    SessionReply, SessionRequest, TxnId, TxnIsolation, TxnMode, TxnOp, TxnSettings,
};

impl TxnClients {
    pub(super) async fn audit(&self, draw: &mut Draw, client: u32) {
        let record = self.list_txn(client, Level::Serializable, Vec::new());
        let node = self.node(draw);
        let (fate, steps) = self.audit_through(node, draw).await;
        self.end_list(node, record, fate, ListEnd { steps, ..ListEnd::default() });
    }

    async fn audit_through(&self, node: NodeId, draw: &mut Draw) -> (Fate, Option<Vec<ListStep>>) {
        let mode = draw.one_of(&[TxnMode::Pessimistic, TxnMode::Pessimistic, TxnMode::Optimistic]);
        let settings = TxnSettings {
            mode: self.mode.unwrap_or(mode),
            isolation: TxnIsolation::Serializable,
            ..draw.settings()
        };
        let idle_ms = 1_000 + draw.below(4_000);
        let begun = self.talk(node, draw, SessionRequest::Begin { settings, idle_ms }).await;
        let CallOutcome::Answer(SessionReply::State(state)) = begun else {
            return (Fate::Failed, None);
        };
        let Some(steps) = self.audit_lists(node, draw, state.id).await else {
            return (Fate::Failed, None);
        };
        match self.commit_session(draw, state.id).await {
            (Fate::Committed, _) => (Fate::Committed, Some(steps)),
            (fate, _) => (fate, None),
        }
    }

    async fn audit_lists(&self, node: NodeId, draw: &mut Draw, id: TxnId) -> Option<Vec<ListStep>> {
        let count = draw.one_of(&[2, 3]);
        let lists = draw.some(count, self.mix.lists);
        let (free, locked) = lists.split_at(1);
        let mut steps = Vec::new();
        for (part, for_update) in [(free, false), (locked, true)] {
            let get =
                |list: &u32| TxnOp::Get { key: list_key(*list), for_update, keys_only: false };
            let results = self.steps_of(node, draw, id, part.iter().map(get).collect()).await?;
            let read = part.iter().zip(&results);
            steps.extend(read.map(|(list, result)| ListStep::Read(*list, value(result))));
            tokio::time::sleep(draw.ms(0, 400)).await;
        }
        Some(steps)
    }
}
