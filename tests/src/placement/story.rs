//! 200 simulated minutes of a large cluster: it grows, loses a rack, gets hot spots and a slow zone,
//! and changes PD's leader.
use super::chart::{Panel, svg};
use super::cluster::{Cluster, ModelStore};
use super::measure::spread;
use std::time::Duration;
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{KeyRange, RegionId, StoreId};

const ZONES: u64 = 5;
const STORES_PER_RACK: u64 = 10;
/// At full size, the slow zone takes about 50 minutes to get its 200,000 leaders back.
const MINUTES: u64 = 200;
const LOOKUPS: u64 = 1000;

/// What happens at the start of a minute.
#[derive(Clone, Copy, Debug)]
enum Event {
    Grow,
    LoseRack,
    HotSpots,
    SlowZone,
    Recovery,
    Failover,
}

const EVENTS: [(u64, Event, &str); 6] = [
    (5, Event::Grow, "a tenth of the Stores join"),
    (70, Event::LoseRack, "a rack dies"),
    (110, Event::HotSpots, "hot spots"),
    (125, Event::SlowZone, "a zone is slow"),
    (135, Event::Recovery, "it recovers"),
    (165, Event::Failover, "PD fails over"),
];

/// The state at the end of a minute.
struct Sample {
    data_spread: u64,
    leader_spread: u64,
    lost_replicas: u64,
    busiest_store: u64,
    copies: u64,
    transfers: u64,
    cpu: Duration,
}

/// The results of the run.
pub struct Outcome {
    /// One line for each figure.
    pub figures: String,
    pub svg: String,
    /// Whether the cluster ends without lost replicas, and balanced within 10%.
    pub has_recovered: bool,
}

struct Story {
    cluster: Cluster,
    stores: u64,
    hot: Vec<RegionId>,
    figures: Vec<String>,
}

fn store(number: u64) -> ModelStore {
    let (zone, rack) = (number % ZONES, number / ZONES / STORES_PER_RACK);
    ModelStore::new(&[("zone", &format!("z{zone}")), ("rack", &format!("r{rack}"))])
}

/// Picks Stores in three different zones, and a size between a quarter of the split size and all of it.
fn place(stores: u64, rng: &mut dyn Rng) -> (u64, Vec<u64>) {
    let mut zones: Vec<u64> = (0..ZONES).collect();
    let mut pick = || {
        let zone = zones.swap_remove(usize::try_from(rng.between(0, zones.len() as u64)).unwrap());
        rng.between(0, stores / ZONES) * ZONES + zone + 1
    };
    let picked = vec![pick(), pick(), pick()];
    (rng.between(64 << 20, 256 << 20), picked)
}

/// Looks up keys all over the raw space, and returns how many have a route.
fn count_routes(cluster: &mut Cluster) -> usize {
    let has_route = |number: &u64| {
        let key = Cluster::key(number * cluster.regions.len() as u64 / LOOKUPS);
        let range = KeyRange::new(key.clone(), Vec::new());
        let reply = cluster.pd.ask(PdRequest::Regions { range, limit: 1 });
        matches!(reply, Ok(PdReply::Routes(all)) if all.iter().any(|it| it.region.range.contains(&key)))
    };
    (0..LOOKUPS).filter(has_route).count()
}

fn resident_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|it| it.trim().trim_end_matches(" kB").parse::<u64>().ok()).unwrap_or(0) >> 10
}

/// Runs the story with `stores` Stores, a multiple of 100, and `regions` Regions. Prints its progress.
#[must_use]
pub fn run(stores: u64, regions: u64) -> Outcome {
    let first = stores - stores / 10;
    let mut rng = SeededRngs::new(1).rng("placement");
    let mut cluster = Cluster::new(Cluster::options(), (0..first).map(store));
    cluster.fill(regions, |_| place(first, &mut *rng));
    let before = resident_mib();
    cluster.run(1);
    let figures =
        vec![format!("PD's memory for the routes: {} MiB", resident_mib().saturating_sub(before))];
    let mut story = Story { cluster, stores, hot: Vec::new(), figures };
    let samples: Vec<Sample> = (0..MINUTES).map(|minute| story.minute(minute)).collect();
    story.sum_up(&samples);
    let last = samples.last().unwrap();
    let has_recovered = last.lost_replicas == 0 && last.data_spread.max(last.leader_spread) < 10;
    Outcome {
        has_recovered,
        figures: story.figures.join("\n"),
        svg: picture(&samples, stores, regions),
    }
}

impl Story {
    fn minute(&mut self, minute: u64) -> Sample {
        let (moves, cpu) = (&self.cluster.moves, self.cluster.pd.busy);
        let (copies, transfers) = (moves.copies, moves.transfers);
        for (_, event, _) in EVENTS.into_iter().filter(|(at, ..)| *at == minute) {
            self.begin(event);
        }
        let cluster = &mut self.cluster;
        cluster.run(60);
        let sample = Sample {
            data_spread: spread(&cluster.each(|store| store.bytes)),
            leader_spread: spread(&cluster.leaders()),
            lost_replicas: cluster.lost_replicas(),
            busiest_store: cluster.loads(&self.hot).into_iter().max().unwrap_or(0),
            copies: cluster.moves.copies - copies,
            transfers: cluster.moves.transfers - transfers,
            cpu: cluster.pd.busy - cpu,
        };
        let Sample {
            data_spread,
            leader_spread,
            lost_replicas,
            busiest_store,
            copies,
            transfers,
            cpu,
        } = &sample;
        eprintln!(
            "minute {minute}: data ±{data_spread}%, leaders ±{leader_spread}%, {lost_replicas} replicas lost, \
             {busiest_store} requests/s at most; {copies} copies, {transfers} transfers, {cpu:.2?} of CPU"
        );
        sample
    }

