//! Finds the groups of Regions that share transactions, from the Stores' samples.
//!
//! A *link* counts the transactions of two Regions. A *group* is a set of Regions that strong links
//! connect, and that have most of their shared transactions among themselves. Every threshold is
//! lower for a Region that is already in a group, so that noise does not make it come and go.
//!
//! Nothing here is stored. A new leader of PD has samples again before its Stores have warmed up.
mod pressures;

pub use pressures::{Pressures, SATURATED_PERCENT, Strain};

use super::Turn;
use super::routes::Routes;
use super::serving::{Serving, refuse};
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::pd::PdError;
use troupe_types::pd::schedule::Scheduler;
use troupe_types::pd::schedule::sharing::{MAX_SAMPLES, SharingReport};
use troupe_types::{Code, Moment, PeerRole, RegionId, SYSTEM_REGION, StoreId};

/// The groups are found anew at this interval, and the links' counts then shrink to `KEPT` of their value.
const INTERVAL: Duration = Duration::from_secs(1);
const KEPT: f64 = 15.0 / 16.0;
/// A link without a sample for this long is forgotten.
const SILENCE: Duration = Duration::from_secs(30);
/// No link is added beyond this number. Each interval makes room by keeping the stronger half.
const MAX_LINKS: usize = 8192;
/// A link is weak if each of its Regions has one that is this many times as strong.
const WEAK: f64 = 8.0;
/// A group is not gathered until most of its Regions have had samples in one for this long.
const RIPE_AFTER: Duration = Duration::from_secs(10);
/// The parts of a split count as grouped for this long, until samples can tell.
const PRESUMED_FOR: Duration = Duration::from_secs(20);
/// So does every Region that is sampled this soon after a change of PD's leader.
const NEW_LEADER_FOR: Duration = Duration::from_secs(10);

/// What it takes to be in a group.
struct Bar {
    /// A Region's recent samples.
    samples: f64,
    /// Its shared transactions per second, as a share of `schedule.hot-requests`.
    of_hot: f64,
    /// The same as a share of its own requests.
    of_requests: f64,
    /// The share of a group's shared transactions that stay inside it.
    inside: f64,
    /// A larger group needs several Stores anyway.
    regions: usize,
    /// A group's data as a share of a Store's memory. Spread leaders pool their Stores' caches and disks.
    of_memory: f64,
}

const TO_JOIN: Bar = Bar {
    samples: 8.0,
    of_hot: 1.0 / 40.0,
    of_requests: 1.0 / 32.0,
    inside: 0.6,
    regions: 256,
    of_memory: 1.0,
};
const TO_STAY: Bar = Bar {
    samples: 2.0,
    of_hot: 1.0 / 160.0,
    of_requests: 1.0 / 128.0,
    inside: 0.4,
    regions: 384,
    of_memory: 1.5,
};

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    transactions: f64,
    samples: f64,
    seen: Moment,
}

/// A Region's links, summed.
#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    transactions: f64,
    samples: f64,
    strongest: f64,
    seen: Moment,
}

/// Each Region's partners, with their transactions per second.
type Partners = BTreeMap<RegionId, Vec<(RegionId, f64)>>;

/// Regions that share transactions.
#[derive(Debug)]
pub struct Group {
    /// Has at least two Regions.
    pub partners: Partners,
    /// Whether it has lasted long enough to be worth moving leaders.
    pub is_ripe: bool,
}

impl Group {
    /// Returns its Regions.
    pub fn regions(&self) -> impl Iterator<Item = RegionId> {
        self.partners.keys().copied()
    }

    /// Returns the transactions per second that `region` shares with the others.
    #[must_use]
    pub fn rate_of(&self, region: RegionId) -> f64 {
        self.partners.get(&region).into_iter().flatten().map(|(_, rate)| rate).sum()
    }
}

