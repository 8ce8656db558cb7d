//! Traces writes, splits and merges on three replicas in a simulated cluster.
use crate::cluster::{Cluster, KEY, SECOND, change, in_cluster, plan, sleep};
use raft::eraftpb::MessageType;
use troupe_actors::client::kv_service::CallOptions;
use troupe_actors::runtime::trace::Trace;
use troupe_http_api::services::trace_view::text::to_text;
use troupe_tests::sim::filters::Verdict;
use troupe_tests::sim::world::World;
use troupe_types::pd::{OperatorRequest, PdRequest};
use troupe_types::range_change::SplitCause;
use troupe_types::trace::{merge_trace, split_trace};
use troupe_types::{NodeId, TraceTags};

const TRACE: u64 = 77;
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/trace_of_a_write.txt");

/// Returns the leader of the key's Region and its two followers, and slows down the second one.
async fn roles(cluster: &Cluster) -> [NodeId; 3] {
    let region = cluster.region_of(KEY).await;
    let leader = cluster.wait_for_leader(region).await;
    let [quick, slow] = cluster.others(leader)[..] else { panic!("three nodes") };
    cluster.world.net.add_filter(move |seen| {
        let is_ours = seen.region == region
            && (seen.is(MessageType::MsgAppend) || seen.is(MessageType::MsgAppendResponse));
        match seen.link.0 == slow || seen.link.1 == slow {
            _ if !is_ours => Verdict::Deliver,
            true => Verdict::Delay(80),
            false => Verdict::Delay(20),
        }
    });
    [leader, quick, slow]
}

/// Writes through `node` and returns the trace once all replicas have applied the write.
async fn trace_of_write(cluster: &Cluster, node: NodeId) -> Trace {
    // Warm the node's route cache.
    cluster.put(node, KEY, 1).await;
    sleep(2 * SECOND).await;
    let service = cluster.service(node);
    let options = cluster.options(node, 5 * SECOND);
    let traced = CallOptions { tags: TraceTags::start(TRACE), ..options };
    let outcome = service.raw_write(vec![(World::key(KEY), change(2))], &traced).await;
    assert_eq!(outcome.written, 1);
    sleep(2 * SECOND).await;
    service.trace(TRACE, cluster.options(node, 5 * SECOND).deadline).await.unwrap()
}

/// Renders the steps of a trace, omitting times and ids that vary between runs.
fn steps(trace: &Trace, [leader, quick, slow]: [NodeId; 3]) -> String {
    let text = to_text(TRACE, trace, false);
    let mut steps = String::new();
    for line in text.lines().skip(3).take_while(|line| !line.is_empty()) {
        let line: String = line.chars().skip(31).collect();
        let (nodes, what) = (line.chars().take(7), line.chars().skip(7));
        let role = |c: char| match c.to_digit(10).map(|digit| NodeId(digit.into())) {
            Some(node) if node == leader => "leader",
            Some(node) if node == quick => "quick",
            Some(node) if node == slow => "slow",
            _ => {
                if c == '→' {
                    " → "
                } else {
                    ""
                }
            }
        };
        let nodes: String = nodes.map(role).collect();
        let what: String = what.collect();
        let what = what.split(", ").next().unwrap_or_default();
        let (branch, what) = what.split_at(what.find(char::is_alphabetic).unwrap_or_default());
        let what = what.split_once('/').map_or(what, |(_, what)| what);
        let what = what.replace(|c: char| c.is_ascii_digit(), "").replace("region-", "region");
        steps.push_str(&format!("{nodes:<15} {branch}{what}\n"));
    }
    steps
}

#[test]
fn the_trace_of_a_write_lists_its_steps_in_order() {
    in_cluster(plan(4_001), |cluster| async move {
        let roles = roles(&cluster).await;
        let trace = trace_of_write(&cluster, roles[1]).await;
        assert_eq!(trace.missing, []);
        for span in &trace.spans {
            assert!(span.parent.is_none_or(|parent| parent < span.id), "{span:?}");
            assert!(span.sent_us <= span.began_us && span.began_us <= span.done_us, "{span:?}");
        }
        troupe_golden::check_file(GOLDEN, &steps(&trace, roles));
    });
}

