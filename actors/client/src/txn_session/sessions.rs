//! Begins a node's interactive transactions and routes requests to them.
//!
//! The shards take turns to begin transactions. A transaction's nonce names its shard, on whose thread
//! it also runs.
use super::actor::{Spec, session_error};
use super::core::SessionCore;
use super::ended::EndedLog;
use super::open::{Open, OpenTxns, Place};
use super::{SessionCall, SessionsMessage, TxnMessage};
use crate::kv_service::{CallOptions, KvService, ServiceError};
use crate::memory::MemoryLimit;
use crate::transactions::coordinator::{Transaction, session_key};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx, Mailbox, Refused, ReplyTo};
use troupe_runtime::env::Rng;
use troupe_runtime::registry::ActorId;
use troupe_runtime::shard::Shard;
use troupe_runtime::supervision::{
    ChildHandle, ChildSpec, StartFailure, Verdict, supervise, supervise_at,
};
use troupe_runtime::trace;
use troupe_transport::node::SessionService;
use troupe_types::error::{BusyReason, NotReadyReason, UnknownReason};
use troupe_types::txn::session::{
    SessionError, SessionReply, SessionRequest, SessionResult, SessionState, TxnId, TxnSettings,
};
use troupe_types::version::Feature;
use troupe_types::{
    Code, Generation, Moment, RegionError, SYSTEM_REGION, StoreId, Timestamp, UnixMillis, to_millis,
};

/// Number of finished transactions whose outcomes are kept in memory.
const MAX_REMEMBERED_OUTCOMES: usize = 4096;

/// Limits on a node's interactive transactions.
#[derive(Clone, Copy, Debug)]
pub struct SessionOptions {
    /// Maximum number of open transactions.
    pub open: usize,
    /// At that limit, a transaction idle for this long is evicted in favour of a new one.
    pub idle: Duration,
    /// Maximum size of each transaction's writes, and of its read set if serializable.
    pub bytes: usize,
    /// Maximum memory held by all open transactions together.
    pub open_bytes: usize,
}

/// Dependencies and limits of [`TxnSessions`].
#[derive(Clone)]
pub struct SessionsParts {
    pub service: KvService,
    /// A local Store, which identifies this node in transaction ids.
    pub store: StoreId,
    pub options: SessionOptions,
}

/// Serves the interactive transactions of this node.
pub struct Sessions {
    shards: Vec<(MailboxSlot<TxnSessions>, ChildHandle)>,
    /// Counts the requests that any shard can serve.
    turn: AtomicUsize,
    env: troupe_runtime::env::Env,
    /// The limit that pending steps are charged to.
    steps: Arc<MemoryLimit>,
}

/// Starts the [`TxnSessions`] actors under `parent`. Must be called on the main thread.
#[must_use]
pub fn start(parts: SessionsParts, parent: ActorId) -> Arc<Sessions> {
    let (env, steps) = (parts.service.env().clone(), parts.service.memory().clone());
    let memory = MemoryLimit::strict(parts.options.open_bytes as u64, "limits.txn-open-bytes");
    let count = env.spawner.actor_threads().min(TxnId::MAX_SHARDS);
    let open = Arc::new(OpenTxns::new(parts.options.open, count));
    let start_shard = |shard: Shard| {
        let (parts, memory, open) = (parts.clone(), memory.clone(), open.clone());
        let slot = MailboxSlot::empty();
        let spec = SessionsSpec { parts, shard, memory, open, slot: slot.clone() };
        (slot, supervise_at(&env, (parent, shard.index), spec))
    };
    let shards = Shard::all(count).map(start_shard).collect();
    Arc::new(Sessions { shards, turn: AtomicUsize::new(0), env, steps })
}

impl Sessions {
    fn shard_for(&self, request: &SessionRequest) -> MailboxSlot<TxnSessions> {
        let index = match request.id() {
            Some(id) => id.shard() % self.shards.len(),
            None => self.turn.fetch_add(1, Ordering::Relaxed) % self.shards.len(),
        };
        self.shards[index].0.clone()
    }
}

