//! Tests of the link core, without a network.
use super::core::{Input, LinkCore, Output, QueuedBytes, QueuedCall};
use super::stream::request_bytes;
use crate::options::LinkOptions;
use bytes::Bytes;
use std::time::Duration;
use troupe_types::key::{successor, txn_key};
use troupe_types::raft_message::{DiskRoom, RaftEnvelope};
use troupe_types::request::{RegionBody, RegionRequest, RegionTarget};
use troupe_types::support::PledgeNote;
use troupe_types::txn::ReadView;
use troupe_types::{
    ClusterId, KeyRange, Moment, Peer, PeerId, RegionEpoch, RegionId, StoreId, Timestamp,
    TraceTags, codec,
};

const TO: StoreId = StoreId(2);

fn options() -> LinkOptions {
    LinkOptions {
        outbox_messages: 4,
        outbox_bytes: 4000,
        waiting_calls: 2,
        frame_items: 3,
        frame_bytes: 1000,
        ..LinkOptions::default()
    }
}

fn envelope(number: u64, bytes: usize) -> RaftEnvelope {
    RaftEnvelope {
        cluster: ClusterId(1),
        region: RegionId(number),
        from: Peer::voter(PeerId(1), StoreId(1)),
        to: Peer::voter(PeerId(2), TO),
        epoch: RegionEpoch::INITIAL,
        message: Bytes::from(vec![0; bytes]),
        is_halted: false,
        room: DiskRoom::PLENTY,
        is_tombstone: false,
        start: None,
        note: PledgeNote::None,
    }
}

/// Regression test: the keys of a follower read were not counted, so frame size was unbounded.
#[test]
fn the_size_of_a_follower_read_includes_its_keys() {
    let key = txn_key(0, &[7; 100]);
    let ranges = vec![KeyRange::new(key.clone(), successor(&key)); 1000];
    let view = Box::new(ReadView::at(Timestamp(5)));
    let target = RegionTarget { region: RegionId(7), epoch: RegionEpoch::INITIAL };
    let body = RegionBody::SnapshotReadIndex { ranges, view };
    let request = RegionRequest { store: TO, target, body };
    let (counted, sent) = (request_bytes(&request), codec::encode(&request).len());
    assert!(counted >= sent, "only {counted} of {sent} bytes were counted");
}

fn call(id: u64) -> Input {
    let target = RegionTarget { region: RegionId(7), epoch: RegionEpoch::INITIAL };
    let request = RegionRequest { store: TO, target, body: RegionBody::Status };
    let (deadline, tags) = (Moment::NEVER, TraceTags::NONE);
    Input::Call(QueuedCall { id, deadline, bytes: 10, request, tags })
}

struct Link {
    core: LinkCore,
    now: Moment,
}

impl Link {
    fn new() -> Self {
        Self::sharing(&QueuedBytes::default())
    }

    fn sharing(queued: &QueuedBytes) -> Self {
        let core = LinkCore::new(options(), queued.clone());
        Self { core, now: Moment(0).after(Duration::from_secs(100)) }
    }

    fn step(&mut self, input: Input) -> Vec<Output> {
        let mut out = Vec::new();
        self.core.step(self.now, input, &mut out);
        out
    }

    fn raft(&mut self, numbers: std::ops::Range<u64>, bytes: usize) -> Vec<Output> {
        let messages = numbers.map(|number| envelope(number, bytes)).collect();
        self.step(Input::Raft { to: TO, messages, tags: TraceTags::NONE })
    }

    fn flush(&mut self) -> Vec<Output> {
        self.step(Input::Flush { raft_room: 4, call_room: 4 })
    }

    fn up() -> Self {
        let mut link = Self::new();
        assert_eq!(link.raft(0..0, 0), [Output::Connect(1)]);
        assert_eq!(link.step(Input::Connected(1)), []);
        link
    }

    fn wait_after_loss(&mut self, attempt: u64) -> Duration {
        let out = self.step(Input::Lost { attempt, jitter: 0 });
        let wait = out.iter().find_map(|output| match output {
            Output::WakeAfter(wait, _) => Some(*wait),
            _ => None,
        });
        wait.expect("a lost connection schedules a retry")
    }
}

