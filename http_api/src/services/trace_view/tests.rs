//! Renders the trace of a two-replica write as a tree and as a diagram.
use super::mermaid::to_mermaid;
use super::text::to_text;
use troupe_actors::runtime::trace::assemble::{Missing, Party, TraceSpan};
use troupe_actors::runtime::trace::path::{Activity, critical_path, longest_delay};
use troupe_actors::runtime::trace::traceparent::TraceParent;
use troupe_actors::runtime::trace::{Place, SpanKind, Trace};
use troupe_types::NodeId;

/// Node, kind and name.
type Participant = (u64, &'static str, &'static str);

const CLIENT: Participant = (0, "client", "client");
const HTTP: Participant = (1, "http", "http");
const SERVICE: Participant = (1, "kv_service", "kv_service");
const LEADER: Participant = (1, "region_peer", "store-1/region-7");
const FOLLOWER: Participant = (2, "region_peer", "store-2/region-7");
const LINK: Participant = (1, "peer_link", "link-2");

fn party((node, kind, name): Participant) -> Party {
    let node = (node > 0).then_some(NodeId(node));
    Party { node, place: Place { kind: kind.into(), name: name.into() } }
}

struct Builder(Trace);

impl Builder {
    /// Adds a span with the given send, start and end times in microseconds, and returns its id.
    fn add(
        &mut self,
        parent: usize,
        (kind, name, about): (SpanKind, &str, &str),
        (from, to): (Participant, Participant),
        [sent_us, began_us, done_us]: [u64; 3],
    ) -> usize {
        let id = self.0.spans.len() + 1;
        self.0.spans.push(TraceSpan {
            id,
            parent: Some(parent).filter(|parent| *parent > 0),
            links: Vec::new(),
            shared_with: Vec::new(),
            kind,
            name: name.to_owned(),
            about: about.to_owned(),
            from: party(from),
            to: party(to),
            bytes: 40,
            sent_us,
            began_us,
            done_us,
        });
        id
    }
}

fn write() -> Trace {
    use SpanKind::{Call, Commit, EngineWrite, LogSync, Message, Network, Request};
    let mut t = Builder(Trace::default());
    let net = |node| (node, "transport", "transport");
    let (log, disk) =
        ((2, "log_writer", "store-2/log-writer"), (2, "raft_log", "store-2/raft_log"));
    let apply = (1, "apply", "store-1/apply");
    let request = t.add(0, (Request, "raw_key_put", ""), (CLIENT, HTTP), [0, 0, 9000]);
    let call = t.add(request, (Call, "raw_write", ""), (HTTP, SERVICE), [100, 100, 8900]);
    let propose = t.add(call, (Message, "ProposeWrite", ""), (SERVICE, LEADER), [200, 250, 260]);
    let send = t.add(propose, (Message, "SendRaft", ""), (LEADER, LINK), [270, 280, 281]);
    let hop = t.add(send, (Network, "Raft", ""), (net(1), net(2)), [300, 800, 810]);
    let got = t.add(hop, (Message, "RaftReceived", "append"), (net(2), FOLLOWER), [805, 820, 830]);
    let append = t.add(got, (Message, "AppendEntries", ""), (FOLLOWER, log), [840, 850, 851]);
    let sync = t.add(append, (LogSync, "sync", ""), (log, disk), [860, 900, 5900]);
    let told = (Message, "EntriesPersisted", "");
    let told = t.add(sync, told, (log, FOLLOWER), [5910, 5920, 5930]);
    let hop = t.add(told, (Network, "Raft", ""), (net(2), net(1)), [6000, 6400, 6401]);
    let about = "append acknowledged";
    let got = t.add(hop, (Message, "RaftReceived", about), (net(1), LEADER), [6400, 6410, 6420]);
    let commit = t.add(got, (Commit, "commit", ""), (LEADER, LEADER), [260, 6430, 6430]);
    let order = t.add(commit, (Message, "ApplyCommitted", ""), (LEADER, apply), [6440, 6450, 6451]);
    let engine = (1, "engine", "store-1/engine");
    t.add(order, (EngineWrite, "write", ""), (apply, engine), [6460, 6500, 8500]);
    t.0
}

#[test]
fn the_tree_shows_where_the_time_went() {
    let mut trace = write();
    trace.clocks = vec![(NodeId(2), -1500)];
    trace.missing =
        vec![Missing { node: Some(NodeId(3)), why: "no answer: it is down".to_owned() }];
    let expected = "\
trace 00000000000000ab: raw_key_put took 9.000 ms; 14 spans on nodes 1, 2

    AT MS    WAITED      TOOK  NODE   WHAT
    0.000               9.000  1      http: raw_key_put
    0.100               8.800  1      └─ kv_service: raw_write
    0.250     0.050     0.010  1         └─ store-1/region-7: ProposeWrite
    0.300     0.030     0.500  1→2          Raft append, 40 bytes
    0.900     0.095     5.000  2            store-2/raft_log: sync
    6.000     0.090     0.400  2→1          Raft append acknowledged, 40 bytes
    6.430     6.170     0.000  1            store-1/region-7: committed by a majority
    6.500     0.060     2.000  1            store-1/engine: write

clock of node 2 corrected by -1.500 ms, so that no message arrives before it is sent
missing: node 3: no answer: it is down
";
    assert_eq!(to_text(0xab, &trace, false), expected);
    assert!(to_text(0xab, &trace, true).contains("link-2: SendRaft\n"));
}

