//! Tests of the client against scripted PDs, one local and two remote.
use super::core::{Search, Step, Target};
use super::{PdClient, PdClientParts};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use troupe_runtime::env::{CellOptions, Env};
use troupe_runtime::real_env::real_env;
use troupe_transport::TransportError;
use troupe_transport::node::{LocalPd, PdCaller, SharedDirectory};
use troupe_transport::testing::FakeTransport;
use troupe_types::pd::{
    MAX_TIMESTAMPS, NodeInfo, OperatorRequest, PdError, PdReply, PdRequest, PdResult,
};
use troupe_types::{Code, Moment, NodeId, RegionId, StoreId, Timestamp};

const HERE: &str = "here:1";
const THERE: &str = "there:1";
const FAR: &str = "far:1";
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
struct World {
    leader: Option<&'static str>,
    down: Vec<&'static str>,
    log: Vec<String>,
    clock: u64,
    requests: usize,
    /// Connections break after the request was sent.
    breaks: bool,
    /// Followers return no leader hint.
    is_secret: bool,
}

#[derive(Clone, Default)]
struct Fake(Arc<Mutex<World>>);

impl Fake {
    fn led_by(leader: &'static str) -> Self {
        let fake = Self::default();
        fake.0.lock().unwrap().leader = Some(leader);
        fake
    }

    fn client(&self) -> PdClient {
        self.client_with(SharedDirectory::default())
    }

    fn client_with(&self, directory: SharedDirectory) -> PdClient {
        self.client_in(real_env(CellOptions::default(), 0), directory)
    }

    fn client_in(&self, env: Env, directory: SharedDirectory) -> PdClient {
        let fake = self.clone();
        let remote = move |address: &str, request| {
            fake.clone().answer_remotely(address.to_owned(), request).boxed()
        };
        PdClient::new(PdClientParts {
            env,
            transport: Arc::new(FakeTransport::to_pds(remote)),
            local: Arc::new(self.clone()),
            directory,
            bootstrap: vec![HERE.to_owned(), THERE.to_owned(), FAR.to_owned()],
            own_address: HERE.to_owned(),
        })
    }

    async fn answer_remotely(
        self,
        address: String,
        request: PdRequest,
    ) -> Result<PdResult, TransportError> {
        // Simulate network latency, so other requests can arrive in the meantime.
        tokio::time::sleep(Duration::from_millis(1)).await;
        let (is_down, breaks) = {
            let world = self.0.lock().unwrap();
            (world.down.iter().any(|down| *down == address), world.breaks)
        };
        if is_down {
            return Err(TransportError::Unreachable { why: "down".to_owned() });
        }
        if matches!(request, PdRequest::AuditReplicas { .. }) {
            // An older build does not know the variant.
            let why =
                troupe_types::codec::decode::<PdRequest>(&troupe_types::codec::encode(&u32::MAX))
                    .unwrap_err()
                    .to_string();
            return Err(TransportError::Refused { why });
        }
        let answer = self.answer(&address, &request);
        if breaks {
            return Err(TransportError::Broken { why: "scripted".to_owned() });
        }
        Ok(answer)
    }

    fn answer(&self, address: &str, request: &PdRequest) -> PdResult {
        let mut world = self.0.lock().unwrap();
        world.log.push(address.to_owned());
        if world.leader != Some(address) {
            let leader = world.leader.filter(|_| !world.is_secret).map(str::to_owned);
            return Err(PdError::NotLeader { leader });
        }
        world.requests += 1;
        match request {
            PdRequest::Timestamps { count } => {
                world.clock += u64::from(*count);
                Ok(PdReply::Timestamps { last: Timestamp(world.clock), count: *count })
            }
            _ => Ok(PdReply::Done),
        }
    }
}

impl LocalPd for Fake {
    fn call(&self, request: PdRequest, _: Moment) -> BoxFuture<'static, PdResult> {
        std::future::ready(self.answer(HERE, &request)).boxed()
    }
}

async fn ask(client: &PdClient, request: PdRequest, ms: u64) -> PdResult {
    client.call(request, client.deadline_in(Duration::from_millis(ms))).await
}

fn operator() -> PdRequest {
    let request = OperatorRequest::TransferLeader { store: StoreId(1) };
    PdRequest::AddOperator { region: RegionId(2), request }
}

#[actix::test]
async fn follows_the_hint_and_remembers_the_leader() {
    let world = Fake::led_by(FAR);
    let client = world.client();
    assert_eq!(ask(&client, PdRequest::Operators, 2000).await, Ok(PdReply::Done));
    assert_eq!(ask(&client, PdRequest::Operators, 2000).await, Ok(PdReply::Done));
    assert_eq!(world.0.lock().unwrap().log, [HERE, FAR, FAR]);
}

