//! Clients that time their requests. Each has keys of its own, so that no request may fail or wait
//! because of a conflict. The other workloads supply the conflicts, and are checked for safety only.
use crate::sim::checkers::progress::Sample;
use crate::sim::net::millis;
use crate::sim::plan::one_of;
use crate::sim::world::World;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError};
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_config::Config;
use troupe_types::command::RawChange;
use troupe_types::key::{raw_key, txn_key};
use troupe_types::request::Consistency;
use troupe_types::txn::session::{
    CommitProtocol, OneShot, SessionReply, SessionRequest, TxnMode, TxnOp, TxnSettings,
};
use troupe_types::{Key, NodeId};

/// The first bytes of a client's keys, which spread them over the Regions. The last is kept for
/// [`Probes::touches_all`].
const FIRST_BYTES: [u8; 7] = [0x10, 0x30, 0x41, 0x61, 0x7a, 0xc3, 0xf0];

#[derive(Clone, Copy, Debug)]
enum Request {
    RawPut,
    RawGet(Consistency),
    Put,
    Get,
    /// Reads two keys at one timestamp.
    GetBoth,
    /// Writes two keys in a one-shot transaction.
    PutBoth(CommitProtocol),
    /// Locks and writes two keys in an interactive transaction.
    Session,
}

pub(super) const RAW_PUT: &str = "raw put";

const REQUESTS: [(Request, &str); 10] = [
    (Request::RawPut, RAW_PUT),
    (Request::RawGet(Consistency::Leader), "raw get"),
    (Request::RawGet(Consistency::Linearizable), "linearizable get"),
    (Request::RawGet(Consistency::Follower), "follower get"),
    (Request::Put, "put"),
    (Request::Get, "get"),
    (Request::GetBoth, "batch get"),
    (Request::PutBoth(CommitProtocol::Auto), "transaction"),
    (Request::PutBoth(CommitProtocol::TwoPhase), "two-phase transaction"),
    (Request::Session, "interactive transaction"),
];

/// The timing clients of one run.
pub(super) struct Probes {
    world: Rc<World>,
    pub(super) samples: RefCell<Vec<Sample>>,
    /// The longest pause between a client's requests.
    pub(super) pause_ms: Cell<u64>,
    /// Whether the clients also use a key that they have not used before, whose route they may not know.
    pub(super) touches_all: Cell<bool>,
}

impl Probes {
    pub(super) fn new(world: &Rc<World>) -> Self {
        let (samples, pause_ms, touches_all) = Default::default();
        Self { world: world.clone(), samples, pause_ms, touches_all }
    }

    /// Runs two clients on each of `nodes`. They send their last requests before `end_ms`.
    pub(super) async fn run(&self, nodes: &[NodeId], end_ms: u64) {
        let clients = nodes.iter().flat_map(|node| [(*node, 0), (*node, 1)]);
        futures::future::join_all(clients.map(|client| self.client(client, end_ms))).await;
    }

    async fn client(&self, (node, number): (NodeId, u8), end_ms: u64) {
        let log = &self.world.log;
        let name = format!("-probe-{node}-{number}");
        let rng = &mut *self.world.rngs.rng(&format!("{name} until {end_ms}"));
        loop {
            let pause = rng.between(20, self.pause_ms.get());
            if log.now_ms() + pause >= end_ms {
                return;
            }
            tokio::time::sleep(millis(pause)).await;
            let (request, kind) = one_of(rng, &REQUESTS);
            let keys = self.keys(rng, &name);
            let began_ms = log.now_ms();
            log.note(node, format_args!("probe {number} sends: {kind}"));
            let send = async |service: &KvService, options: &CallOptions| {
                perform(service, request, &keys, options).await
            };
            let timeout = Config::default().limits.deadline_default;
            let reply =
                tokio::time::timeout(timeout * 2, self.world.call(node, timeout, send)).await;
            let error = match reply {
                Ok(Some(result)) => result.err().map(|error| error.to_string()),
                Ok(None) => Some("the node is down".to_owned()),
                Err(_) => Some("no answer, long after the deadline".to_owned()),
            };
            let sample = Sample { kind, node, began_ms, ended_ms: log.now_ms(), error };
            log.note(node, format_args!("probe {number}: {sample}"));
            self.samples.borrow_mut().push(sample);
        }
    }

    /// Returns two different keys, without their key space.
    fn keys(&self, rng: &mut dyn Rng, name: &str) -> [Vec<u8>; 2] {
        let usable = &FIRST_BYTES[..FIRST_BYTES.len() - usize::from(!self.touches_all.get())];
        b"ab".map(|last| [&[one_of(rng, usable)], name.as_bytes(), &[last]].concat())
    }
}

async fn perform(
    service: &KvService,
    request: Request,
    keys: &[Vec<u8>; 2],
    options: &CallOptions,
) -> Result<(), ServiceError> {
    let (raw, both) = (raw_key(0, &keys[0]), keys.each_ref().map(|key| txn_key(0, key)));
    let value = || Bytes::from_static(b"value");
    let put = |key: &Key| TxnOp::Put { key: key.clone(), value: value(), ttl_ms: None };
    let once = |keys: &[Key], commit| {
        let settings = TxnSettings { commit, ..TxnSettings::default() };
        let then = keys.iter().map(put).collect();
        service.txn_once(OneShot { then, settings, ..OneShot::default() }, options)
    };
    match request {
        Request::RawPut => {
            let change = RawChange::Put { value: value(), expires_at: None };
            let outcome = service.raw_write(vec![(raw, change)], options).await;
            outcome.failed.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
        }
        Request::RawGet(consistency) => {
            service.raw_get(raw, &CallOptions { consistency, ..options.clone() }).await.map(drop)
        }
        Request::Put => once(&both[..1], CommitProtocol::Auto).await.map(drop),
        Request::Get => service.txn_get(both[0].clone(), None, options).await.map(drop),
        Request::GetBoth => service.txn_batch_get(both.to_vec(), None, options).await.map(drop),
        Request::PutBoth(commit) => once(&both, commit).await.map(drop),
        Request::Session => in_session(service, both.iter().map(put).collect(), options).await,
    }
}

async fn in_session(
    service: &KvService,
    ops: Vec<TxnOp>,
    options: &CallOptions,
) -> Result<(), ServiceError> {
    let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
    // A transaction whose step fails is abandoned, and must not keep its locks for long.
    let begin = SessionRequest::Begin { settings, idle_ms: 1_000 };
    let id = match service.session(begin, options).await? {
        SessionReply::State(state) => state.id,
        other => panic!("unexpected reply to a begin: {other:?}"),
    };
    service.session(SessionRequest::Ops { id, ops }, options).await?;
    service.session(SessionRequest::Commit { id, idempotency: None }, options).await.map(drop)
}