#[test]
fn the_diagram_has_a_box_for_each_node_and_notes_for_its_disk() {
    let expected = "\
sequenceDiagram
    participant client as client
    box node 1
    participant n1_http as http
    participant n1_region_7 as region-7
    end
    box node 2
    participant n2_region_7 as region-7
    end
    client->>n1_http: raw_key_put
    n1_http->>n1_region_7: ProposeWrite
    n1_region_7->>n2_region_7: append, 0.500 ms
    Note over n2_region_7: log sync, 5.000 ms
    n2_region_7->>n1_region_7: append acknowledged, 0.400 ms
    Note over n1_region_7: committed by a majority, 6.170 ms
    Note over n1_region_7: engine write, 2.000 ms
    n1_http-->>client: reply, 9.000 ms
";
    assert_eq!(to_mermaid(&write(), false), expected);
}

#[test]
fn identical_concurrent_steps_share_one_arrow() {
    let mut t = Builder(Trace::default());
    let pd = (1, "pd", "pd");
    let ask = (SpanKind::Call, "Regions", "");
    let request = t.add(0, (SpanKind::Request, "scan", ""), (CLIENT, HTTP), [0, 0, 900]);
    for times in [[10, 10, 500], [20, 20, 400], [30, 30, 300], [600, 600, 700]] {
        t.add(request, ask, (HTTP, pd), times);
    }
    let diagram = to_mermaid(&t.0, false);
    let asked: Vec<&str> = diagram.lines().filter(|line| line.contains("Regions")).collect();
    assert_eq!(
        asked,
        ["    n1_http->>n1_pd: Regions ×3, 0.490 ms", "    n1_http->>n1_pd: Regions, 0.100 ms"]
    );
}

#[test]
fn the_critical_path_leads_through_the_disk_that_the_commit_waited_for() {
    let mut builder = Builder(write());
    // Neither a later acknowledgement nor a later write on another node delayed the response.
    let late = (SpanKind::Message, "RaftReceived", "append acknowledged");
    builder.add(3, late, (FOLLOWER, LEADER), [8600, 8700, 8800]);
    builder.add(6, (SpanKind::EngineWrite, "write", ""), (FOLLOWER, FOLLOWER), [8600, 8700, 8800]);
    let (trace, path) = (&builder.0, critical_path(&builder.0));
    assert_eq!((path[0].from_us, path.last().unwrap().to_us), (0, 9000));
    assert!(path.windows(2).all(|pair| pair[0].to_us == pair[1].from_us), "{path:?}");
    let total = |activity| -> u64 {
        path.iter().filter(|it| it.activity == activity).map(|it| it.to_us - it.from_us).sum()
    };
    let activities = [Activity::Disk, Activity::Network, Activity::Gateway, Activity::Unknown];
    assert_eq!(activities.map(total), [5049, 900, 700, 0]);
    assert_eq!(longest_delay(trace, &path).unwrap().place, "store-2/raft_log");
}

#[test]
fn slices_on_a_perfetto_track_do_not_overlap() {
    let mut builder = Builder(write());
    builder.add(1, (SpanKind::Call, "second", ""), (HTTP, SERVICE), [200, 200, 9500]);
    let document = super::perfetto::to_perfetto(&builder.0);
    let events = document["traceEvents"].as_array().unwrap();
    let track = |name: &str| &events.iter().find(|it| it["name"] == name).unwrap()["tid"];
    assert_ne!(track("raw_write"), track("second"));
    assert_eq!(track("ProposeWrite"), track("commit"));
    assert_eq!(events.iter().filter(|it| it["ph"] == "X").count(), builder.0.spans.len());
}

#[test]
fn otlp_continues_the_trace_of_the_client() {
    let header = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let context = TraceParent::sampled(header, 0x10).unwrap();
    assert_eq!(context.header(), "00-0af7651916cd43dd8448eb211c80319c-0000000000000010-01");
    let document = super::otlp::to_otlp(context, &Trace { started_us: 5, ..write() });
    let spans = &document["resourceSpans"][0]["scopeSpans"][0]["spans"];
    assert_eq!(spans[0]["traceId"], "0af7651916cd43dd8448eb211c80319c");
    assert_eq!(spans[0]["parentSpanId"], "b7ad6b7169203331");
    assert_eq!(spans[1]["parentSpanId"], "0000000000000010");
    assert_eq!(spans[0]["endTimeUnixNano"], "9005000");
    assert_eq!(document["resourceSpans"].as_array().unwrap().len(), 2);
}