/// The links and groups that this PD leader knows.
#[derive(Debug, Default)]
pub struct Groups {
    /// By their Regions, the lower id first.
    links: BTreeMap<(RegionId, RegionId), Link>,
    /// The seconds that the links' counts cover. It shrinks like them, so rates are right from the start.
    seconds: f64,
    /// `None` until the first sample.
    found_at: Option<Moment>,
    all: Vec<Group>,
    /// Since when each Region has been in a group.
    members: BTreeMap<RegionId, Moment>,
    /// Since when each has been presumed to be in one.
    presumed: BTreeMap<RegionId, Moment>,
}

impl Groups {
    /// Returns the groups, by their lowest Region.
    #[must_use]
    pub fn all(&self) -> &[Group] {
        &self.all
    }

    /// Returns whether the other balancers must leave the Region's leader where it is.
    #[must_use]
    pub fn contains(&self, region: RegionId) -> bool {
        self.members.contains_key(&region) || self.presumed.contains_key(&region)
    }

    /// Keeps the `children` of a split with their `parent`.
    pub fn inherit(
        &mut self,
        parent: RegionId,
        children: impl Iterator<Item = RegionId>,
        now: Moment,
    ) {
        if self.contains(parent) {
            self.presume(children, now);
        }
    }

    fn presume(&mut self, regions: impl IntoIterator<Item = RegionId>, now: Moment) {
        let room = MAX_LINKS.saturating_sub(self.presumed.len());
        self.presumed.extend(regions.into_iter().take(room).map(|region| (region, now)));
    }

    fn add(&mut self, (a, b): (RegionId, RegionId), transactions: f64, now: Moment) {
        let pair = (a.min(b), a.max(b));
        if self.links.len() < MAX_LINKS || self.links.contains_key(&pair) {
            self.found_at.get_or_insert(now);
            let link = self.links.entry(pair).or_default();
            link.transactions += transactions;
            link.samples += 1.0;
            link.seen = now;
        }
    }

    /// Forgets what is old, and returns each Region's sum.
    fn age(&mut self, routes: &Routes, elapsed: Duration, now: Moment) -> BTreeMap<RegionId, Sum> {
        self.seconds = (self.seconds + elapsed.as_secs_f64()) * KEPT;
        self.presumed.retain(|_, at| now.since(*at) < PRESUMED_FOR);
        let mut sums = BTreeMap::<RegionId, Sum>::new();
        self.links.retain(|(a, b), link| {
            link.transactions *= KEPT;
            link.samples *= KEPT;
            for region in [a, b] {
                let sum = sums.entry(*region).or_default();
                sum.transactions += link.transactions;
                sum.samples += link.samples;
                sum.seen = sum.seen.max(link.seen);
                sum.strongest = sum.strongest.max(link.transactions);
            }
            now.since(link.seen) < SILENCE
        });
        if self.links.len() > MAX_LINKS * 3 / 4 {
            let mut links = Vec::from_iter(std::mem::take(&mut self.links));
            links.sort_by(|a, b| b.1.transactions.total_cmp(&a.1.transactions));
            self.links = links.into_iter().take(MAX_LINKS / 2).collect();
        }
        sums.retain(|region, _| routes.get(*region).is_some());
        sums
    }

    fn regroup(&mut self, routes: &Routes, pressures: &Pressures, hot: u64, now: Moment) {
        let Some(elapsed) = self.found_at.map(|at| now.since(at)).filter(|it| *it >= INTERVAL)
        else {
            return;
        };
        let mut sums = self.age(routes, elapsed, now);
        sums.retain(|region, sum| {
            let bar = if self.members.contains_key(region) { TO_STAY } else { TO_JOIN };
            let least = (hot as f64 * bar.of_hot).max(routes.load(*region) * bar.of_requests);
            sum.samples >= bar.samples && sum.transactions / self.seconds >= least
        });
        let mut partners = Partners::new();
        for (&(a, b), link) in &self.links {
            if let (Some(of_a), Some(of_b)) = (sums.get(&a), sums.get(&b))
                && link.transactions * WEAK >= of_a.strongest.min(of_b.strongest)
            {
                partners.entry(a).or_default().push((b, link.transactions / self.seconds));
                partners.entry(b).or_default().push((a, link.transactions / self.seconds));
            }
        }
        let (mut all, mut members) = (Vec::new(), BTreeMap::new());
        while let Some(partners) = take_connected(&mut partners) {
            let since = || partners.keys().filter_map(|it| Some((it, *self.members.get(it)?)));
            let is_most = |count: usize| count * 2 >= partners.len();
            let bar = if is_most(since().count()) { TO_STAY } else { TO_JOIN };
            let is_ripe =
                is_most(since().filter(|(it, at)| sums[it].seen.since(*at) >= RIPE_AFTER).count());
            let group = Group { partners, is_ripe };
            let shared: f64 = group.regions().map(|region| sums[&region].transactions).sum();
            let inside: f64 = group.regions().map(|region| group.rate_of(region)).sum();
            if inside >= shared / self.seconds * bar.inside
                && suits_a_store(&group, &bar, routes, pressures)
            {
                let since = |region| self.members.get(&region).copied().unwrap_or(now);
                members.extend(group.regions().map(|region| (region, since(region))));
                all.push(group);
            }
        }
        (self.all, self.members, self.found_at) = (all, members, Some(now));
        if self.links.is_empty() {
            *self = Self::default();
        }
    }
}