#[test]
fn a_trace_in_a_busy_region_has_only_its_own_messages() {
    in_cluster(plan(4_004), |cluster| async move {
        let leader = cluster.wait_for_leader(cluster.region_of(KEY).await).await;
        for number in 0..200 {
            let cluster = cluster.clone();
            actix_rt::spawn(async move {
                sleep(crate::cluster::millis(1_900 + number)).await;
                cluster.put(leader, KEY, 3).await;
            });
        }
        let trace = trace_of_write(&cluster, leader).await;
        let count = |name: &str| trace.spans.iter().filter(|span| span.name == name).count();
        assert_eq!((count("ProposeWrite"), count("AppendEntries"), count("commit")), (1, 3, 1));
        assert_eq!((count("ApplyCommitted"), count("EntriesApplied")), (3, 3));
    });
}

#[test]
fn clock_skew_is_reported_and_does_not_reorder_a_trace() {
    in_cluster(plan(4_002), |cluster| async move {
        let roles = roles(&cluster).await;
        cluster.world.with_node(roles[0], |node| node.clock.step_unix(-30_000));
        let trace = trace_of_write(&cluster, roles[1]).await;
        let [(node, by)] = trace.clocks[..] else { panic!("{:?}", trace.clocks) };
        assert_eq!(node, roles[0]);
        assert!((29_900_000..30_100_000).contains(&by), "{by}");
        assert_eq!(steps(&trace, roles), std::fs::read_to_string(GOLDEN).unwrap());
    });
}

#[test]
fn a_trace_lists_unreachable_nodes() {
    in_cluster(plan(4_003), |cluster| async move {
        let roles = roles(&cluster).await;
        trace_of_write(&cluster, roles[1]).await;
        cluster.world.crash(roles[0], 0);
        let service = cluster.service(roles[1]);
        let trace = service.trace(TRACE, cluster.options(roles[1], SECOND).deadline).await.unwrap();
        let missing: Vec<_> = trace.missing.iter().map(|missing| missing.node).collect();
        assert_eq!(missing, [Some(roles[0]), None], "{:?}", trace.missing);
    });
}

#[test]
fn a_split_and_a_merge_each_have_a_trace_of_their_steps() {
    in_cluster(plan(4_005), |cluster| async move {
        let (key, region) = (World::key(KEY + 4), cluster.region_of(KEY).await);
        let node = cluster.wait_for_leader(region).await;
        let service = cluster.service(node);
        let deadline = || cluster.options(node, 5 * SECOND).deadline;
        let owner = || cluster.world.shape_of(&key).map(|owner| owner.id);
        let order = async |request| {
            // Let both Regions report to PD first.
            sleep(5 * SECOND).await;
            service.pd(PdRequest::AddOperator { region, request }, deadline()).await.unwrap();
        };
        let check = async |id, steps: &[&str]| {
            sleep(2 * SECOND).await;
            let trace = service.trace(id, deadline()).await.unwrap();
            let named = |name: &'static str| trace.spans.iter().filter(move |it| it.name == name);
            let text = to_text(id, &trace, false);
            assert_eq!(trace.spans[0].name, "AdminRequest", "{text}");
            assert_eq!(named("propose").map(|it| &it.about).collect::<Vec<_>>(), steps, "{text}");
            assert_eq!(named("commit").count(), steps.len(), "{text}");
            assert_eq!(named("RangesChanged").count(), 3 * steps.len(), "{text}");
        };

        order(OperatorRequest::Split { keys: vec![key.clone()], cause: SplitCause::Requested })
            .await;
        cluster.until("the split", 30 * SECOND, || owner().is_some_and(|id| id != region)).await;
        let child = owner().unwrap();
        check(split_trace(child), &["Split"]).await;

        order(OperatorRequest::Merge { source: child }).await;
        cluster.until("the merge", 30 * SECOND, || owner() == Some(region)).await;
        check(merge_trace(child), &["Expect", "Freeze", "Seal", "Absorb"]).await;
    });
}
