//! Brings a group's leaders to one Store, and balances the groups that are together.
use super::super::hot::LEADER_LOAD;
use super::super::leaders;
use super::round::{Parts, Round};
use crate::core::groups::Group;
use crate::core::schedule::Cooldown;
use crate::core::tally::Tally;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use troupe_types::pd::RegionReport;
use troupe_types::{PeerRole, RegionId, StoreId};

/// Leaders move only to a Store that will then be at most this busy.
const ROOM_PERCENT: f64 = 70.0;
/// Leaders that join others add this share of their old Store's CPU time. The new one already does the
/// work of a follower, and the rounds and messages between the two fall away.
const JOINED_COST: f64 = 0.5;
/// After a Store was saturated, leaders come together only below this share of the load that did it.
const OF_CEILING: f64 = 2.0 / 3.0;

pub(super) fn plan(round: &mut Round<'_, '_>, group: &Group) {
    let Some(parts) = round.parts(group) else {
        return round.explain(|| "some leaders are moving".to_owned());
    };
    match (parts.len(), group.is_ripe) {
        (0 | 1, false) => {}
        (_, false) => round.explain(|| "waiting to see whether the load lasts".to_owned()),
        (1, true) => balance(round, &parts),
        (_, true) => gather(round, group, &parts),
    }
}

/// Returns the Stores that rules and evictions allow to lead more of the group than any does now, each
/// with those Regions, best first. Passing troubles do not count, or the group would flee from them.
fn homes(round: &Round<'_, '_>, parts: &Parts) -> Vec<(StoreId, Vec<RegionId>)> {
    let (draft, view) = (round.draft, round.draft.view);
    let (mut homes, mut present) = (Parts::new(), BTreeMap::<StoreId, usize>::new());
    for (&leader, regions) in parts {
        let regions = regions.iter().filter_map(|id| view.routes.get(*id)).map(|it| &it.region);
        for region in regions.filter(|it| !draft.is_reserved(it) && !round.agenda.has_failed(it.id))
        {
            *present.entry(leader).or_default() += 1;
            let is_allowed = |store| {
                view.eviction(store).is_none()
                    && !view.is_silent(store)
                    && (view.is_first_choice(region, store)
                        || !view.is_first_choice(region, leader))
            };
            let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
            for peer in voters.filter(|peer| is_allowed(peer.store)) {
                homes.entry(peer.store).or_default().push(region.id);
            }
        }
    }
    let most = present.values().copied().max().unwrap_or(0);
    let mut homes = Vec::from_iter(homes.into_iter().filter(|(_, it)| it.len() > most));
    homes.sort_by_key(|(store, regions)| {
        let tally = draft.store(*store).map(|it| it.tally).unwrap_or_default();
        (Reverse((regions.len(), present.get(store).copied())), tally.leader_load, tally.leaders)
    });
    homes
}

fn gather(round: &mut Round<'_, '_>, group: &Group, parts: &Parts) {
    let first = group.regions().next().unwrap_or_default();
    let mut obstacle = None;
    for (to, regions) in homes(round, parts) {
        let mut movers = round.transferable(&regions);
        movers.retain(|it| it.leader.store != to && round.draft.can_take(it, to));
        // Otherwise the next round could prefer another Store.
        let count = |store| parts.get(&store).map_or(0, Vec::len);
        if parts.keys().any(|store| count(*store) >= count(to) + movers.len()) {
            obstacle.get_or_insert_with(|| format!("Store {to} cannot take them yet"));
            break;
        }
        match room_for(round, parts, &movers, to) {
            Ok(percent) => {
                return round.agenda.add(&movers, (to, percent), round.draft.view.now, |region| {
                    let (rate, size) = (group.rate_of(region), group.partners.len());
                    format!(
                        "it shares {rate:.0} transactions a second in a group of {size} Regions, which gathers on Store {to}"
                    )
                });
            }
            Err(why) => _ = obstacle.get_or_insert(why),
        }
    }
    round.explain(|| {
        let why = obstacle.as_deref().unwrap_or("replicas, rules or moves by hand keep them apart");
        format!("the group of Region {first} has leaders on {} Stores: {why}", parts.len())
    });
}

