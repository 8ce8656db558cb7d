//! Random queries must give the answers of a model, while transactions change the documents, Regions
//! split and merge, and leaders move.
mod edges;
mod model;
mod random;

use crate::cluster::{Cluster, SECOND, in_cluster, millis, plan, sleep};
use futures::future::join_all;
use model::{Document, Failed};
use random::Random;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use troupe_actors::client::kv_service::{
    CallOptions, KvService, Query, ScanCost, ServiceError, Staleness,
};
use troupe_coprocessor::{Executor, IndexChoice, Plan, Profile, Row, Value};
use troupe_tests::sim::node::Plan as ClusterPlan;
use troupe_types::key::{txn_key, txn_range};
use troupe_types::request::Consistency;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{Code, NodeId, Timestamp};

const UNLIMITED: ScanCost = ScanCost { rows: u64::MAX, bytes: u64::MAX };
const KEYS: usize = 48;
/// Each letter is a field.
const INDEXES: [&str; 3] = ["n", "sn", "bs"];
const PLANS_PER_SEED: u64 = 500;

/// Every version of every key. `None` is a deletion.
type History = BTreeMap<String, BTreeMap<Timestamp, Option<Document>>>;

/// The result of a query, and the finished query.
type Outcome = (Result<Vec<Row>, Failed>, Query);

fn key(number: usize) -> String {
    format!("q{number:02}")
}

struct Run<'a> {
    cluster: &'a Cluster,
    history: RefCell<History>,
    /// The number of transactions that have begun, and that are in `history`.
    writes: RefCell<(u64, u64)>,
    /// How often each thing happened.
    seen: &'a RefCell<BTreeMap<&'static str, u64>>,
}

impl Run<'_> {
    fn random(&self, purpose: &str) -> Random {
        Random(self.cluster.service(NodeId(1)).env().rngs.rng(purpose))
    }

    fn count(&self, what: &'static str) {
        *self.seen.borrow_mut().entry(what).or_default() += 1;
    }

    /// Replaces or deletes documents in one transaction.
    async fn write(&self, keys: impl Iterator<Item = usize>, random: &mut Random) {
        let changes: BTreeMap<_, _> =
            keys.map(|it| (key(it), (!random.one_in(8)).then(|| random.document()))).collect();
        let then = changes.iter().map(|(key, document)| {
            let key = txn_key(0, key.as_bytes());
            match document {
                Some(document) => {
                    TxnOp::Put { key, value: document.text.clone().into(), ttl_ms: None }
                }
                None => TxnOp::Delete { key },
            }
        });
        self.writes.borrow_mut().0 += 1;
        let request = OneShot { then: then.collect(), ..OneShot::default() };
        let outcome =
            self.cluster.once(NodeId(1 + random.below(3) as u64), request, 30 * SECOND).await;
        let commit_ts = outcome.unwrap().commit_ts;
        for (key, document) in changes {
            self.history.borrow_mut().entry(key).or_default().insert(commit_ts, document);
        }
        self.writes.borrow_mut().1 += 1;
    }

    async fn keep_writing(&self) {
        let mut random = self.random("documents");
        loop {
            let keys: Vec<_> = (0..3).map(|_| random.below(KEYS)).collect();
            self.write(keys.into_iter(), &mut random).await;
            self.count("writes");
            sleep(millis(random.below(100) as u64)).await;
        }
    }

    async fn keep_reshaping(&self) {
        let mut random = self.random("reshaping");
        loop {
            let key = txn_key(0, key(8 * (1 + random.below(5))).as_bytes());
            if random.one_in(3) {
                self.cluster
                    .lead(self.cluster.shape(&key).id, NodeId(1 + random.below(3) as u64))
                    .await;
                self.count("leader transfers");
            } else if self.cluster.is_boundary(&key) {
                self.cluster.merge(&key).await;
                self.count("merges");
            } else {
                self.cluster.split(&key).await;
                self.count("splits");
            }
            let pause = if random.one_in(20) { 2000 } else { random.below(200) };
            sleep(millis(pause as u64)).await;
        }
    }

    /// Sends the query to a random node, with a random consistency.
    async fn execute_anywhere(
        &self,
        keys: &Range<String>,
        plan: &Plan,
        random: &mut Random,
    ) -> Outcome {
        let node = NodeId(1 + random.below(3) as u64);
        let service = self.cluster.service(node);
        if random.one_in(8) && plan.index == IndexChoice::Automatic {
            let read = async |at, options| execute(&service, keys, plan, Some(at), &options).await;
            let options = self.cluster.options(node, millis(200));
            match service.read_stale(Staleness::AtMost(5 * SECOND), &options, read).await {
                Ok((outcome, _)) => {
                    self.count("stale reads");
                    return outcome;
                }
                // A Region has no resolved timestamp right after it has changed.
                Err(error) => assert!(error.code.is_retryable(), "{error}"),
            }
        }
        let consistency =
            random.pick(&[Consistency::Leader, Consistency::Linearizable, Consistency::Follower]);
        let options = CallOptions { consistency, ..self.cluster.options(node, 30 * SECOND) };
        execute(&service, keys, plan, None, &options).await.unwrap()
    }

    async fn check_query(&self, random: &mut Random) {
        let query = random.query();
        let (mut plan, mut keys) = (query.plan(), "q".to_owned().."r".to_owned());
        match random.below(4) {
            // Without key order, an index would evaluate rows beyond the limit.
            0 if plan.limit.is_none() || !plan.order_by.is_empty() => {
                plan.index = IndexChoice::Named(random.pick(&INDEXES).to_owned())
            }
            0 | 1 => {}
            _ => keys = key(random.below(KEYS / 2))..key(KEYS / 2 + random.below(KEYS)),
        }
        // The second run may find the result of the first in a cache, or with another plan, its columns.
        for _ in 0..=u8::from(random.one_in(3)) {
            let outcome = self.execute_anywhere(&keys, &plan, random).await;
            self.compare(&query, &keys, outcome).await;
            if random.one_in(2) {
                plan.filter = Some(format!("{} ", plan.filter.as_deref().unwrap_or("true")));
            }
        }
    }

    async fn compare(&self, query: &model::Query, keys: &Range<String>, (actual, run): Outcome) {
        let (ts, stats) = (run.read_ts(), run.stats());
        // The query may have seen a transaction whose client has no reply yet.
        let begun = self.writes.borrow().0;
        self.cluster
            .until("the outcome of a write", 30 * SECOND, || self.writes.borrow().1 >= begun)
            .await;
        let history = self.history.borrow();
        let snapshot = history.range(keys.clone()).filter_map(|(key, versions)| {
            Some((key, versions.range(..=ts).next_back()?.1.as_ref()?))
        });
        let expected = query.run(snapshot).map(|rows| lines(&rows, ToString::to_string));
        // An index may skip the row that fails.
        if expected.is_err() && actual.is_ok() && stats.index.is_some() {
            return self.count("failures that an index avoided");
        }
        self.count(match &expected {
            Ok(_) if stats.index.is_some() => "results from an index",
            Ok(_) if stats.cached_tasks > 0 => "results from a cache",
            Ok(_) if plan_skipped_parsing(&stats.profile) => "results from cached columns",
            Ok(rows) if rows.len() > 1 => "results with several rows",
            Ok(_) => "other results",
            Err(Failed) => "failures",
        });
        assert_eq!(
            actual.map(|rows| lines(&rows, json)),
            expected,
            "{:#?} over {keys:?} at {ts}: {stats:?}",
            query.plan()
        );
    }
}