impl SessionService for Sessions {
    fn serve(
        &self,
        request: SessionRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<SessionResult, RegionError>> {
        let (slot, env, memory) = (self.shard_for(&request), self.env.clone(), self.steps.share());
        let current = trace::current();
        async move {
            let region = SYSTEM_REGION;
            let starting = RegionError::NotReady { region, why: NotReadyReason::Restarting };
            let (reply, answer) = ReplyTo::channel();
            let request = Box::new(request);
            let mut call = SessionCall { request, deadline, reply, memory, waiting: None };
            let counted = call.memory.resize(call.request.approximate_bytes() as u64);
            match counted.and_then(|()| call.memory.wait_for_lock()) {
                Ok(waiting) => call.waiting = Some(waiting),
                Err(detail) => {
                    return Ok(Err(SessionError { code: Code::ServerBusy, detail, txn: None }));
                }
            }
            let Some(mailbox) = slot.wait(&env).await else { return Err(starting) };
            let sent =
                trace::with(current, || mailbox.tell_by(SessionsMessage::Call(call), deadline));
            match sent {
                Ok(()) => {}
                Err((Refused::Full { .. }, _)) => {
                    let what = BusyReason::Mailbox;
                    return Err(RegionError::ServerIsBusy { what, backoff_ms: 10 });
                }
                Err((Refused::Down { .. }, _)) => return Err(starting),
            }
            match env.timeout(deadline.since(env.now()) + GRACE, answer).await {
                Some(Ok(answer)) => Ok(answer),
                Some(Err(_)) => {
                    Err(RegionError::OutcomeUnknown { why: UnknownReason::ActorCrashed })
                }
                None => Err(RegionError::OutcomeUnknown { why: UnknownReason::Deadline }),
            }
        }
        .boxed()
    }
}

/// How long past the deadline a transaction may take to report a request's outcome.
const GRACE: Duration = Duration::from_millis(100);

/// The actor that manages the interactive transactions of one thread.
pub struct TxnSessions {
    parts: SessionsParts,
    shard: Shard,
    memory: Arc<MemoryLimit>,
    /// When this incarnation started. An unknown transaction with a later start never existed.
    since: Moment,
    nonces: Box<dyn Rng>,
    open: Arc<OpenTxns>,
    ended: EndedLog,
}

/// A transaction that a client wants to begin.
#[derive(Clone, Copy)]
struct Wanted {
    settings: TxnSettings,
    idle_ms: u64,
    user: u64,
}

impl TxnSessions {
    fn begin(
        &mut self,
        wanted: Wanted,
        (reply, deadline): (ReplyTo<SessionResult>, Moment),
        cx: &mut Cx<'_, Self>,
    ) {
        if let Some(place) = self.open.take_place() {
            return self.begin_now((wanted, place), (reply, deadline), cx);
        }
        let Some(gives_way) = self.evict_idlest(deadline, cx.now()) else {
            let most = self.parts.options.open;
            let detail = format!("{most} transactions are open on this node (limits.txn-open)");
            return reply.send(Err(SessionError { code: Code::ServerBusy, detail, txn: None }));
        };
        // If that transaction was busy, or another has taken its place, the next one is evicted.
        cx.spawn(gives_way, move |actor, _, cx| actor.begin(wanted, (reply, deadline), cx));
    }

    /// Tries to evict the transaction that appears to have been idle longest, if that is long enough.
    fn evict_idlest(&self, deadline: Moment, now: Moment) -> Option<oneshot::Receiver<()>> {
        let idle = self.parts.options.idle;
        let idlest = self.open.pick_idlest(idle, now)?;
        let (reply, answer) = ReplyTo::channel();
        // If the actor is gone, the reply channel closes.
        let _ = idlest.tell_by(TxnMessage::GiveWay { idle, reply }, deadline);
        Some(answer)
    }

    fn begin_now(
        &self,
        (wanted, place): (Wanted, Place),
        (reply, deadline): (ReplyTo<SessionResult>, Moment),
        cx: &mut Cx<'_, Self>,
    ) {
        let service = self.parts.service.clone();
        let o = service.client.internal_options(deadline, trace::current().tags);
        let work = async move { service.coordinator.begin(wanted.settings, &o).await };
        cx.spawn(work, move |actor, begun, cx| actor.begun(begun, (wanted, place), reply, cx));
    }