    fn begin(&mut self, event: Event) {
        let cluster = &mut self.cluster;
        let in_zone =
            |zone: u64| (0..self.stores / ZONES).map(move |row| StoreId(row * ZONES + zone + 1));
        match event {
            Event::Grow => (cluster.stores.len() as u64..self.stores)
                .for_each(|number| _ = cluster.join(store(number))),
            Event::LoseRack => in_zone(4)
                .take(usize::try_from(self.stores / 100).unwrap())
                .for_each(|id| cluster.kill(id)),
            Event::HotSpots => {
                // All of them are led from a few Stores.
                let leaders = in_zone(0)
                    .take(5)
                    .flat_map(|id| cluster.stores[&id].leaders.iter().rev().take(40));
                self.hot = leaders.copied().collect();
                for (number, id) in self.hot.iter().enumerate() {
                    let (reads, writes) = if number % 2 == 0 { (2000, 0) } else { (0, 2000) };
                    cluster.set_load(*id, reads, writes);
                }
            }
            Event::SlowZone | Event::Recovery => {
                let (score, rate) = if matches!(event, Event::SlowZone) {
                    (100, 5 << 20)
                } else {
                    (0, store(0).rate)
                };
                for id in in_zone(3) {
                    (cluster.store(id).slow_score, cluster.store(id).rate) = (score, rate);
                }
            }
            Event::Failover => self.fail_over(),
        }
    }

    /// The old leader dies. Its lease runs out, and only then does the new one start.
    fn fail_over(&mut self) {
        let (cluster, timestamp) = (&mut self.cluster, || PdRequest::Timestamps { count: 1 });
        cluster.pd.ask(timestamp()).unwrap();
        let lease = troupe_config::Config::default().raft.support;
        cluster.pd.now = cluster.pd.now.after(lease);
        let (busy, began) = (cluster.pd.busy, cluster.elapsed());
        cluster.pd.fail_over();
        cluster.pd.ask(timestamp()).unwrap();
        let found = count_routes(cluster);
        let cpu = cluster.pd.busy - busy;
        assert_eq!(found as u64, LOOKUPS, "lookups must work before the reports arrive");
        self.figures.push(format!(
            "after a lease of {lease:.1?} and {cpu:.1?} of CPU, a new leader has issued a timestamp, \
             and routes for {found} of {LOOKUPS} keys"
        ));
        let known = |cluster: &mut Cluster| match cluster.pd.ask(PdRequest::Cluster) {
            Ok(PdReply::Cluster(view)) => view.regions,
            _ => 0,
        };
        let mut longest = Duration::ZERO;
        while known(cluster) < cluster.regions.len() as u64 {
            let before = cluster.pd.busy;
            cluster.step();
            longest = longest.max(cluster.pd.busy - before);
        }
        let (time, cpu) = (cluster.elapsed() - began, cluster.pd.busy - busy);
        self.figures.push(format!(
            "it has all reports after {time:.0?} and {cpu:.1?} of CPU; at most {longest:.1?} of work arrives at once"
        ));
    }

    fn sum_up(&mut self, samples: &[Sample]) {
        let (moves, last) = (&self.cluster.moves, samples.last().unwrap());
        let mut cpu: Vec<Duration> = samples.iter().map(|it| it.cpu).collect();
        cpu.sort_unstable();
        let [least, median, most] =
            [0, cpu.len() / 2, cpu.len() - 1].map(|at| cpu[at].as_secs_f64() / 0.6);
        self.figures.extend([
            format!("PD's CPU in the quietest, median and busiest minute: {least:.1}%, {median:.1}% and {most:.1}% of a core"),
            format!("the longest message took {:.1?}", self.cluster.pd.longest),
            format!("{} replicas copied ({} GiB), {} leaders transferred", moves.copies, moves.copied_bytes >> 30, moves.transfers),
            format!("{} replicas returned to a Store that they had left", moves.returns),
            format!("at most {} snapshots to or from a Store at a time", moves.most_snapshots),
            format!("in the end, data is within {}% of the mean, and leaders within {}%", last.data_spread, last.leader_spread),
        ]);
    }
}

fn picture(samples: &[Sample], stores: u64, regions: u64) -> String {
    let line = |name, figure: fn(&Sample) -> u64| (name, samples.iter().map(figure).collect());
    let panels = [
        Panel {
            title: "Furthest Store from the mean, in %",
            lines: vec![line("data", |it| it.data_spread), line("leaders", |it| it.leader_spread)],
        },
        Panel { title: "Replicas on dead Stores", lines: vec![line("", |it| it.lost_replicas)] },
        Panel {
            title: "Requests per second on the busiest Store",
            lines: vec![line("", |it| it.busiest_store)],
        },
        Panel {
            title: "Changes per minute",
            lines: vec![
                line("replicas copied", |it| it.copies),
                line("leaders transferred", |it| it.transfers),
            ],
        },
        Panel {
            title: "PD's CPU, in % of a core",
            lines: vec![line("", |it| u64::try_from(it.cpu.as_millis() / 600).unwrap())],
        },
    ];
    let title = format!("{stores} modelled Stores with {regions} Regions, by minute");
    svg(&title, &panels, &EVENTS.map(|(minute, _, name)| (minute, name)))
}
