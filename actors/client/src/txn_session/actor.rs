//! The actor that runs one interactive transaction.
use super::core::{CommitEnd, Input, Output, SessionCore, SessionStats, Ticket};
use super::open::Place;
use super::payers::Payer;
use super::{SessionCall, SessionsMessage, TxnMessage};
use crate::kv_service::{CallOptions, KvService, ServiceError};
use crate::memory::{MemoryShare, Waiting};
use crate::transactions::coordinator::{Cleanup, Committed, Finished, Transaction, session_key};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx, Mailbox, Port, ReplyTo};
use troupe_runtime::supervision::{ChildSpec, Policy, StartFailure, Verdict};
use troupe_runtime::trace;
use troupe_types::txn::session::{
    Idempotency, SessionError, SessionReply, SessionRequest, SessionResult, SessionState, TxnId,
    TxnOp, TxnOpResult,
};
use troupe_types::{Code, Generation, Moment, Timestamp};

/// How long the actor outlives its transaction, to serve requests that were already in flight.
const LINGER: Duration = Duration::from_secs(5);
/// Timeout for a heartbeat.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// The wake-up token that stops the actor.
const LEAVE: u64 = 1;

/// A request that is awaiting its reply.
struct Pending {
    deadline: Moment,
    reply: ReplyTo<SessionResult>,
    ops: Vec<TxnOp>,
    /// Maximum size of the results of `ops`.
    max_reply_bytes: u64,
    /// The memory charged for `ops` and the rows that they read.
    memory: Arc<MemoryShare>,
    /// Held until `ops` start to run.
    waiting: Option<Waiting>,
    idempotency: Option<Idempotency>,
}

/// The actor of one interactive transaction.
pub struct TxnActor {
    core: SessionCore,
    id: TxnId,
    payer: Payer,
    place: Option<Place>,
    service: KvService,
    sessions: Port<SessionsMessage>,
    /// `None` while a running task owns the transaction.
    txn: Option<Transaction>,
    pending: BTreeMap<Ticket, Pending>,
    next: Ticket,
    /// Dropping this cancels the running steps.
    cut: Option<oneshot::Sender<()>>,
}

impl TxnActor {
    fn step(&mut self, input: Input<'_>, cx: &mut Cx<'_, Self>) {
        let mut outputs = Vec::new();
        self.core.step(cx.now(), input, &mut outputs);
        // Before the reply, after which the client may begin its next transaction on another thread.
        if self.core.is_over() {
            self.place = None;
        }
        for output in outputs {
            self.perform(output, cx);
        }
    }

    fn on_call(&mut self, call: SessionCall, cx: &mut Cx<'_, Self>) {
        let SessionCall { mut request, deadline, reply, memory, waiting } = call;
        self.next += 1;
        let ticket = self.next;
        let (ops, max_reply_bytes) = match &mut *request {
            SessionRequest::Ops { ops, .. } => (std::mem::take(ops), u64::MAX),
            SessionRequest::OpsWithin { ops, max_bytes, .. } => (std::mem::take(ops), *max_bytes),
            _ => Default::default(),
        };
        let idempotency = match &*request {
            SessionRequest::Commit { idempotency, .. } => idempotency.clone(),
            _ => None,
        };
        self.pending.insert(
            ticket,
            Pending { deadline, reply, ops, max_reply_bytes, memory, waiting, idempotency },
        );
        self.step(Input::Call(ticket, &request), cx);
    }

    /// Performs an output of the core. All side effects happen here.
    fn perform(&mut self, output: Output, cx: &mut Cx<'_, Self>) {
        match output {
            Output::RunSteps(ticket) => self.run_steps(ticket, cx),
            Output::CancelSteps => self.cut = None,
            Output::RunCommit(ticket) => self.run_commit(ticket, cx),
            Output::RollBack => {
                if let Some(txn) = self.txn.take() {
                    self.service.coordinator.clean_up(Cleanup::all_locks(&txn));
                }
            }
            Output::Beat => self.beat(cx),
            Output::Answer(ticket, answer) => {
                if let Some(pending) = self.pending.remove(&ticket) {
                    pending.reply.send(answer);
                }
            }
            Output::WakeAt(at) => cx.wake_after(at.since(cx.now()), 0),
            Output::Over(ended) => {
                if let Some(why) = &ended.why {
                    let (id, reason) = (self.id, &why.detail);
                    tracing::info!(start_ts = %id.start_ts, code = why.code.as_str(), reason, "an interactive transaction was rolled back");
                }
                self.sessions.cast(SessionsMessage::Over { id: self.id, ended: Some(ended) });
                cx.wake_after(LINGER, LEAVE);
            }
        }
    }

