//! Takes load off a saturated Store: whole groups if that is enough, and otherwise a part of one.
use super::agenda::Relief;
use super::round::Round;
use crate::core::groups::{Group, SATURATED_PERCENT};
use crate::core::plan::healthy;
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::pd::RegionReport;
use troupe_types::{RegionId, StoreId};

/// The other Store must be less busy by this many percent of CPU time.
const MIN_GAP: f64 = 20.0;
/// Half of the gap would even the Stores out. This much of it may move, so the target ends up less busy
/// than the source was, and never hands the load back.
const MOST_OF_GAP: f64 = 0.7;
/// A division stops at this share of the gap, unless that cuts through far more transactions.
const ENOUGH_OF_GAP: f64 = 0.6;
/// The most for a single Region, since nothing smaller can move.
const ONE_REGION_OF_GAP: f64 = 0.8;
/// If whole groups take this many percent off a Store, none is divided until the result shows.
const ENOUGH_PERCENT: f64 = 10.0;
/// The number of Stores that one round relieves, and of groups that it considers on each.
const STORES_PER_ROUND: usize = 8;
const GROUPS_PER_STORE: usize = 32;

/// The Regions of a group that one Store leads.
struct Part<'a> {
    group: &'a Group,
    regions: Vec<RegionId>,
    load: f64,
}

pub(super) fn plan(round: &mut Round<'_, '_>) {
    let view = round.draft.view;
    let stores = round.draft.stores().map(|store| store.id);
    let saturated = BTreeSet::from_iter(stores.filter(|it| round.strain(*it).is_saturated));
    if saturated.is_empty() {
        return;
    }
    let mut by_store = BTreeMap::<StoreId, Vec<Part<'_>>>::new();
    for group in view.groups.all() {
        let parts = round.parts(group).into_iter().flatten();
        for (store, regions) in parts.filter(|(store, _)| saturated.contains(store)) {
            let load = round.load(regions.iter().copied());
            by_store.entry(store).or_default().push(Part { group, regions, load });
        }
    }
    by_store.retain(|store, _| round.agenda.has_settled(*store, view.now));
    // Stores take turns, because the first ones may have nothing that can move.
    let mut stores = Vec::from_iter(by_store);
    round.agenda.turn = (round.agenda.turn + STORES_PER_ROUND) % stores.len().max(1);
    stores.rotate_left(round.agenda.turn);
    for (from, mut parts) in stores.into_iter().take(STORES_PER_ROUND) {
        parts.sort_by(|a, b| b.load.total_cmp(&a.load));
        parts.truncate(GROUPS_PER_STORE);
        relieve(round, from, &parts);
    }
}

