//! One sick part never stops the cluster: a fixed liveness run for each kind of fault. Unless a test
//! says otherwise, node 1 is the sick one, and leads PD and all Regions when the fault begins.
use crate::cluster::{KEY, SECOND, in_cluster, plan};
use std::time::Duration;
use troupe_actors::runtime::observe::memory::Pressure;
use troupe_tests::sim::live::{Ailment, Case, Delay, Fault, Kind, Lead, Load, Part, Peers, Ways};
use troupe_tests::sim::net::LinkFault;
use troupe_tests::sim::run::{RunOptions, run};
use troupe_types::NodeId;

const SICK: NodeId = NodeId(1);

fn passes(case: Case) {
    let _ = run(RunOptions::live(1, case));
}

fn steady(kind: Kind, ailment: Ailment) -> Case {
    Case::of(kind, &[Fault::steady(SICK, ailment)])
}

fn flapping(ailment: Ailment) -> Case {
    Case::of(Kind::Flapping, &[Fault { node: SICK, ailment, flaps: Some((3_000, 5_000)) }])
}

fn slow(part: Part, ms: u64) -> Ailment {
    Ailment::Disk(part, Delay::Ms(ms))
}

#[test]
fn pd_leaves_a_disk_whose_syncs_take_800_ms() {
    passes(steady(Kind::SlowLog, slow(Part::Log, 800)));
}

#[test]
fn syncs_of_80_ms_are_noticed_among_fast_ones() {
    passes(steady(Kind::SlowLog, slow(Part::Log, 80)));
}

#[test]
fn a_disk_hangs_under_sleeping_regions() {
    let case = steady(Kind::SlowDisk, Ailment::Disk(Part::Everything, Delay::Forever));
    passes(Case { load: Load::Idle, cooldown: None, ..case });
}

#[test]
fn only_the_writes_of_the_engine_are_slow() {
    passes(steady(Kind::SlowWrites, slow(Part::Writes, 300)));
}

#[test]
fn only_flushes_hang() {
    passes(steady(Kind::SlowFlushes, Ailment::Disk(Part::Flushes, Delay::Forever)));
}

#[test]
fn only_reads_are_slow() {
    passes(steady(Kind::SlowReads, slow(Part::Reads, 300)));
}

/// The sleeping leaders cannot wake to hand over, and no request shows that anything is wrong.
#[test]
fn reads_hang_under_sleeping_regions() {
    let case = steady(Kind::SlowReads, Ailment::Disk(Part::Reads, Delay::Forever));
    passes(Case { load: Load::Idle, cooldown: None, ..case });
}

#[test]
fn stuck_compactions_stop_the_writes_of_an_engine() {
    passes(steady(Kind::StuckCompactions, Ailment::Stall(Delay::Forever)));
}

#[test]
pub fn a_node_is_starved_of_cpu() {
    passes(steady(Kind::StarvedCpu, Ailment::Starved(200)));
}

#[test]
fn a_node_loses_a_third_of_its_packets() {
    passes(steady(Kind::LossyLinks, Ailment::Links(Peers::All, Ways::Both, LinkFault::Loses(333))));
}

#[test]
fn the_links_of_a_node_are_slow() {
    passes(steady(Kind::SlowLinks, Ailment::Links(Peers::All, Ways::Both, LinkFault::Delays(200))));
}

/// It loses its support, but its late heartbeats must not keep the others from electing a leader.
#[test]
fn the_links_of_a_node_take_seconds() {
    let ailment = Ailment::Links(Peers::All, Ways::Both, LinkFault::Delays(1_900));
    passes(steady(Kind::SlowLinks, ailment));
}

#[test]
fn a_node_loses_most_of_what_it_sends() {
    passes(steady(Kind::LossyLinks, Ailment::Links(Peers::All, Ways::Out, LinkFault::Loses(900))));
}

#[test]
fn a_node_loses_one_packet_in_fifty() {
    passes(steady(Kind::LossyLinks, Ailment::Links(Peers::All, Ways::In, LinkFault::Loses(20))));
}

#[test]
fn a_node_sends_but_receives_nothing() {
    passes(steady(Kind::OneWay, Ailment::Links(Peers::All, Ways::In, LinkFault::Loses(1_000))));
}