/// Returns the percent of CPU time that `movers` would add to `to`, or why they must stay.
fn room_for(
    round: &Round<'_, '_>,
    parts: &Parts,
    movers: &[RegionReport],
    to: StoreId,
) -> Result<f64, String> {
    let view = round.draft.view;
    let load = round.requests(to) + round.load(movers.iter().map(|it| it.region.id));
    for store in parts.keys().chain([&to]) {
        let Some(relief) = round.agenda.reliefs.get(store) else { continue };
        if view.now.since(relief.at) < view.options.schedule.cooldown
            || !round.agenda.has_settled(*store, view.now)
        {
            return Err(format!("Store {store} was saturated a short while ago"));
        }
        if load > relief.ceiling * OF_CEILING {
            return Err(format!("{:.0} requests a second saturated Store {store}", relief.ceiling));
        }
    }
    let loads = parts.iter().map(|(store, regions)| (*store, round.load(regions.iter().copied())));
    let heaviest = loads.max_by(|a, b| a.1.total_cmp(&b.1)).map(|(store, _)| store);
    let cost = |it: &RegionReport| {
        let cost = round.cost(round.load([it.region.id]), it.leader.store, to);
        if Some(it.leader.store) == heaviest { cost } else { cost * JOINED_COST }
    };
    let added: f64 = movers.iter().map(cost).sum();
    // On cores that are full anyway, only less work helps.
    let saves_work =
        parts.len() > 1 && movers.iter().all(|it| round.share_full_cores(it.leader.store, to));
    match round.percent(to) + added {
        percent if percent <= ROOM_PERCENT || saves_work => Ok(added),
        percent => Err(format!("Store {to} would be {percent:.0}% busy")),
    }
}

/// Moves a whole group as `hot-writes` or `balance-leaders` would move one Region, so they agree.
fn balance(round: &mut Round<'_, '_>, parts: &Parts) {
    let (draft, view) = (round.draft, round.draft.view);
    let Some((from, regions)) = parts.first_key_value() else { return };
    let (Some(from), Some(route)) = (draft.store(*from), view.routes.get(regions[0])) else {
        return;
    };
    let unit =
        regions.iter().fold(Tally::default(), |sum, id| sum + view.routes.figures(*id).leader());
    let is_hot = unit.leader_load > 0;
    let measure = if is_hot { LEADER_LOAD } else { leaders::measure(draft) };
    let is_undoing =
        |to| regions.iter().any(|id| view.controller.cooldowns.has(*id, Cooldown::LeaderOn(to)));
    let stores = route.region.peers.iter().filter_map(|peer| draft.store(peer.store));
    let mut stores = Vec::from_iter(stores.filter(|to| {
        measure.improves(from, to, unit)
            && !is_undoing(to.id)
            && [from.id, to.id].iter().all(|store| !round.agenda.involves(*store))
    }));
    if stores.is_empty() || (is_hot && !regions.iter().all(|id| view.routes.is_load_known(*id))) {
        return;
    }
    stores.sort_by_key(|to| measure.of(to));
    let movers = round.transferable(regions);
    for to in stores {
        if movers.iter().filter(|it| draft.can_take(it, to.id)).count() == regions.len()
            && let Ok(percent) = room_for(round, parts, &movers, to.id)
        {
            let (size, what) = (regions.len(), if is_hot { "load" } else { "leaders" });
            let purpose = format!(
                "its group of {size} Regions moves as one, because Store {} has more {what} than Store {}",
                from.id, to.id
            );
            return round.agenda.add(&movers, (to.id, percent), view.now, |_| purpose.clone());
        }
    }
}
