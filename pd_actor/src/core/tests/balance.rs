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

#[test]
fn two_balancers_do_not_both_fill_one_store() {
    let mut options = PdOptions { warm_up: Duration::ZERO, ..PdOptions::for_tick(TICK) };
    options.schedule.balance = true;
    let mut world = World::with(options.clone(), 3);
    let scheduler = Scheduler::BalanceRegions;
    world.pd.schedule(ScheduleRequest::SwitchScheduler { scheduler, is_on: false });
    for group in world.groups.values_mut().skip(1) {
        group.load.reads = 1_000;
    }
    world.report_all();
    world.pd.pass(options.silent_after * 11 + Duration::from_secs(60));
    world.report_all();
    world.run(30);
    let mut leaders = Vec::from_iter(world.groups.values().map(|it| it.leader.get()));
    leaders.sort_unstable();
    assert_eq!(leaders, [1, 2, 3]);
    let transfers = views(&mut world.pd).into_iter().map(|it| (it.region, it.request));
    let transfers = transfers.filter(|it| matches!(it.1, OperatorRequest::TransferLeader { .. }));
    let transfers = Vec::from_iter(transfers);
    assert_eq!(transfers.len(), 2, "{transfers:?}");
}