#[actix::test]
async fn an_audit_that_an_older_build_rejects_starts_no_search() {
    let world = Fake::led_by(FAR);
    let client = world.client();
    let audit = PdRequest::AuditReplicas { replicas: Vec::new() };
    assert!(ask(&client, PdRequest::Operators, 2000).await.is_ok());
    assert!(ask(&client, audit, 200).await.is_err());
    assert!(ask(&client, PdRequest::Operators, 2000).await.is_ok());
    assert_eq!(world.0.lock().unwrap().log, [HERE, FAR, FAR]);
}

#[actix::test]
async fn tries_this_node_first_and_finds_a_new_leader() {
    let world = Fake::led_by(HERE);
    let client = world.client();
    assert!(ask(&client, PdRequest::Operators, 2000).await.is_ok());
    world.0.lock().unwrap().leader = Some(THERE);
    assert!(ask(&client, PdRequest::Operators, 2000).await.is_ok());
    assert_eq!(world.0.lock().unwrap().log, [HERE, HERE, THERE]);
}

#[actix::test]
async fn waits_for_a_leader_until_the_deadline() {
    let world = Fake::default();
    let client = world.client();
    let answer = ask(&client, PdRequest::Operators, 60).await;
    assert!(matches!(answer, Err(PdError::Unavailable { .. })), "{answer:?}");
    let late = world.clone();
    actix::spawn(async move {
        tokio::time::sleep(Duration::from_millis(50)).await;
        late.0.lock().unwrap().leader = Some(THERE);
    });
    assert!(ask(&client, PdRequest::Operators, 5000).await.is_ok());
}

#[actix::test]
async fn skips_a_node_that_is_down() {
    let world = Fake::led_by(FAR);
    world.0.lock().unwrap().down.push(THERE);
    assert!(ask(&world.client(), PdRequest::Operators, 5000).await.is_ok());
}

/// Regression test: nodes were tried in id order, and each dead node could cost two seconds.
#[actix::test]
async fn nodes_that_run_pd_are_tried_first() {
    let node = |id: u64, address: &str| NodeInfo {
        id: NodeId(id),
        grpc_address: address.to_owned(),
        http_address: String::new(),
        version: String::new(),
    };
    let directory = SharedDirectory::default();
    let list = [(node(9, FAR), vec![StoreId(9)]), (node(1, THERE), vec![StoreId(1)])];
    directory.update(&list);
    assert_eq!(directory.load().to_list(), list, "the order survives a restart");
    let world = Fake::led_by(FAR);
    world.0.lock().unwrap().is_secret = true;
    assert!(ask(&world.client_with(directory), PdRequest::Operators, 5000).await.is_ok());
    assert_eq!(world.0.lock().unwrap().log, [HERE, FAR]);
}

/// Regression test: during an election, each search asked every node before it tried PD's again.
#[test]
fn other_nodes_are_asked_only_if_those_of_pd_stay_without_a_leader() {
    troupe_runtime::testing::run(|env| async move {
        let node = |id: u64| {
            let (grpc_address, http_address, version) = (format!("{id}:1"), "".into(), "".into());
            (NodeInfo { id: NodeId(id), grpc_address, http_address, version }, vec![StoreId(id)])
        };
        let directory = SharedDirectory::default();
        directory.update(&(1..=1000).map(node).collect::<Vec<_>>());
        let world = Fake::default();
        let client = world.client_in(env, directory);
        let elect = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            world.0.lock().unwrap().leader = Some("2:1");
        };
        world.0.lock().unwrap().is_secret = true;
        assert!(futures::join!(ask(&client, PdRequest::Operators, 10_000), elect).0.is_ok());
        assert!(world.0.lock().unwrap().log.len() < 100);
        world.0.lock().unwrap().leader = Some("900:1");
        assert!(ask(&client, PdRequest::Operators, 10_000).await.is_ok(), "the list may be stale");
    });
}

/// Regression test (issue 11, 1.4): a change was reported as not applied but took effect.
#[actix::test]
async fn an_unanswered_change_is_retried_then_reported_as_unknown() {
    let world = Fake::led_by(FAR);
    world.0.lock().unwrap().breaks = true;
    let client = world.client();
    let change = ask(&client, operator(), 100).await;
    assert!(matches!(change, Err(PdError::Unknown { .. })), "{change:?}");
    assert!(world.0.lock().unwrap().requests > 1);
    let read = ask(&client, PdRequest::Operators, 100).await;
    assert!(matches!(read, Err(PdError::Unavailable { .. })), "{read:?}");
}

#[test]
fn a_rejection_after_an_unanswered_attempt_is_inconclusive() {
    let refused = || Err(PdError::Refused { code: Code::OperatorConflict, detail: "".to_owned() });
    let mut search = Search::new(&operator(), HERE);
    search.again(None, &[]);
    assert_eq!(search.answered(&Target::Local, refused()), Step::Answer(refused()));
    search.failed(&Target::Local, &TransportError::Broken { why: "scripted".to_owned() });
    let again = search.answered(&Target::Local, refused());
    assert!(matches!(again, Step::Answer(Err(PdError::Unknown { .. }))), "{again:?}");
}

