//! Splits, merges and moves Regions at random, with late reports, lost commands and new PD leaders.
//! Routes must never have a gap, the history must be complete, and every merge must end.
use super::auto_merge::merging_after;
use super::operators::{send, views};
use super::random::Dice;
use super::world::{BY_SIZE, STORES, World, merge, split};
use super::*;
use troupe_types::pd::{OperatorRequest, OperatorState, RangeEventKind};
use troupe_types::range_change::SplitCause::Requested;

fn pick<T: Clone>(dice: &mut Dice, items: &[T]) -> T {
    items[usize::try_from(dice.roll(items.len() as u64)).unwrap()].clone()
}

/// Lets one random thing happen. `sent` collects reports that may be delivered again.
fn disturb(world: &mut World, dice: &mut Dice, sent: &mut Vec<RegionReport>) {
    let id = pick(dice, &world.groups.keys().copied().collect::<Vec<_>>());
    let end = world.group(id).region.range.end.clone();
    let request = match dice.roll(40) {
        0 | 1 => {
            let text = format!("{:03}", dice.roll(1000));
            let cause = pick(dice, &[Requested, BY_SIZE, BY_SIZE]);
            split(world.at(&text), &[&text, &format!("{text}+")], cause)
        }
        2 | 3 => merge(id, world.owner(&end).map_or(id, |right| right.id)),
        4 => {
            let [from, to] = [(); 2].map(|()| StoreId(1 + dice.roll(STORES)));
            PdRequest::AddOperator { region: id, request: OperatorRequest::MovePeer { from, to } }
        }
        5 if dice.roll(10) == 0 => {
            world.fail_over();
            return world.report_all();
        }
        // The Store drops a command that was planned for an old epoch.
        6..=8 => return drop(send(pick(dice, sent), &mut world.pd)),
        9..=11 => return drop(world.peek(id)),
        12..=15 => return world.pd.tick(true),
        16..=22 => return world.follow_target(id),
        _ => {
            sent.push(world.group(id).to_report());
            return drop(world.report(id));
        }
    };
    let _ = world.pd.ask(request);
}

#[test]
fn routes_and_history_stay_whole_under_random_range_changes() {
    let (mut splits, mut merges) = (0, 0);
    for seed in 0..25 {
        let mut dice = Dice(seed * 2 + 1);
        let mut world = World::with(merging_after(TICK * 10), 1);
        let first = world.at("");
        let mut sent = vec![world.group(first).to_report()];
        for _ in 0..1500 {
            disturb(&mut world, &mut dice, &mut sent);
            world.assert_no_gap();
        }
        world.report_all();
        world.run(150);
        world.assert_routes_are_true();
        assert!(world.groups.values().all(|it| it.region.merge == Merge::None), "seed {seed}");
        assert!(views(&mut world.pd).iter().all(|view| view.state != OperatorState::Running));
        let history = world.history();
        let is_split = |kind: &RangeEventKind| matches!(kind, RangeEventKind::Split { .. });
        let recorded = history.iter().filter(|event| is_split(&event.kind)).count();
        assert_eq!(history.len() as u64, world.completed, "seed {seed}");
        splits += recorded;
        merges += history.len() - recorded;
    }
    assert!(splits > 200 && merges > 100, "{splits} {merges}");
}