    fn run_steps(&mut self, ticket: Ticket, cx: &mut Cx<'_, Self>) {
        let Some((mut txn, pending)) = self.txn.take().zip(self.pending.get_mut(&ticket)) else {
            return;
        };
        let ops = std::mem::take(&mut pending.ops);
        pending.waiting = None;
        txn.max_reply_bytes = pending.max_reply_bytes;
        let (cut, is_cut) = oneshot::channel::<()>();
        self.cut = Some(cut);
        let service = self.service.clone();
        let o = service.client.internal_options(pending.deadline, trace::current().tags);
        // Unlike internal work, a client's reads are subject to the memory limit.
        let o = CallOptions { memory: pending.memory.clone(), ..o };
        let work = async move {
            let ran = tokio::select! {
                biased;
                ran = service.coordinator.run_session_steps(&mut txn, &ops, &o) => ran.map_err(session_error),
                _ = is_cut => {
                    let detail = "the transaction was rolled back mid-request; begin again".to_owned();
                    Err(SessionError { code: Code::TxnRolledBack, detail, txn: None })
                }
            };
            (txn, ran)
        };
        cx.spawn(work, |actor, (txn, ran), cx| actor.steps_done(txn, ran, cx));
    }

    fn steps_done(
        &mut self,
        txn: Transaction,
        ran: Result<Vec<TxnOpResult>, SessionError>,
        cx: &mut Cx<'_, Self>,
    ) {
        self.cut = None;
        let stats = stats_of(&txn);
        self.txn = Some(txn);
        self.step(Input::StepsDone(ran, stats), cx);
    }

    /// Commits in a separate task, so that the commit completes even if this actor crashes.
    fn run_commit(&mut self, ticket: Ticket, cx: &mut Cx<'_, Self>) {
        let Some((mut txn, pending)) = self.txn.take().zip(self.pending.get_mut(&ticket)) else {
            return;
        };
        let (service, id) = (self.service.clone(), self.id);
        let o = service.client.internal_options(pending.deadline, trace::current().tags);
        let o = self.payer.with_limits(o);
        let idempotency = pending.idempotency.take();
        let (first, at_first) = oneshot::channel();
        let (last, at_last) = oneshot::channel();
        let owner = service.clone();
        owner.client.spawn(async move {
            let Finished { outcome, cleanup } =
                service.coordinator.commit_session(&mut txn, &id, idempotency.as_ref(), &o).await;
            let is_known = !matches!(&outcome, Err(error) if error.code == Code::TxnOutcomeUnknown);
            // The actor may have crashed.
            let _ = first.send(end_of(outcome));
            if is_known {
                service.coordinator.clean_up(Cleanup::unused_locks(&txn));
                service.coordinator.clean_up(cleanup);
                return;
            }
            let record = txn.primary.clone().unwrap_or_else(|| session_key(&id));
            let commit_ts = service.coordinator.settle_session(&record, id.start_ts, cleanup).await;
            service.coordinator.clean_up(Cleanup::unused_locks(&txn));
            if let Some(commit_ts) = commit_ts {
                let _ = last.send(commit_ts);
            }
        });
        cx.spawn(at_first, move |actor, end, cx| {
            let end = end.unwrap_or_else(|_| CommitEnd::Unknown(gone()));
            let is_unknown = matches!(end, CommitEnd::Unknown(_));
            actor.step(Input::CommitDone(end), cx);
            if is_unknown {
                cx.spawn(at_last, |actor, commit_ts, cx| actor.settled(commit_ts.ok(), cx));
            }
        });
    }

    fn settled(&mut self, commit_ts: Option<Timestamp>, cx: &mut Cx<'_, Self>) {
        let Some(commit_ts) = commit_ts else {
            // The outcome can no longer be determined. Later requests fall back to the record.
            self.sessions.cast(SessionsMessage::Over { id: self.id, ended: None });
            cx.stop();
            return;
        };
        let end = if commit_ts > Timestamp::ZERO {
            CommitEnd::Committed { commit_ts, by: Default::default() }
        } else {
            let detail =
                "the transaction was rolled back: its commit did not take effect".to_owned();
            CommitEnd::RolledBack(SessionError { code: Code::TxnRolledBack, detail, txn: None })
        };
        self.step(Input::CommitDone(end), cx);
    }