fn plan_skipped_parsing(profile: &Profile) -> bool {
    let parsed =
        profile.0.get(&Executor::Decode).filter(|_| !profile.0.contains_key(&Executor::Sample));
    parsed.is_some_and(|it| it.rows < profile.scanned_rows())
}

pub async fn execute(
    service: &KvService,
    keys: &Range<String>,
    plan: &Plan,
    at: Option<Timestamp>,
    options: &CallOptions,
) -> Result<Outcome, ServiceError> {
    let range = txn_range(0, keys.start.as_bytes(), keys.end.as_bytes());
    let (mut query, mut rows) =
        (service.query(range, plan.clone(), UNLIMITED, at, options).await?, Vec::new());
    while !query.is_done() {
        match service.query_rows(&mut query, options).await {
            Err(error) if error.code == Code::QueryFailed => {
                return Ok((Err(Failed), query));
            }
            more => rows.extend(more?),
        }
    }
    Ok((Ok(rows), query))
}

pub fn lines<T>(rows: &[Vec<T>], show: impl Fn(&T) -> String) -> Vec<String> {
    rows.iter().map(|row| row.iter().map(&show).collect::<Vec<_>>().join(" ")).collect()
}

pub fn json(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(truth) => truth.to_string(),
        Value::Number(number) => number.to_string(),
        Value::Text(text) => format!("{:?}", str::from_utf8(text).unwrap()),
        Value::Json(json) => json.clone(),
    }
}

/// `make queries PLANS=10000` runs more.
#[test]
fn random_queries_match_the_model() {
    let plans: u64 = std::env::var("QUERY_PLANS").map_or(1000, |plans| plans.parse().unwrap());
    let seen = &RefCell::default();
    for seed in 1..=plans.div_ceil(PLANS_PER_SEED) {
        // Stores resolve timestamps, which stale reads need, only in a cluster that balances.
        in_cluster(ClusterPlan { balances: true, ..plan(seed) }, |cluster| async move {
            let run = Run {
                cluster: &cluster,
                history: RefCell::default(),
                writes: RefCell::default(),
                seen,
            };
            let mut random = run.random("queries");
            run.write(0..KEYS, &mut random).await;
            let check_all = async {
                join_all(INDEXES.map(|name| cluster.build_index(name))).await;
                for _ in 0..PLANS_PER_SEED {
                    run.check_query(&mut random).await;
                }
            };
            tokio::select! {
                biased;
                () = check_all => {}
                () = run.keep_writing() => {}
                () = run.keep_reshaping() => {}
            }
        });
    }
    println!("{:?}", seen.borrow());
    seen.borrow_mut().remove("failures that an index avoided");
    assert_eq!(seen.borrow().len(), 11, "something never happened");
}