    fn begun(
        &mut self,
        begun: Result<Transaction, ServiceError>,
        (wanted, place): (Wanted, Place),
        reply: ReplyTo<SessionResult>,
        cx: &mut Cx<'_, Self>,
    ) {
        let mut txn = match begun {
            Ok(txn) => txn,
            Err(error) => return reply.send(Err(session_error(error))),
        };
        let id = self.new_id(wanted.user, txn.start_ts);
        txn.primary = Some(session_key(&id));
        txn.size_limit = self.parts.options.bytes;
        txn.share = Some(self.memory.share());
        let clocks = (cx.now(), cx.env().clock.unix());
        let idle = Duration::from_millis(wanted.idle_ms);
        let core = SessionCore::new((id, txn.settings), idle, clocks);
        let state = core.state(cx.now());
        let slot = MailboxSlot::empty();
        let spec = Spec {
            core: Some(core),
            txn: Some(txn),
            place: Some(place),
            id,
            service: self.parts.service.clone(),
            sessions: cx.mailbox().port(),
            slot: slot.clone(),
            begun: Some((reply, state)),
        };
        let handle = supervise(cx.env(), cx.id(), spec);
        self.open.of(self.shard).insert(id, Open { slot, handle, asked: cx.now() });
    }

    /// An older gateway checks no user, so while there may be one, an id must be impossible to guess.
    fn new_id(&mut self, user: u64, start_ts: Timestamp) -> TxnId {
        let (store, shard) = (self.parts.store, self.shard);
        if self.parts.service.cluster_version().allows(Feature::TxnUsers) {
            return TxnId::of_user(user, store, start_ts, shard.index);
        }
        loop {
            let id = TxnId { store, start_ts, nonce: self.nonces.next_u64() };
            let is_clear = !id.records_user() && !id.masked_for(user).records_user();
            if is_clear && id.shard() % shard.count == shard.index {
                return id;
            }
        }
    }

    fn pass_on(&self, id: TxnId, call: SessionCall, cx: &mut Cx<'_, Self>) {
        if let Some(ended) = self.ended.get(&id) {
            return call.reply.send(ended.answer(&call.request));
        }
        let deadline = call.deadline;
        let slot = self.open.of(self.shard).get_mut(&id).map(|open| {
            if !matches!(*call.request, SessionRequest::Status { .. }) {
                open.asked = cx.now();
            }
            open.slot.clone()
        });
        let Some(slot) = slot else { return self.ask_record(id, call, cx) };
        let sent = slot.tell_by(TxnMessage::Call(call), deadline);
        let Err((refused, TxnMessage::Call(call))) = sent else { return };
        match refused {
            Refused::Full { .. } => {
                let detail = refused.to_string();
                call.reply.send(Err(SessionError { code: Code::ServerBusy, detail, txn: None }));
            }
            // The transaction's actor has crashed; `Over` will follow.
            Refused::Down { .. } => self.ask_record(id, call, cx),
        }
    }

    /// Falls back to the record for an unknown transaction, which either finished long ago or was
    /// lost when the node or its actor crashed.
    fn ask_record(&self, id: TxnId, call: SessionCall, cx: &mut Cx<'_, Self>) {
        let SessionCall { request, deadline, reply, .. } = call;
        let service = self.parts.service.clone();
        // The clock was unchecked when this actor started.
        let clock = &service.env().clock;
        let age_ms = to_millis(clock.now().since(self.since));
        let since = UnixMillis((clock.unix().get() + clock.shift().ms).saturating_sub(age_ms));
        let o = service.client.internal_options(deadline, trace::current().tags);
        let work = async move {
            let answer =
                service.coordinator.reply_from_record(&id, &request, Some(since), &o).await;
            reply.send(answer.map_err(session_error));
        };
        cx.spawn(work, |_, (), _| {});
    }

    /// Runs a request that a far gateway has handed over.
    fn run_whole(&self, call: SessionCall, cx: &mut Cx<'_, Self>) {
        let SessionCall { request, deadline, reply, memory, .. } = call;
        let SessionRequest::Whole { request, within_ms } = *request else { return };
        let service = self.parts.service.clone();
        let deadline = deadline.min(cx.now().after(Duration::from_millis(within_ms)));
        let options = service.client.internal_options(deadline, trace::current().tags);
        let options = CallOptions { memory, ..options };
        let work = async move {
            let answer = service.remote.serve(request, &options).await;
            reply.send(answer.map(SessionReply::Whole).map_err(session_error));
        };
        cx.spawn(work, |_, (), _| {});
    }