    fn beat(&mut self, cx: &mut Cx<'_, Self>) {
        let Some(mut txn) = self.txn.take() else { return };
        let service = self.service.clone();
        let deadline = cx.now().after(HEARTBEAT_TIMEOUT);
        let o = service.client.internal_options(deadline, troupe_types::TraceTags::NONE);
        let work = async move {
            let on_heartbeat_result = service.coordinator.keep_alive(&mut txn, &o).await;
            // An unresponsive Region does not mean that the transaction was rolled back.
            let is_lost = on_heartbeat_result.is_err_and(|error| error.txn.is_some());
            (txn, !is_lost)
        };
        cx.spawn(work, |actor, (txn, is_alive), cx| {
            actor.txn = Some(txn);
            actor.step(Input::HeartbeatDone(is_alive), cx);
        });
    }
}

fn stats_of(txn: &Transaction) -> SessionStats {
    SessionStats { keys: txn.buffer.len() as u64, holds_locks: !txn.locked.is_empty() }
}

fn end_of(outcome: Result<Committed, ServiceError>) -> CommitEnd {
    match outcome {
        Ok(Committed { commit_ts, by }) => CommitEnd::Committed { commit_ts, by },
        Err(error) if error.code == Code::TxnOutcomeUnknown => {
            CommitEnd::Unknown(session_error(error))
        }
        // The transaction is over, so repeating the commit cannot help.
        Err(error) if error.code.is_retryable() => {
            let detail = format!("the transaction was rolled back: {}", error.detail);
            let code = Code::TxnRolledBack;
            CommitEnd::RolledBack(SessionError { code, detail, txn: error.txn })
        }
        Err(error) => CommitEnd::RolledBack(session_error(error)),
    }
}

fn gone() -> SessionError {
    let detail = "the commit task crashed; the transaction may have committed".to_owned();
    SessionError { code: Code::TxnOutcomeUnknown, detail, txn: None }
}

/// Converts `error` to the form that is sent to the gateway.
pub(super) fn session_error(error: ServiceError) -> SessionError {
    SessionError { code: error.code, detail: error.detail, txn: error.txn }
}

impl ActorBehavior for TxnActor {
    const KIND: &'static str = "txn";
    type Message = TxnMessage;

    fn on(&mut self, message: TxnMessage, cx: &mut Cx<'_, Self>) {
        match message {
            TxnMessage::Call(call) => self.on_call(call, cx),
            TxnMessage::GiveWay { idle, reply } => {
                self.step(Input::GiveWay(idle), cx);
                reply.send(());
            }
        }
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        self.step(Input::Woken, cx);
    }

    fn wake(&mut self, token: u64, cx: &mut Cx<'_, Self>) {
        if token == LEAVE {
            cx.stop();
        } else {
            self.step(Input::Woken, cx);
        }
    }
}

/// Builds the actor for a new transaction and replies to the request that began it.
pub(super) struct Spec {
    pub(super) core: Option<SessionCore>,
    pub(super) txn: Option<Transaction>,
    pub(super) place: Option<Place>,
    pub(super) id: TxnId,
    pub(super) service: KvService,
    pub(super) sessions: Port<SessionsMessage>,
    pub(super) slot: MailboxSlot<TxnActor>,
    pub(super) begun: Option<(ReplyTo<SessionResult>, SessionState)>,
}

impl ChildSpec for Spec {
    type Actor = TxnActor;

    fn name(&self) -> String {
        format!("txn-{}", self.id.start_ts)
    }

    /// Never restarts the actor, because its state is not on disk.
    fn policy(&self) -> Policy {
        Policy { restarts: 0, ..Policy::default() }
    }

    fn build(&mut self, _: Generation) -> Result<TxnActor, StartFailure> {
        let Some((core, txn)) = self.core.take().zip(self.txn.take()) else {
            let why = "a transaction's actor cannot be restarted".to_owned();
            return Err(StartFailure { name: self.name(), why, is_transient: false });
        };
        Ok(TxnActor {
            core,
            id: self.id,
            payer: self.service.payers.register(self.id),
            place: self.place.take(),
            service: self.service.clone(),
            sessions: self.sessions.clone(),
            txn: Some(txn),
            pending: BTreeMap::new(),
            next: 0,
            cut: None,
        })
    }

    fn install(&mut self, mailbox: &Mailbox<TxnActor>) {
        self.slot.install(mailbox);
        if let Some((reply, state)) = self.begun.take() {
            reply.send(Ok(SessionReply::State(state)));
        }
    }

    fn fence(&mut self) {
        self.slot.clear();
    }

    fn ended(&mut self, verdict: &Verdict) {
        match verdict {
            Verdict::Stopped => {}
            Verdict::Quarantined { .. } => {
                self.sessions.cast(SessionsMessage::Over { id: self.id, ended: None });
            }
        }
    }
}