#[actix::test]
async fn concurrent_timestamp_requests_are_merged_and_get_unique_timestamps() {
    let world = Fake::led_by(THERE);
    let client = world.client();
    let asks = (0..3000).map(|_| ask(&client, PdRequest::Timestamps { count: 1 }, 5000));
    let answers = futures::future::join_all(asks).await;
    let mut given = std::collections::BTreeSet::new();
    for answer in answers {
        let Ok(PdReply::Timestamps { last, count: 1 }) = answer else { panic!("{answer:?}") };
        assert!(given.insert(last), "duplicate timestamp");
    }
    assert!(world.0.lock().unwrap().requests <= 5, "requests are merged");
}

/// Regression test: each request filled a batch that wrapped the previous batch, so polling the
/// last one overflowed the stack.
#[actix::test]
async fn any_number_of_large_timestamp_requests_is_served() {
    let client = Fake::led_by(THERE).client();
    let large = PdRequest::Timestamps { count: MAX_TIMESTAMPS };
    let asks = (0..5_000).map(|_| ask(&client, large.clone(), 60_000));
    let answers = futures::future::join_all(asks).await;
    assert!(answers.iter().all(Result::is_ok));
}

#[actix::test]
async fn a_cancelled_caller_does_not_affect_the_others() {
    let world = Fake::led_by(THERE);
    let client = world.client();
    let one = || client.call(PdRequest::Timestamps { count: 1 }, client.deadline_in(TIMEOUT));
    let (gone, stays) = (one(), one());
    drop(gone);
    let answer = stays.await;
    assert!(matches!(answer, Ok(PdReply::Timestamps { count: 1, .. })), "{answer:?}");

    // This caller leaves while its request is in flight.
    let mut gone = one();
    assert!(futures::poll!(&mut gone).is_pending());
    let stays = one();
    drop(gone);
    assert!(stays.await.is_ok());
}

/// Regression test: a caller whose thread was reading a large value stalled every timestamp request
/// on the node.
#[actix::test]
async fn a_caller_on_a_busy_thread_does_not_block_the_others() {
    let client = Fake::led_by(THERE).client();
    let one = || client.call(PdRequest::Timestamps { count: 1 }, client.deadline_in(TIMEOUT));
    let mut busy = one();
    assert!(futures::poll!(&mut busy).is_pending());
    assert!(one().await.is_ok());
    assert!(busy.await.is_ok());
}

#[test]
fn circular_leader_hints_end_the_round() {
    let mut search = Search::new(&PdRequest::Operators, HERE);
    let mut step = search.again(None, &[THERE.to_owned(), FAR.to_owned()]);
    let mut asked = 0;
    while let Step::Ask(target) = step {
        asked += 1;
        assert!(asked < 20, "the hints are followed in an endless loop");
        let other = if target == Target::Remote(FAR.to_owned()) { THERE } else { FAR };
        let leader = Some(other.to_owned());
        step = search.answered(&target, Err(PdError::NotLeader { leader }));
    }
    assert!(matches!(step, Step::Wait(_)));
}

#[test]
fn nodes_are_listed_only_after_the_remembered_leader_has_failed() {
    let mut search = Search::new(&PdRequest::Operators, HERE);
    assert_eq!(search.begin(None), Step::AskAll);
    let leader = Target::Remote(FAR.to_owned());
    assert_eq!(search.begin(Some(leader.clone())), Step::Ask(leader.clone()));
    let down = TransportError::Unreachable { why: "down".to_owned() };
    assert_eq!(search.failed(&leader, &down), Step::AskAll);
    let all = [FAR.to_owned(), THERE.to_owned(), HERE.to_owned()];
    assert_eq!(search.again(None, &all), Step::Ask(Target::Local));
    let there = Target::Remote(THERE.to_owned());
    assert_eq!(search.failed(&Target::Local, &down), Step::Ask(there.clone()));
    assert!(matches!(search.failed(&there, &down), Step::Wait(_)), "each node is tried once");
}

/// Regression test: a reply that arrived just after the deadline was dropped, and the change was
/// reported as not applied.
#[test]
fn a_change_that_succeeds_at_the_deadline_is_reported_as_done() {
    troupe_runtime::testing::run(|env| async move {
        let world = Fake::led_by(THERE);
        let client = world.client_in(env, SharedDirectory::default());
        // The remote PD takes exactly this long.
        assert_eq!(ask(&client, operator(), 1).await, Ok(PdReply::Done));
        assert_eq!(world.0.lock().unwrap().requests, 1);
    });
}