fn frames(outputs: &[Output]) -> Vec<Vec<u64>> {
    let frame = |output: &Output| match output {
        Output::SendRaft { messages, .. } => {
            Some(messages.iter().map(|message| message.region.get()).collect())
        }
        _ => None,
    };
    outputs.iter().filter_map(frame).collect()
}

#[test]
fn the_links_to_a_node_share_one_budget() {
    let ways_to_empty: [fn(Link) -> Option<Link>; 3] = [
        |mut link| {
            link.step(Input::Connected(1));
            link.flush();
            Some(link)
        },
        |mut link| {
            link.wait_after_loss(1);
            Some(link)
        },
        |_crashed| None,
    ];
    for empty in ways_to_empty {
        let queued = QueuedBytes::default();
        let (mut stuck, mut other) = (Link::sharing(&queued), Link::sharing(&queued));
        assert_eq!(stuck.raft(0..4, 900), [Output::Connect(1)]);
        assert_eq!(other.raft(0..2, 400), [Output::Connect(1)], "one frame always fits");
        assert!(other.raft(2..3, 400).contains(&Output::Dropped { messages: 1 }));
        let _emptied = empty(stuck);
        assert_eq!(other.raft(3..5, 1000), []);
    }
}

#[test]
fn connects_on_demand_and_sends_queued_messages_in_order() {
    let mut link = Link::new();
    assert_eq!(link.raft(0..2, 10), [Output::Connect(1)]);
    assert_eq!(link.flush(), [], "nothing is sent before the connection is up");
    assert_eq!(link.raft(2..4, 10), [], "one attempt at a time");
    link.step(Input::Connected(1));
    assert_eq!(frames(&link.flush()), [vec![0, 1, 2], vec![3]]);
    assert_eq!(link.flush(), []);
}

#[test]
fn frames_respect_the_byte_limit_and_a_large_message_is_sent_alone() {
    let mut link = Link::up();
    link.raft(0..1, 500);
    link.raft(1..2, 500);
    link.raft(2..3, 2000);
    assert_eq!(frames(&link.flush()), [vec![0], vec![1], vec![2]]);
}

#[test]
fn a_full_outbox_drops_messages_and_rate_limits_reports() {
    let mut link = Link::up();
    let out = link.raft(0..6, 10);
    assert_eq!(out, [Output::Dropped { messages: 2 }, Output::ReportUnreachable(TO)]);
    assert_eq!(link.raft(6..7, 10), [Output::Dropped { messages: 1 }]);
    link.now = link.now.after(Duration::from_secs(2));
    assert!(link.raft(7..8, 10).contains(&Output::ReportUnreachable(TO)));
    assert_eq!(frames(&link.flush()), [vec![0, 1, 2], vec![3]], "the oldest are kept");
}

#[test]
fn the_outbox_is_also_limited_by_bytes() {
    let mut link = Link::up();
    assert_eq!(link.raft(0..1, 3000), []);
    assert!(link.raft(1..2, 3000).contains(&Output::Dropped { messages: 1 }));
}

#[test]
fn requests_a_notification_when_a_stream_is_full() {
    let mut link = Link::up();
    link.raft(0..4, 10);
    let out = link.step(Input::Flush { raft_room: 1, call_room: 0 });
    assert_eq!(frames(&out), [vec![0, 1, 2]]);
    assert!(out.contains(&Output::NotifyOnCapacity { raft: true, calls: false }));
    assert_eq!(frames(&link.step(Input::Flush { raft_room: 1, call_room: 1 })), [vec![3]]);
}

#[test]
fn a_lost_connection_fails_queued_and_new_requests_until_backoff_ends() {
    let mut link = Link::up();
    link.raft(0..2, 10);
    link.step(call(1));
    let out = link.step(Input::Lost { attempt: 1, jitter: 0 });
    assert_eq!(
        out,
        [
            Output::ForgetConnection(1),
            Output::FailCall { id: 1, why: "the connection was lost" },
            Output::Dropped { messages: 2 },
            Output::ReportUnreachable(TO),
            Output::WakeAfter(Duration::from_millis(100), 1),
        ]
    );
    assert!(matches!(link.step(call(2))[..], [Output::FailCall { id: 2, .. }]));
    assert_eq!(link.raft(2..3, 10), [Output::Dropped { messages: 1 }]);
    assert_eq!(link.step(Input::Woken(1)), [Output::Connect(2)], "there was traffic meanwhile");
    assert_eq!(link.step(Input::Lost { attempt: 1, jitter: 0 }), [], "stale event");
    assert_eq!(link.step(call(3)), []);
    link.step(Input::Connected(2));
    assert!(matches!(&link.flush()[..], [Output::SendCalls { calls, .. }] if calls[0].id == 3));
}

