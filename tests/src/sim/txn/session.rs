//! Interactive list transactions. Clients pause between steps, and some never come back.
use super::draw::Draw;
use super::lists::{list_key, list_of};
use super::{CallOutcome, TxnClients, Values, fate_of};
use crate::sim::checkers::txn::book::{ListEnd, ListId};
use crate::workload::txn::{Fate, Level, ListStep};
use std::collections::BTreeMap;
use troupe_actors::client::kv_service::{CallOptions, KvService};
use troupe_types::txn::session::{
    SessionPhase, SessionReply, SessionRequest, TxnId, TxnIsolation, TxnMode, TxnOp, TxnOpResult,
};
use troupe_types::{NodeId, Timestamp};

/// The plan for an interactive transaction.
struct SessionPlan {
    id: TxnId,
    lists: Vec<u32>,
    /// Lists that are read with a lock.
    locked: Vec<u32>,
    appends: Vec<(u32, u64)>,
    /// Whether all reads use the snapshot at the start timestamp.
    is_snapshot: bool,
}

/// Maximum commit attempts.
const COMMITS: u32 = 3;

impl TxnClients {
    pub(super) async fn append_in_session(&self, draw: &mut Draw, values: &mut Values) {
        let settings = self.settings(draw);
        let is_pessimistic = settings.mode == TxnMode::Pessimistic;
        let asks_serializable = settings.isolation == TxnIsolation::Serializable;
        let count = draw.one_of(&[1, 2, 3]);
        let lists = draw.some(count, self.mix.lists);
        let locked = match (is_pessimistic, asks_serializable) {
            // Locking and non-locking reads are consistent only with commit-time validation.
            (true, true) => lists.iter().copied().filter(|_| draw.percent(50)).collect(),
            (true, false) if draw.percent(60) => lists.clone(),
            (false, _) if draw.percent(30) => lists.clone(),
            _ => Vec::new(),
        };
        let is_serializable = asks_serializable || locked.len() == lists.len();
        let level = if is_serializable { Level::Serializable } else { Level::Snapshot };
        let split = 1 + usize::try_from(draw.below(lists.len() as u64)).unwrap();
        let appends: Vec<(u32, u64)> = lists[..split].iter().map(|l| (*l, values.next())).collect();
        let steps = appends.iter().map(|(list, value)| ListStep::Append(*list, *value)).collect();
        let record = self.list_txn(values.client, level, steps);
        let node = self.node(draw);
        let idle_ms = 1_000 + draw.below(4_000);
        let begun = self.talk(node, draw, SessionRequest::Begin { settings, idle_ms }).await;
        let CallOutcome::Answer(SessionReply::State(state)) = begun else {
            // Even if the transaction began, it has executed no steps.
            self.end_list(node, record, Fate::Failed, ListEnd::default());
            return;
        };
        let is_snapshot = !is_pessimistic || locked.is_empty();
        let talk = SessionPlan { id: state.id, lists, locked, appends, is_snapshot };
        self.carry_on(node, draw, record, talk).await;
    }

    async fn carry_on(&self, node: NodeId, draw: &mut Draw, record: ListId, talk: SessionPlan) {
        let Some(before) = self.read_in_session(node, draw, &talk).await else {
            return self.give_up(node, draw, record, &talk).await;
        };
        tokio::time::sleep(draw.ms(0, 300)).await;
        let Some(own) = self.write_in_session(node, draw, &talk, &before).await else {
            return self.give_up(node, draw, record, &talk).await;
        };
        if draw.percent(8) {
            return self.give_up(node, draw, record, &talk).await;
        }
        let (fate, commit_ts) = self.commit_session(draw, talk.id).await;
        if fate == Fate::Committed {
            self.committed_sessions.borrow_mut().push(talk.id);
        }
        let reads = before.into_iter().map(|(list, seen)| ListStep::Read(list, seen));
        let appends = talk.appends.iter().map(|(list, value)| ListStep::Append(*list, *value));
        let steps = Some(reads.chain(appends).chain(own).collect());
        let read_ts = talk.is_snapshot.then_some(talk.id.start_ts);
        // Record reads only on commit. Otherwise, locking reads carry no guarantee.
        let end = match fate {
            Fate::Committed => ListEnd { steps, read_ts, commit_ts },
            Fate::Failed | Fate::Unknown => ListEnd::default(),
        };
        self.end_list(node, record, fate, end);
    }

