//! The requests on a `BatchCommands` stream have separate limits and separate fates.
use super::*;
use prost::encoding::bytes as bytes_field;
use std::collections::BTreeMap;
use troupe_grpc_api::proto::tikvpb::batch_commands_response::response::Cmd as Reply;
use troupe_tests::sim::plan::Plan;

pub(super) const BATCH: &str = "/tikvpb.Tikv/BatchCommands";
/// Differs from the first position, so that the two cannot be confused.
const FIRST_ID: u64 = 1000;

pub(super) fn encoded(cmd: Cmd) -> Vec<u8> {
    Request { cmd: Some(cmd) }.encode_to_vec()
}

pub(super) fn field(tag: u32, content: Vec<u8>) -> Vec<u8> {
    let mut field = Vec::new();
    bytes_field::encode(tag, &content, &mut field);
    field
}

/// Lays out a message as client-go does: the requests, their ids, and a field that Troupe ignores.
pub(super) fn batch(requests: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let requests = Vec::from_iter(requests.into_iter().map(|it| field(1, it)));
    let request_ids = (FIRST_ID..).take(requests.len()).collect();
    let ids = BatchCommandsRequest { requests: Vec::new(), request_ids };
    [requests.concat(), ids.encode_to_vec(), vec![3 << 3, 1]].concat()
}

pub(super) fn name(number: usize) -> Key {
    raw_key(0, format!("k{number}").as_bytes())
}

/// Returns a put with `padding` bytes in an unknown field, which spares the simulator a large write.
pub(super) fn put(context: &Option<Context>, number: usize, padding: usize) -> Vec<u8> {
    let put = RawPutRequest { context: context.clone(), key: name(number), ..Default::default() };
    field(15, [put.encode_to_vec(), field(99, vec![0; padding])].concat())
}

impl Stream {
    pub(super) fn send_in_pieces(&self, frame: &Bytes, piece_bytes: usize) {
        for piece in frame.chunks(piece_bytes) {
            self.input.unbounded_send(frame.slice_ref(piece)).unwrap();
        }
    }

    /// Returns the responses to a [`batch`] of `count` requests, in the order of the requests.
    async fn batch_replies(&mut self, count: usize) -> Vec<Option<Reply>> {
        let mut replies = BTreeMap::new();
        while replies.len() < count {
            let message: BatchCommandsResponse = self.next().await.unwrap();
            for (id, response) in message.request_ids.into_iter().zip(message.responses) {
                assert!(replies.insert(id, response.cmd).is_none(), "{id} was answered twice");
            }
        }
        (FIRST_ID..).take(count).map(|id| replies.remove(&id).unwrap()).collect()
    }

    /// Checks the error code of each put in a [`batch`]. Success has an empty one.
    pub(super) async fn expect_puts(&mut self, expected: &[&str]) {
        let codes = self.batch_replies(expected.len()).await.into_iter().map(|reply| {
            let text = match reply {
                Some(Reply::RawPut(it)) => it.region_error.map_or(it.error, |it| it.message),
                other => format!("{other:?}"),
            };
            text.split(':').next().unwrap().to_owned()
        });
        assert_eq!(Vec::from_iter(codes), expected);
    }
}

async fn open_for_puts(wire: &Wire) -> (NodeId, Option<Context>, Stream) {
    let (node, context) = wire.route(&name(0)).await;
    (node, context, wire.open(node, BATCH, Bytes::new(), false).await)
}

#[test]
fn the_limit_on_fields_applies_to_each_request() {
    with_wire(async |wire| {
        let (node, mut context) = wire.route(&key(0)).await;
        // An old route proves that a request was decoded, without the time for 66,000 locks.
        context.iter_mut().for_each(|it| it.region_epoch.get_or_insert_default().version += 9);
        let op = Op::PessimisticLock.into();
        let mutations = vec![Mutation { op, key: key(0), ..Default::default() }; 1000];
        let lock = PessimisticLockRequest { context, mutations, ..Default::default() };
        let message = frame(&batch(vec![encoded(Cmd::PessimisticLock(lock)); 66]));
        for reply in wire.open(node, BATCH, message, true).await.batch_replies(66).await {
            let Some(Reply::PessimisticLock(reply)) = reply else { panic!("{reply:?}") };
            assert!(reply.region_error.unwrap().epoch_not_match.is_some());
        }
    });
}

#[test]
fn a_message_may_be_larger_than_the_memory_of_the_node() {
    in_cluster(Plan { memory_bytes: 24 << 20, ..plan(1) }, |cluster| async move {
        let mut wire = Wire::new(&cluster, TikvApi::V2);
        let limits = &mut Arc::make_mut(&mut wire.config).limits;
        limits.in_flight_bytes = limits.body;
        wire.gateways.replace(wire.world.ids().into_iter().map(|it| wire.start(it)).collect());
        let (node, context, mut stream) = open_for_puts(&wire).await;
        stream.send_in_pieces(&frame(&batch((0..12).map(|i| put(&context, i, 4 << 20)))), 64 << 10);
        stream.expect_puts(&[""; 12]).await;
        assert!(wire.has_raw(name(0)).await && wire.has_raw(name(11)).await);
        assert_eq!(wire.service(node).memory().bytes(), 0);
    });
}

#[test]
fn a_bad_request_fails_alone() {
    with_wire(async |wire| {
        let (_, context, mut stream) = open_for_puts(wire).await;
        for (bad, code) in [
            (put(&context, 1, 24 << 20), "TOO_LARGE"),
            (field(15, [15 << 3, 1].repeat(2_500_000)), "TOO_LARGE"),
            (field(15, vec![0xff]), "BAD_PARAMETER"),
            (field(200, Vec::new()), "None"),
        ] {
            let message = batch([put(&context, 0, 0), bad, put(&context, 2, 0)]);
            stream.send_in_pieces(&frame(&message), 64 << 10);
            stream.expect_puts(&["", code, ""]).await;
        }
        assert!(!wire.has_raw(name(1)).await);
    });
}

