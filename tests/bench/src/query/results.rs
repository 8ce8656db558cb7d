//! The measurements of all rounds, and their Markdown tables. Pure.
use super::Contender;
use crate::groups::{Spread, number};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The factors by which a query should beat a scan.
const TIME_GOAL: f64 = 20.0;
const BYTES_GOAL: f64 = 100.0;

/// The cost of one answer.
#[derive(Serialize)]
pub struct Cost {
    pub seconds: f64,
    pub server_cpu_seconds: f64,
    pub client_cpu_seconds: f64,
    pub bytes: f64,
}

impl Cost {
    fn cpu_seconds(&self) -> f64 {
        self.server_cpu_seconds + self.client_cpu_seconds
    }
}

/// The parts of a query's `explain` that are reported.
#[derive(Serialize, Deserialize)]
pub struct Explanation {
    tasks: f64,
    regions: f64,
    bytes_scanned: f64,
    bytes_received: f64,
    executors: Vec<Executor>,
}

#[derive(Serialize, Deserialize)]
struct Executor {
    name: String,
    rows: f64,
    time_us: f64,
}

/// The results of a run. Each list has one entry per round.
#[derive(Default, Serialize)]
pub struct Results {
    pub documents: u32,
    pub versions: BTreeMap<Contender, String>,
    pub costs: BTreeMap<Contender, Vec<Cost>>,
    pub explanations: Vec<Explanation>,
}

impl Results {
    /// Formats the medians and ranges. Needs at least one round.
    pub fn markdown(&self) -> String {
        [self.summary(), self.contenders(), self.goals(), self.executors()].join("\n\n")
    }

    fn summary(&self) -> String {
        let median = |of: fn(&Explanation) -> f64| spread(&self.explanations, of).median;
        format!(
            "{} documents; medians and ranges of {} rounds. Without caches, {} tasks in {} \
             Regions scanned {} bytes and sent {} to the query's node.",
            number(self.documents.into()),
            self.explanations.len(),
            median(|it| it.tasks),
            median(|it| it.regions),
            number(median(|it| it.bytes_scanned)),
            number(median(|it| it.bytes_received)),
        )
    }

    fn contenders(&self) -> String {
        let rows = self.costs.iter().map(|(&contender, costs)| {
            let version = self.versions.get(&contender).map(|it| format!(" {it}"));
            let median = |of: fn(&Cost) -> f64| number(spread(costs, of).median);
            let cpu = spread(costs, Cost::cpu_seconds);
            let rate = number(f64::from(self.documents) / cpu.median);
            [
                format!("{}{}", contender.title(), version.unwrap_or_default()),
                spread(costs, |it| it.seconds).text(),
                cpu.text(),
                [median(|it| it.server_cpu_seconds), median(|it| it.client_cpu_seconds)]
                    .join(" + "),
                // A cached query reads no rows.
                if contender == Contender::CachedQuery { String::new() } else { rate },
                if contender.uses_cluster() { median(|it| it.bytes) } else { String::new() },
            ]
        });
        let rate = "rows per second and core";
        table(["", "seconds", "CPU seconds", "servers + client", rate, "bytes received"], rows)
    }

    fn goals(&self) -> String {
        let verdict = |ratio: f64, goal: f64| {
            let outcome = if ratio >= goal { "met" } else { "missed" };
            format!("{}× (goal of {goal}× {outcome})", number(ratio))
        };
        let pairs = [Contender::Query, Contender::WarmQuery]
            .into_iter()
            .flat_map(|query| [(query, Contender::RustScan), (query, Contender::PythonScan)]);
        let rows = pairs.map(|(query, scan)| {
            let ratio = |of: fn(&Cost) -> f64| {
                let median = |contender| spread(&self.costs[&contender], of).median;
                median(scan) / median(query)
            };
            [
                query.title().to_owned(),
                scan.title().to_owned(),
                verdict(ratio(|it| it.seconds), TIME_GOAL),
                format!("{}×", number(ratio(Cost::cpu_seconds))),
                verdict(ratio(|it| it.bytes), BYTES_GOAL),
            ]
        });
        table(["query", "compared with", "time", "CPU time", "bytes"], rows)
    }

    fn executors(&self) -> String {
        let rows = self.explanations[0].executors.iter().map(|Executor { name, .. }| {
            let all = self.explanations.iter().flat_map(|it| &it.executors);
            let rounds: Vec<_> = all.filter(|it| it.name == *name).collect();
            let (rows, ms) =
                (spread(&rounds, |it| it.rows), spread(&rounds, |it| it.time_us / 1e3));
            [name.clone(), format!("{:.0}", rows.median), ms.text()]
        });
        table(["executor", "output rows", "ms, summed over all tasks"], rows)
    }
}

fn spread<T>(rounds: &[T], of: impl Fn(&T) -> f64) -> Spread {
    Spread::new(rounds.iter().map(of).collect()).expect("invariant: there is at least one round")
}

fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut lines = vec![format!("| {} |", head.join(" | ")), "|---".repeat(N) + "|"];
    lines.extend(rows.into_iter().map(|row| format!("| {} |", row.join(" | "))));
    lines.join("\n")
}