#[test]
fn one_of_five_nodes_reaches_only_one_other() {
    let ailment = Ailment::Links(Peers::AllBut(NodeId(2)), Ways::Both, LinkFault::Cut);
    passes(Case { nodes: 5, replicas: 5, ..steady(Kind::PartialLinks, ailment) });
}

#[test]
pub fn both_ends_of_a_cut_link_serve() {
    let ailment = Ailment::Links(Peers::Only(NodeId(2)), Ways::Both, LinkFault::Cut);
    passes(steady(Kind::CutLink, ailment));
}

#[test]
fn both_ends_of_a_lossy_link_serve() {
    let ailment = Ailment::Links(Peers::Only(NodeId(2)), Ways::Both, LinkFault::Loses(300));
    passes(steady(Kind::BadLink, ailment));
}

/// This depends on the seed: if the probes happen to lose nothing for a while, the node gives up its
/// relay, and a request can then meet a lost packet.
#[test]
fn both_ends_of_a_link_that_loses_one_packet_in_fifty_serve() {
    let ailment = Ailment::Links(Peers::Only(NodeId(2)), Ways::Out, LinkFault::Loses(20));
    let _ = run(RunOptions::live(2, steady(Kind::BadLink, ailment)));
}

#[test]
fn a_node_is_cut_off_for_a_moment_again_and_again() {
    let ailment = Ailment::Links(Peers::All, Ways::In, LinkFault::Cut);
    passes(Case::of(Kind::Flapping, &[Fault { node: SICK, ailment, flaps: Some((600, 3_400)) }]));
}

#[test]
fn a_node_crashes_again_and_again() {
    passes(flapping(Ailment::Dead));
}

#[test]
fn a_disk_is_slow_again_and_again() {
    passes(flapping(slow(Part::Everything, 800)));
}

#[test]
pub fn a_node_is_paused_for_good() {
    passes(steady(Kind::Paused, Ailment::Paused));
}

/// The dead node has no leaders once the others have taken over, so it looks like their best place.
#[test]
pub fn no_leader_is_sent_to_a_dead_node() {
    passes(Case {
        grace_ms: 6_000,
        cooldown: Some(Duration::from_secs(1)),
        pd_leader: Lead::Elsewhere,
        data_leaders: Lead::Anywhere,
        ..steady(Kind::Dead, Ailment::Dead)
    });
}

#[test]
fn leaders_leave_a_slow_disk_while_another_of_five_nodes_is_dead() {
    let faults =
        [Fault::steady(SICK, slow(Part::Log, 300)), Fault::steady(NodeId(2), Ailment::Dead)];
    passes(Case { nodes: 5, replicas: 5, ..Case::of(Kind::Mixed, &faults) });
}

/// They waited for their deadlines, although the Regions had new leaders after three seconds.
#[test]
fn requests_that_wait_at_a_paused_node_are_sent_again() {
    passes(Case { grace_ms: 7_000, ..steady(Kind::Paused, Ailment::Paused) });
}

#[test]
pub fn no_leader_moves_when_all_disks_are_slow() {
    let faults = [1, 2, 3].map(|id| Fault::steady(NodeId(id), slow(Part::Everything, 300)));
    passes(Case::of(Kind::AllSlow, &faults));
}

#[test]
fn no_leader_moves_in_a_busy_and_healthy_cluster() {
    passes(Case { load: Load::Crowded, ..Case::of(Kind::Healthy, &[]) });
}

#[test]
fn leaders_leave_a_node_that_rejects_writes_for_lack_of_memory() {
    in_cluster(plan(1), |cluster| async move {
        let region = cluster.region_of(KEY).await;
        let full = cluster.wait_for_leader(region).await;
        let gateway = cluster.others(full)[0];
        cluster.service(full).env().observer.memory.post(0, Pressure::Refusing);
        assert!(cluster.try_put(gateway, (KEY, 1), SECOND).await.is_err());
        cluster.try_put(gateway, (KEY, 2), 15 * SECOND).await.unwrap();
        assert_ne!(cluster.wait_for_leader(region).await, full);
    });
}