    /// Queries the state of every open transaction and replies once all have responded.
    fn list(&self, deadline: Moment, reply: ReplyTo<SessionResult>, cx: &mut Cx<'_, Self>) {
        let asked: Vec<_> = self
            .open
            .list()
            .into_iter()
            .filter_map(|(id, slot)| {
                let (reply, answer) = ReplyTo::channel();
                let request = Box::new(SessionRequest::Status { id });
                let memory = self.parts.service.memory().share();
                let call = SessionCall { request, deadline, reply, memory, waiting: None };
                slot.tell_by(TxnMessage::Call(call), deadline).ok()?;
                Some(answer)
            })
            .collect();
        let work = async move {
            let answers = futures::future::join_all(asked).await;
            let states: Vec<SessionState> = answers
                .into_iter()
                .filter_map(|answer| match answer {
                    Ok(Ok(SessionReply::State(state))) => Some(state),
                    _ => None,
                })
                .collect();
            reply.send(Ok(SessionReply::Open(states)));
        };
        cx.spawn(work, |_, (), _| {});
    }
}

/// Stops its transactions. Requests reach them only through this actor, so a survivor would keep its
/// locks alive for a client that can no longer reach it.
impl Drop for TxnSessions {
    fn drop(&mut self) {
        let own = std::mem::take(&mut *self.open.of(self.shard));
        own.values().for_each(|open| open.handle.stop());
    }
}

impl ActorBehavior for TxnSessions {
    const KIND: &'static str = "txn_sessions";
    type Message = SessionsMessage;

    fn on(&mut self, message: SessionsMessage, cx: &mut Cx<'_, Self>) {
        match message {
            SessionsMessage::Call(call) => match (call.request.id(), &*call.request) {
                (Some(id), _) => self.pass_on(id, call, cx),
                (None, &SessionRequest::Begin { settings, idle_ms }) => {
                    self.begin(
                        Wanted { settings, idle_ms, user: 0 },
                        (call.reply, call.deadline),
                        cx,
                    );
                }
                (None, &SessionRequest::BeginAs { settings, idle_ms, user }) => {
                    self.begin(Wanted { settings, idle_ms, user }, (call.reply, call.deadline), cx);
                }
                (None, SessionRequest::Whole { .. }) => self.run_whole(call, cx),
                (None, _) => self.list(call.deadline, call.reply, cx),
            },
            SessionsMessage::Over { id, ended } => {
                let open = self.open.of(self.shard).remove(&id);
                if let (Some(_), Some(ended)) = (open, ended) {
                    self.ended.push(*ended);
                }
            }
        }
    }
}

struct SessionsSpec {
    parts: SessionsParts,
    shard: Shard,
    open: Arc<OpenTxns>,
    /// Survives a crash of the actor, as in-flight commits do.
    memory: Arc<MemoryLimit>,
    slot: MailboxSlot<TxnSessions>,
}

impl ChildSpec for SessionsSpec {
    type Actor = TxnSessions;

    fn name(&self) -> String {
        self.shard.name(TxnSessions::KIND)
    }

    fn policy(&self) -> troupe_runtime::supervision::Policy {
        troupe_runtime::supervision::Policy::default()
    }

    fn build(&mut self, generation: Generation) -> Result<TxnSessions, StartFailure> {
        let env = self.parts.service.env();
        Ok(TxnSessions {
            since: env.now(),
            // A nonce must not repeat after a restart.
            nonces: env.rngs.rng(&format!("{}#{generation}", self.name())),
            parts: self.parts.clone(),
            memory: self.memory.clone(),
            shard: self.shard,
            open: self.open.clone(),
            ended: EndedLog::new(MAX_REMEMBERED_OUTCOMES / self.shard.count),
        })
    }

    fn install(&mut self, mailbox: &Mailbox<TxnSessions>) {
        self.slot.install(mailbox);
    }

    fn fence(&mut self) {
        self.slot.clear();
    }

    fn ended(&mut self, _: &Verdict) {}
}