fn relieve(round: &mut Round<'_, '_>, from: StoreId, parts: &[Part<'_>]) {
    let (strain, now) = (round.strain(from), round.draft.view.now);
    let (mut shed, mut has_moved) = (0.0, false);
    for may_divide in [false, true] {
        for part in parts {
            if round.agenda.is_moving(part.regions[0]) || (may_divide && shed >= ENOUGH_PERCENT) {
                continue;
            }
            let movers = round.transferable(&part.regions);
            let Some((to, gap, movers)) =
                targets(round, from, shed, &movers).into_iter().find_map(|(to, gap)| {
                    let able = movers.iter().filter(|it| round.draft.can_take(it, to));
                    let able = Vec::from_iter(able.cloned());
                    let fits = able.len() == part.regions.len()
                        && round.cost(part.load, from, to) <= gap * MOST_OF_GAP;
                    let chosen = match may_divide {
                        true => divide(round, part, able, (to, gap)),
                        false => fits.then_some(able)?,
                    };
                    (!chosen.is_empty()).then_some((to, gap, chosen))
                })
            else {
                continue;
            };
            let percent = round.cost(round.load(movers.iter().map(|it| it.region.id)), from, to);
            let (busy, size) = (strain.percent(), part.group.partners.len());
            let action = if movers.len() == size { "moves as one" } else { "is divided" };
            let purpose = format!(
                "its group of {size} Regions {action}, because Store {from} is {busy:.0}% busy, and Store {to} {:.0}%",
                busy - shed - gap
            );
            round.agenda.add(&movers, (to, percent), now, |_| purpose.clone());
            (shed, has_moved) = (shed + percent, true);
        }
    }
    if has_moved {
        let is_own = strain.own_percent >= SATURATED_PERCENT;
        let ceiling = if is_own { round.requests(from) } else { f64::INFINITY };
        round.agenda.reliefs.insert(from, Relief { at: now, ceiling });
    } else {
        round.explain(|| {
            format!("Store {from} is saturated, but no other could take a part of its load")
        });
    }
}

/// Returns the followers' Stores that have time to spare, each with its gap to `from`, the widest first.
fn targets(
    round: &Round<'_, '_>,
    from: StoreId,
    shed: f64,
    movers: &[RegionReport],
) -> Vec<(StoreId, f64)> {
    let stores = BTreeSet::from_iter(movers.iter().flat_map(healthy).map(|peer| peer.store));
    let stores = stores.into_iter().filter(|to| *to != from && !round.share_full_cores(from, *to));
    let gaps = stores.map(|to| (to, round.strain(from).percent() - shed - round.percent(to)));
    let mut gaps = Vec::from_iter(gaps.filter(|(_, gap)| *gap >= MIN_GAP));
    gaps.sort_by(|a, b| b.1.total_cmp(&a.1));
    gaps
}

/// Picks the Regions among `able` that fill about half of the `gap` and part the fewest transactions.
fn divide(
    round: &Round<'_, '_>,
    part: &Part<'_>,
    mut able: Vec<RegionReport>,
    (to, gap): (StoreId, f64),
) -> Vec<RegionReport> {
    let (routes, group) = (round.draft.view.routes, part.group);
    let cost = |it: &RegionReport| round.cost(round.load([it.region.id]), it.leader.store, to);
    // For each Region, the transactions per second that its move would part, less those that it would join.
    let parted = |it: &RegionReport| {
        let sign = |other: RegionId| match routes.get(other).and_then(|route| route.leader) {
            Some(leader) if leader.store == it.leader.store => 1.0,
            Some(leader) if leader.store == to => -1.0,
            Some(_) | None => 0.0,
        };
        let partners = group.partners[&it.region.id].iter();
        let sum: f64 = partners.map(|(other, rate)| sign(*other) * rate).sum();
        (it.region.id, (sum, group.rate_of(it.region.id), cost(it)))
    };
    let mut rest: BTreeMap<RegionId, (f64, f64, f64)> = able.iter().map(parted).collect();
    // Each step has the Region that moves, and the totals of the cost and of the parted transactions.
    let (mut steps, mut moved, mut cut) = (Vec::new(), 0.0, 0.0);
    loop {
        let room = gap * if steps.is_empty() { ONE_REGION_OF_GAP } else { MOST_OF_GAP } - moved;
        let fitting = rest.iter().filter(|(_, (.., cost))| *cost <= room);
        let loosest = fitting.min_by(|(_, a), (_, b)| (a.0 / a.1).total_cmp(&(b.0 / b.1)));
        let Some((&region, &(parted, _, cost))) = loosest else { break };
        rest.remove(&region);
        for (other, rate) in &group.partners[&region] {
            rest.entry(*other).and_modify(|(parted, ..)| *parted -= 2.0 * rate);
        }
        (moved, cut) = (moved + cost, cut + parted);
        steps.push((region, moved, cut));
    }
    // Where the group has a seam, that is the best place to stop.
    let worthwhile = steps.iter().enumerate().filter(|(_, it)| it.1 > 0.0 && it.1 * 2.0 > moved);
    let harm = |&(_, moved, cut): &(RegionId, f64, f64)| {
        (if moved > gap * ENOUGH_OF_GAP { cut + cut.abs() } else { cut }) / moved
    };
    let best = worthwhile.min_by(|(_, a), (_, b)| harm(a).total_cmp(&harm(b)));
    let chosen =
        BTreeSet::from_iter(steps[..best.map_or(0, |(at, _)| at + 1)].iter().map(|it| it.0));
    able.retain(|it| chosen.contains(&it.region.id));
    able
}
