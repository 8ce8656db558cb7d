//! Tests the pace of balancing. The placement model in `tests/` tests where it leads.
use super::operators::views;
use super::world::World;
use super::*;
use troupe_types::pd::OperatorRequest;

#[test]
fn one_round_moves_as_many_replicas_as_the_limits_allow() {
    let mut options = PdOptions { warm_up: Duration::ZERO, ..PdOptions::for_tick(TICK) };
    let schedule = &mut options.schedule;
    (schedule.balance, schedule.snapshots_per_store, schedule.transfers_per_store) = (true, 8, 64);
    let mut world = World::with(options.clone(), 128);
    // The Regions of the other space never report, so PD waits for them.
    world.pd.pass(options.silent_after * 11);
    world.report_all();
    // PD compares the Stores once in this time.
    (0..5).for_each(|_| world.pd.tick(true));
    let moves = views(&mut world.pd).into_iter();
    let moves = moves.filter(|it| matches!(it.request, OperatorRequest::MovePeer { .. })).count();
    assert_eq!(moves, 8, "Store 1 leads all Regions, and sends their snapshots");
}