/// Removes and returns the first Region and all that are connected to it.
fn take_connected(rest: &mut Partners) -> Option<Partners> {
    let (mut found, mut next) = (Partners::new(), vec![*rest.first_key_value()?.0]);
    while let Some(region) = next.pop() {
        if let Some(partners) = rest.remove(&region) {
            next.extend(partners.iter().map(|(partner, _)| *partner));
            found.insert(region, partners);
        }
    }
    Some(found)
}

/// Returns whether some Store has voters of most of the group, and the memory for their data.
fn suits_a_store(group: &Group, bar: &Bar, routes: &Routes, pressures: &Pressures) -> bool {
    if group.partners.len() > bar.regions {
        return false;
    }
    let mut stores = BTreeMap::<StoreId, (usize, f64)>::new();
    for region in group.regions().filter_map(|id| routes.get(id)).map(|route| &route.region) {
        for peer in region.peers.iter().filter(|peer| peer.role != PeerRole::Learner) {
            let (count, bytes) = stores.entry(peer.store).or_default();
            *count += 1;
            *bytes += routes.figures(region.id).bytes as f64;
        }
    }
    stores.into_iter().any(|(store, (count, bytes))| {
        count * 2 > group.partners.len()
            && pressures.memory(store).is_none_or(|it| bytes <= it as f64 * bar.of_memory)
    })
}

impl Serving {
    pub(super) fn on_sharing(
        &mut self,
        report: SharingReport,
        turn: &Turn<'_>,
    ) -> Result<(), PdError> {
        let now = turn.now;
        let SharingReport { store, prewrites, samples, pressure } = report;
        self.state.live_store(store)?;
        if samples.len() > MAX_SAMPLES {
            return refuse(
                Code::BadParameter,
                format!("at most {MAX_SAMPLES} samples are allowed"),
            );
        }
        pressure.into_iter().for_each(|pressure| self.pressures.note(store, pressure, now));
        if samples.is_empty() || !self.is_on(Scheduler::GroupLeaders, turn.unix) {
            return Ok(());
        }
        let each = prewrites as f64 / samples.len() as f64;
        for (region, primary) in samples {
            let other = self.routes.by_key(&primary).map(|route| route.region.id);
            let is_data = |id| id != SYSTEM_REGION && self.routes.get(id).is_some();
            if let Some(other) = other.filter(|it| *it != region && is_data(*it) && is_data(region))
            {
                self.groups.add((region, other), each, now);
                if now.since(self.began) < NEW_LEADER_FOR {
                    self.groups.presume([region, other], now);
                }
            }
        }
        Ok(())
    }

    /// While `group-leaders` does not run, there are no groups, and the other balancers move all leaders.
    pub(super) fn regroup(&mut self, turn: &Turn<'_>) {
        if self.groups.found_at.is_some() && !self.is_on(Scheduler::GroupLeaders, turn.unix) {
            self.groups = Groups::default();
        }
        let hot = self.options.schedule.hot_requests;
        self.groups.regroup(&self.routes, &self.pressures, hot, turn.now);
    }
}