    async fn read_in_session(
        &self,
        node: NodeId,
        draw: &mut Draw,
        talk: &SessionPlan,
    ) -> Option<BTreeMap<u32, Vec<u64>>> {
        let get = |list: &u32| TxnOp::Get {
            key: list_key(*list),
            for_update: talk.locked.contains(list),
            keys_only: false,
        };
        let ops: Vec<TxnOp> = talk.lists.iter().map(get).collect();
        let results = self.steps_of(node, draw, talk.id, ops).await?;
        Some(talk.lists.iter().copied().zip(results.iter().map(value)).collect())
    }

    /// Appends to the lists, reads them back, and returns those reads.
    async fn write_in_session(
        &self,
        node: NodeId,
        draw: &mut Draw,
        talk: &SessionPlan,
        before: &BTreeMap<u32, Vec<u64>>,
    ) -> Option<Vec<ListStep>> {
        let put = |(list, new): &(u32, u64)| TxnOp::Put {
            key: list_key(*list),
            value: self.list_value(&[before[list].clone(), vec![*new]].concat()),
            ttl_ms: None,
        };
        let get = |(list, _): &(u32, u64)| TxnOp::Get {
            key: list_key(*list),
            for_update: false,
            keys_only: false,
        };
        let ops = talk.appends.iter().map(put).chain(talk.appends.iter().map(get)).collect();
        let results = self.steps_of(node, draw, talk.id, ops).await?;
        let own = talk.appends.iter().zip(&results[talk.appends.len()..]);
        Some(own.map(|((list, _), result)| ListStep::Read(*list, value(result))).collect())
    }

    pub(super) async fn steps_of(
        &self,
        node: NodeId,
        draw: &mut Draw,
        id: TxnId,
        ops: Vec<TxnOp>,
    ) -> Option<Vec<TxnOpResult>> {
        match self.talk(node, draw, SessionRequest::Ops { id, ops }).await {
            CallOutcome::Answer(SessionReply::Results(results)) => Some(results),
            CallOutcome::Answer(other) => panic!("unexpected reply to steps: {other:?}"),
            CallOutcome::Refused(error) => {
                let _ = fate_of(&error);
                self.note(node, format_args!("step of {} rejected: {error}", id.start_ts));
                None
            }
            CallOutcome::Lost => None,
        }
    }

    /// Abandons the transaction, with or without an explicit rollback.
    async fn give_up(&self, node: NodeId, draw: &mut Draw, record: ListId, talk: &SessionPlan) {
        if draw.percent(50) {
            let (other, id) = (self.node(draw), talk.id);
            let _ = self.talk(other, draw, SessionRequest::Rollback { id }).await.answer();
        }
        self.end_list(node, record, Fate::Failed, ListEnd::default());
    }

    /// Commits through random nodes, retrying while the outcome is unknown.
    pub(super) async fn commit_session(
        &self,
        draw: &mut Draw,
        id: TxnId,
    ) -> (Fate, Option<Timestamp>) {
        for _ in 0..COMMITS {
            let node = self.node(draw);
            let request = SessionRequest::Commit { id, idempotency: None };
            match self.talk(node, draw, request).await {
                CallOutcome::Answer(SessionReply::State(state)) => match state.phase {
                    SessionPhase::Committed { commit_ts, .. } => {
                        return (Fate::Committed, Some(commit_ts));
                    }
                    SessionPhase::RolledBack => return (Fate::Failed, None),
                    _ => {}
                },
                CallOutcome::Answer(other) => panic!("unexpected commit reply: {other:?}"),
                CallOutcome::Refused(error) => {
                    self.note(node, format_args!("commit of {} rejected: {error}", id.start_ts));
                    if fate_of(&error) == Fate::Failed {
                        return (Fate::Failed, None);
                    }
                }
                CallOutcome::Lost => {}
            }
            tokio::time::sleep(draw.ms(1, 500)).await;
        }
        (Fate::Unknown, None)
    }

    /// Repeats the commit of an earlier transaction, whose owner and record may be gone by now.
    pub(super) async fn commit_again(&self, draw: &mut Draw) {
        let known = self.committed_sessions.borrow().clone();
        if known.is_empty() {
            return;
        }
        let id = draw.one_of(&known);
        let (fate, _) = self.commit_session(draw, id).await;
        assert_ne!(fate, Fate::Failed, "a commit is never denied: {}", id.start_ts);
    }

    pub(super) async fn talk(
        &self,
        node: NodeId,
        draw: &mut Draw,
        request: SessionRequest,
    ) -> CallOutcome<SessionReply> {
        let call = |service: KvService, options: CallOptions| async move {
            service.session(request, &options).await
        };
        self.through(node, draw, call).await
    }
}

pub(super) fn value(result: &TxnOpResult) -> Vec<u64> {
    match result {
        TxnOpResult::Value(row) => list_of(row.as_ref()),
        other => panic!("unexpected read result: {other:?}"),
    }
}