#[test]
fn backoff_doubles_up_to_a_limit_and_resets_after_a_stable_connection() {
    let mut link = Link::up();
    let mut waits = Vec::new();
    for attempt in 1..=8 {
        waits.push(link.wait_after_loss(attempt).as_millis());
        link.step(call(0));
        assert_eq!(link.step(Input::Woken(attempt)), [Output::Connect(attempt + 1)]);
    }
    assert_eq!(waits, [100, 200, 400, 800, 1600, 3000, 3000, 3000]);
    link.step(Input::Connected(9));
    link.now = link.now.after(Duration::from_secs(60));
    assert_eq!(link.wait_after_loss(9).as_millis(), 100);
}

#[test]
fn requests_beyond_the_limit_are_rejected() {
    let mut link = Link::up();
    assert_eq!(link.step(call(1)), []);
    assert_eq!(link.step(call(2)), []);
    assert!(matches!(link.step(call(3))[..], [Output::FailCall { id: 3, .. }]));
}

#[test]
fn the_remote_node_is_notified_of_abandoned_requests() {
    let mut link = Link::up();
    link.step(Input::Abandon(7));
    link.step(Input::Abandon(8));
    let told = Output::SendCalls { calls: Vec::new(), abandoned: vec![7, 8] };
    assert_eq!(link.flush(), [told]);
    assert_eq!(link.flush(), []);
    link.step(Input::Abandon(9));
    link.wait_after_loss(1);
    link.step(Input::Woken(1));
    link.step(call(10));
    link.step(Input::Connected(2));
    let flushed = link.flush();
    let [Output::SendCalls { calls, abandoned }] = &flushed[..] else { panic!("{flushed:?}") };
    assert_eq!((calls[0].id, &abandoned[..]), (10, &[][..]), "9 was on the old connection");
}

/// Regression: while the remote node was frozen, the bodies of expired requests piled up.
#[test]
fn expired_large_requests_leave_the_queue() {
    let mut link = Link::up();
    for (id, deadline) in [(1, Moment::NEVER), (2, Moment(0)), (3, Moment(0)), (4, Moment(0))] {
        let Input::Call(small) = call(id) else { unreachable!() };
        assert_eq!(link.step(Input::Call(QueuedCall { deadline, bytes: 3000, ..small })), []);
    }
    assert!(matches!(&link.flush()[0], Output::SendCalls { calls, .. } if calls[0].id == 1));
}

/// Explores every sequence of six events. Whatever happens to the path, a request is sent once, fails
/// unsent, or is still queued, and it is sent only on the latest connection once that is up.
#[test]
fn no_change_of_path_sends_a_request_twice_or_loses_it() {
    const EVENTS: u64 = 7;
    for mut sequence in 0..EVENTS.pow(6) {
        let (mut link, mut latest, mut is_up) = (Link::new(), 0, false);
        let (mut calls, mut ended) = (0, Vec::new());
        let events = (0..6).map(|_| {
            let event = sequence % EVENTS;
            sequence /= EVENTS;
            event
        });
        // In the end, a working connection takes what is left.
        for event in events.chain([2, 1]) {
            let input = match event {
                0 => call(calls),
                1 => Input::Flush { raft_room: 4, call_room: 4 },
                2 => Input::Connected(latest),
                3 => Input::Connected(latest.wrapping_sub(1)),
                4 => Input::Lost { attempt: latest, jitter: 0 },
                5 => Input::Woken(latest),
                _ => Input::Rerouted,
            };
            calls += u64::from(event == 0);
            is_up = event == 2 || (is_up && event != 4 && event != 6);
            for output in link.step(input) {
                match output {
                    Output::Connect(attempt) => (latest, is_up) = (attempt, false),
                    Output::SendCalls { calls, .. } => {
                        assert!(is_up);
                        ended.extend(calls.iter().map(|call| call.id));
                    }
                    Output::FailCall { id, .. } => ended.push(id),
                    _ => {}
                }
            }
        }
        ended.sort_unstable();
        assert!(ended.iter().copied().eq(0..calls), "{ended:?} of {calls}");
    }
}