#[test]
fn only_large_requests_are_refused_when_memory_is_full() {
    with_wire(async |wire| {
        let (node, context, mut stream) = open_for_puts(wire).await;
        let others = [(); 1024].map(|()| wire.service(node).memory().share());
        let message = frame(&batch([0, 1 << 20, 0].map(|bytes| put(&context, bytes, bytes))));
        for piece_bytes in [16 << 10, usize::MAX] {
            others.iter().for_each(|it| it.hold(600 << 10));
            stream.send_in_pieces(&message, piece_bytes);
            sleep(SECOND).await;
            others.iter().for_each(|it| it.hold(300 << 10));
            stream.expect_puts(&["", "SERVER_BUSY", ""]).await;
        }
        assert!(!wire.has_raw(name(1 << 20)).await);
    });
}

#[test]
fn a_message_may_be_cut_anywhere() {
    with_wire(async |wire| {
        let (_, context, mut stream) = open_for_puts(wire).await;
        let message = frame(&batch((0..3).map(|i| put(&context, i, 70 * i))));
        for piece_bytes in 1..40 {
            stream.send_in_pieces(&message, piece_bytes);
            stream.expect_puts(&[""; 3]).await;
        }
    });
}

#[test]
fn an_unknown_outcome_does_not_end_the_stream() {
    with_wire(async |wire| {
        let (start_version, (node, context)) = (wire.now().await, wire.route(&key(0)).await);
        // The node learns of the timestamp while it can still reach PD.
        tikv!(wire, key(0), "KvGet", GetRequest { key: key(0), version: start_version } -> GetResponse);
        wire.cut_off(node);
        let mutations = vec![Mutation { key: key(0), ..Default::default() }];
        let prewrite = PrewriteRequest {
            context,
            mutations,
            primary_lock: key(0),
            start_version,
            ..Default::default()
        };
        let message = frame(&batch([encoded(Cmd::Prewrite(prewrite))]));
        let mut stream = wire.open(node, BATCH, message, false).await;
        assert_eq!(stream.batch_replies(1).await, [None]);
        sleep(2 * SECOND).await;
        let probe = batch([encoded(Cmd::Empty(Default::default()))]);
        stream.input.unbounded_send(frame(&probe)).unwrap();
        assert_eq!(stream.batch_replies(1).await, [Some(Reply::Empty(Default::default()))]);
    });
}

#[test]
fn a_request_may_take_as_long_as_its_context_allows() {
    with_wire(async |wire| {
        let (node, mut context) = wire.route(&name(0)).await;
        context.as_mut().unwrap().max_execution_duration_ms = 30_000;
        let put = RawPutRequest { context, key: name(0), ..Default::default() };
        wire.cut_off(node);
        let mut stream =
            wire.open(node, BATCH, frame(&batch([encoded(Cmd::RawPut(put))])), false).await;
        assert!(tokio::time::timeout(20 * SECOND, stream.batch_replies(1)).await.is_err());
    });
}

#[test]
fn a_message_without_ids_is_called_invalid_only_if_it_had_no_effect() {
    with_wire(async |wire| {
        let (node, context) = wire.route(&name(0)).await;
        for (padding, code) in [(0, Code::InvalidArgument), (4 << 20, Code::Unknown)] {
            let message = frame(&field(1, put(&context, 0, padding)).repeat(2));
            let status = wire.open(node, BATCH, message, false).await.next::<()>().await;
            assert_eq!(status.unwrap_err().code(), code);
            assert_eq!(wire.has_raw(name(0)).await, code == Code::Unknown);
        }
    });
}

#[test]
fn health_feedback_comes_regularly_or_on_request_and_has_the_score_of_the_disk() {
    with_wire(async |wire| {
        let (node, context, mut stream) = open_for_puts(wire).await;
        let mut send = async |request| {
            stream.input.unbounded_send(frame(&batch([request]))).unwrap();
            stream.next::<BatchCommandsResponse>().await.unwrap()
        };
        let first = send(put(&context, 0, 0)).await.health_feedback.unwrap();
        let store = wire.peer(node, wire.shape(&name(0)).id).store;
        assert_eq!((first.store_id, first.slow_score), (store.get(), 1));
        assert_eq!(send(put(&context, 0, 0)).await.health_feedback, None);

        let asked = send(encoded(Cmd::GetHealthFeedback(Ignored {}))).await;
        let health_feedback = asked.health_feedback;
        assert!(health_feedback.unwrap().feedback_seq_no > first.feedback_seq_no);
        let response = GetHealthFeedbackResponse { region_error: None, health_feedback };
        assert_eq!(asked.responses[0].cmd, Some(Reply::GetHealthFeedback(response)));

        // A simulated sync takes no time, so the Store's next sample corrects this score.
        wire.service(node).env().observer.set_slow_score(store, 90);
        let unary: GetHealthFeedbackResponse =
            wire.call(node, "/tikvpb.Tikv/GetHealthFeedback", &()).await.unwrap();
        assert_eq!(unary.health_feedback.unwrap().slow_score, 90);
        let asked = send(encoded(Cmd::GetHealthFeedback(Ignored {}))).await;
        assert_eq!(asked.health_feedback.unwrap().slow_score, 90);
        sleep(5 * SECOND).await;
        assert_eq!(send(put(&context, 0, 0)).await.health_feedback.unwrap().slow_score, 1);
    });
}
