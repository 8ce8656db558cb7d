//! Clients that run every kind of job under faults, and pause, resume and move them.
//!
//! | file | subject |
//! |---|---|
//! | [`mod@self`] | a backup and three feeds that last for the whole run; restores and flashbacks |
//! | `nodes` | each node's runner; the webhook and the standby cluster |
//! | `outside` | the object store, and the faults of requests that leave the cluster |
//! | `check` | comparing the copies with the history |
mod check;
mod nodes;
mod outside;

use super::injector::FaultInjector;
use super::log::Place;
use super::net::millis;
use super::plan::one_of;
use super::world::World;
use bytes::Bytes;
use check::Copied;
use futures::future::join_all;
use futures::{FutureExt, TryStreamExt};
use nodes::{Nodes, STANDBY};
use object_store::{ObjectStore, ObjectStoreExt};
use outside::{MAX_DELAY, SimOutside, folder_of};
use std::cell::{Cell, RefCell};
use std::panic::resume_unwind;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError};
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_jobs::{Action, Destination, Job, Jobs, NewJob, Remote, Rename, Secret, State, Task};
use troupe_types::key::{COORDINATOR_KEYSPACE, raw_range, txn_key, txn_range};
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{Class, Code, KeyRange, Timestamp};

/// The verdict of a run in which a job failed, or its copy is wrong.
pub const PROMISE: &str = "jobs copy everything once";

const BACKUP: &str = "s3://backup";
const KEY: Option<Secret> = Some([7; 32]);
const FILES: &str = "s3://files";
/// The jobs that last for the whole run.
const ENDLESS: [&str; 4] = ["backup", "files", "webhook", "standby"];
/// Holds enough rows for several batches. Restores write to the keyspaces after it.
const BULK_KEYSPACE: u32 = 1;
/// Long enough for a job to be taken over.
const OUTAGE: Duration = Duration::from_secs(15);
/// An outage that began later than this could outlast the fault phase.
const LATEST_OUTAGE: Duration = Duration::from_secs(8);
/// Virtual time allowed for all jobs to finish after the last fault.
const LIVENESS: Duration = Duration::from_secs(240);

/// The clients of a world's jobs.
pub struct JobClients {
    shared: Rc<Shared>,
    clients: JoinHandle<Vec<Job>>,
    servers: JoinHandle<()>,
    /// The [`ENDLESS`] jobs, once they are done.
    done: Vec<Job>,
}

struct Shared {
    nodes: Nodes,
    standby: Rc<Nodes>,
    outside: SimOutside,
    injector: Rc<FaultInjector>,
    rng: RefCell<Box<dyn Rng>>,
    webhook: RefCell<Vec<Bytes>>,
    copies: RefCell<Vec<Copied>>,
    last_keyspace: Cell<u32>,
    started: Instant,
}

impl JobClients {
    /// Starts the clients. The world must keep its history.
    #[must_use]
    pub fn start(world: &Rc<World>, injector: &Rc<FaultInjector>) -> Self {
        let (servers, posts) = unbounded_channel();
        let outside = SimOutside::new(world.rngs.rng("outside"), servers);
        let shared = Rc::new(Shared {
            nodes: Nodes::new(world.clone(), &outside),
            standby: Nodes::standby(world.plan.seed, &outside).into(),
            outside,
            injector: injector.clone(),
            rng: world.rngs.rng("jobs").into(),
            webhook: RefCell::default(),
            copies: RefCell::default(),
            last_keyspace: Cell::new(BULK_KEYSPACE),
            started: Instant::now(),
        });
        let (for_clients, it) = (shared.clone(), shared.clone());
        let servers = actix_rt::spawn(async move {
            futures::join!(it.nodes.keep_running(), it.standby.serve(posts, &it.webhook));
        });
        let clients = actix_rt::spawn(async move { for_clients.run().await });
        Self { shared, clients, servers, done: Vec::new() }
    }

    /// Waits until all jobs are done. The faults must have ended.
    pub async fn stop(&mut self) {
        let ended = timeout(LIVENESS, &mut self.clients).await;
        let ended = ended.expect("jobs finish after the last fault");
        self.done = ended.unwrap_or_else(|error| resume_unwind(error.into_panic()));
        self.servers.abort();
        self.shared.standby.world.end().await;
    }

    /// Compares all copies with the history, once no lock can add to it. Returns the number of batches.
    pub fn check(self) -> u64 {
        let Shared { nodes, standby, webhook, copies, .. } = &*self.shared;
        let [source, standby] = [nodes, standby].map(|it| it.world.rows.history.lock().unwrap());
        let (source, standby) = (source.as_ref().unwrap(), standby.as_ref().unwrap());
        for job in &self.done {
            let checked = match &*job.name {
                "files" => check::files(source, job, &self.shared.files_of_feed()),
                "webhook" => check::webhook(source, job, &webhook.borrow()),
                "standby" => check::standby(source, standby, job),
                _ => continue,
            };
            assert_eq!(checked, Ok(()), "{PROMISE}: {}", job.name);
        }
        for copy in copies.borrow().iter() {
            assert_eq!(copy.check(source), Ok(()), "{PROMISE}: {copy:?}");
        }
        self.done.iter().map(|job| job.checkpoint.batches).sum()
    }
}

impl Shared {
    fn one_of<T: Copy>(&self, choices: &[T]) -> T {
        one_of(&mut **self.rng.borrow_mut(), choices)
    }

    fn between(&self, low: u64, high: u64) -> u64 {
        self.rng.borrow_mut().between(low, high)
    }

    async fn run(&self) -> Vec<Job> {
        self.standby.world.found().await;
        self.write_bulk().await;
        futures::join!(
            join_all(ENDLESS.map(|name| self.meddle_with(name))),
            self.disturb_nodes(),
            self.while_faults_last(async || self.write_bulk().await),
            self.while_faults_last(async || self.restore(false).await),
        );
        self.outside.heal();
        let done = join_all(ENDLESS.map(|name| self.finish(name))).await;
        self.restore(true).await;
        // An earlier run's last request must not change anything either.
        sleep(MAX_DELAY).await;
        self.standby_commits_everything().await;
        done
    }

    async fn while_faults_last(&self, step: impl AsyncFn()) {
        while !self.injector.is_over() {
            step().await;
            sleep(millis(self.between(500, 6_000))).await;
        }
    }

    /// Repeats `request` through random nodes until it gets a definite answer.
    async fn ask<T>(
        &self,
        request: impl AsyncFn(&Jobs, &KvService, &CallOptions) -> Result<T, ServiceError>,
    ) -> Result<T, ServiceError> {
        loop {
            match self.nodes.call(self.one_of(&self.nodes.world.ids()), &request).await {
                Err(error) if is_transient(&error) => sleep(millis(200)).await,
                result => return result,
            }
        }
    }

    async fn now(&self) -> Timestamp {
        self.ask(async |_, service, options| service.timestamp(options).await).await.unwrap()
    }

    async fn get(&self, name: &str) -> Job {
        let job = self.ask(async |jobs, _, options| jobs.get(name, options).await).await.unwrap();
        assert_ne!(job.state, State::Failed, "{PROMISE}: {name} failed: {:?}", job.error);
        job
    }

    /// Fails only if the job is done.
    async fn control(&self, name: &str, action: Action) {
        let _ = self.ask(async |jobs, _, options| jobs.control(name, action, options).await).await;
        self.nodes.world.log.note(Place::World, format_args!("job {name}: {action:?}"));
    }

    /// Creates a job, unless an earlier attempt has.
    async fn create(
        &self,
        name: &str,
        task: Task,
        range: Option<KeyRange>,
        at: Option<Timestamp>,
    ) -> Result<Job, ServiceError> {
        // A low rate makes small batches.
        let (bytes_per_second, interval) =
            (self.one_of(&[None, Some(8 << 10)]), Some(millis(self.between(100, 2_000))));
        let created = self.ask(async |jobs, _, options| {
            let (task, range) = (task.clone(), range.clone());
            let new =
                NewJob { name: Some(name.to_owned()), task, range, at, bytes_per_second, interval };
            match jobs.create(new, options).await {
                Err(error) if error.code == Code::JobConflict => jobs.get(name, options).await,
                created => created,
            }
        });
        created
            .await
            .inspect(|job| self.nodes.world.log.note(job.node, format_args!("job {name} starts")))
    }

    async fn until_done(&self, name: &str) -> Job {
        loop {
            let job = self.get(name).await;
            if job.state == State::Done {
                let line =
                    format_args!("job {name} is done after {} batches", job.checkpoint.batches);
                self.nodes.world.log.note(job.node, line);
                return job;
            }
            sleep(millis(500)).await;
        }
    }

    async fn finish(&self, name: &str) -> Job {
        self.control(name, Action::Finish).await;
        self.until_done(name).await
    }

    /// Writes or deletes many rows in one transaction.
    async fn write_bulk(&self) {
        let (value, first) =
            (Bytes::from(self.between(0, 1 << 20).to_string()), self.between(0, 100));
        let op = |number: u64| match txn_key(BULK_KEYSPACE, &number.to_be_bytes()) {
            key if (number + first).is_multiple_of(8) => TxnOp::Delete { key },
            key => TxnOp::Put { key, value: value.clone(), ttl_ms: None },
        };
        let request =
            OneShot { then: (first..first + 150).map(op).collect(), ..OneShot::default() };
        let _ = self
            .ask(async |_, service, options| service.txn_once(request.clone(), options).await)
            .await;
    }

    /// Creates one of the [`ENDLESS`] jobs. Then pauses it and moves it, so that its runs overlap.
    async fn meddle_with(&self, name: &str) {
        let (remote, flag) =
            (Remote { urls: Vec::new(), token: None, ca: None }, || self.one_of(&[true, false]));
        let feed = |to, with_rows| Task::Feed { to, with_rows, with_old: flag() };
        let (task, range) = match name {
            "backup" => {
                (Task::Backup { to: BACKUP.to_owned(), key: KEY, is_continuous: true }, None)
            }
            "files" => (feed(Destination::Files(FILES.to_owned()), flag()), None),
            "webhook" => (feed(Destination::Webhook(remote), flag()), None),
            // Nothing protects raw keys from a late write; see `docs/CHANGES.md`.
            _ => (
                feed(Destination::Cluster(remote), true),
                Some(KeyRange::new(txn_key(0, b""), txn_key(COORDINATOR_KEYSPACE, b""))),
            ),
        };
        self.create(name, task, range, None).await.unwrap();
        self.while_faults_last(async || {
            if self.between(0, 5) == 0 {
                self.control(name, Action::Pause).await;
                sleep(millis(self.one_of(&[100, 3_000, 20_000]))).await;
            }
            // Resuming would hide a failure.
            self.get(name).await;
            self.control(name, Action::Resume { here: flag() }).await;
            // Resuming would also prevent every takeover.
            sleep(millis(self.one_of(&[0, 0, 0, 15_000]))).await;
        })
        .await;
    }

    /// Crashes the standby now and then. In some runs, also cuts off a node for so long that its jobs move.
    async fn disturb_nodes(&self) {
        let (world, standby) = (&self.nodes.world, &self.standby.world);
        let cut_off = async {
            sleep(millis(self.between(1_000, 3_000))).await;
            if self.started.elapsed() < LATEST_OUTAGE && self.one_of(&[true, false]) {
                let node = self.one_of(&world.ids());
                self.injector.record(
                    "jobs: a long outage",
                    format!("node {node} is cut off for {OUTAGE:?}"),
                );
                world.isolate_for(node, OUTAGE).await;
            }
        };
        let crashes = self.while_faults_last(async || {
            sleep(millis(self.between(0, 10_000))).await;
            standby.crash(STANDBY, self.between(0, 4) as usize);
            standby.start(STANDBY);
        });
        futures::join!(cut_off, crashes);
    }

    /// Restores one keyspace under a new prefix, and undoes part of that with a flashback.
    async fn restore(&self, is_last: bool) {
        let info = self.ask(async |jobs, _, _| jobs.inspect(BACKUP, KEY).await).await;
        let Ok(info) = info.inspect_err(|error| assert!(!is_last, "{PROMISE}: {error}")) else {
            return;
        };
        let (base, keyspace) = (info.manifest.base, self.last_keyspace.get() + 1);
        self.last_keyspace.set(keyspace);
        let between =
            |low: Timestamp, high: Timestamp| Timestamp(self.between(low.get(), high.get() + 1));
        let txn = |from| (txn_range(from, b"", b""), txn_range(keyspace, b"", b""));
        let ((from, to), at) = match self.between(0, 4) {
            _ if is_last => (txn(0), info.latest),
            // Each raw key is written only once, because nothing protects it from a late write.
            0 => ((raw_range(0, b"", b""), raw_range(keyspace, b"", b"")), base),
            1 => (txn(BULK_KEYSPACE), between(base, info.latest)),
            _ => (txn(0), between(base, info.latest)),
        };
        let (name, rename) = (
            format!("restore-{keyspace}"),
            Some(Rename { from: from.start.clone(), to: to.start.clone() }),
        );
        let task = Task::Restore { from: BACKUP.to_owned(), key: KEY, rename };
        let created = self.create(&name, task, Some(from.clone()), Some(at)).await;
        let began = created.unwrap_or_else(|error| panic!("{PROMISE}: {error}")).id;
        self.until_done(&name).await;
        let ended = self.now().await;
        self.copies.borrow_mut().push(Copied { from: (from, at), to: (to.clone(), ended) });
        if !to.is_raw() && !is_last {
            self.flash_back(&format!("flashback-{keyspace}"), to, between(began, ended)).await;
        }
    }

    async fn flash_back(&self, name: &str, range: KeyRange, at: Timestamp) {
        // Those versions may be gone by now.
        if self.create(name, Task::Flashback, Some(range.clone()), Some(at)).await.is_ok() {
            self.until_done(name).await;
            self.copies
                .borrow_mut()
                .push(Copied { from: (range.clone(), at), to: (range, Timestamp::MAX) });
        }
    }

    /// Reads the standby's rows, which resolves the locks that its crashes have left.
    async fn standby_commits_everything(&self) {
        let read_all = || {
            self.standby
                .call(STANDBY, async |_, service, options| {
                    let (now, mut rest) =
                        (service.timestamp(options).await?, Some(KeyRange::txn_space()));
                    while let Some(range) = rest {
                        rest = service.rows_at(&range, now, 1 << 20, options).await?.rest;
                    }
                    Ok(())
                })
                .map(|read| read.is_ok())
        };
        self.standby.world.until("the standby's locks", LIVENESS, read_all).await;
    }

    fn files_of_feed(&self) -> Vec<Bytes> {
        let files = &self.outside.files;
        let read = |file: object_store::ObjectMeta| async move {
            files.get(&file.location).await?.bytes().await
        };
        files
            .list(Some(&folder_of(FILES)))
            .and_then(read)
            .try_collect()
            .now_or_never()
            .unwrap()
            .unwrap()
    }
}

fn is_transient(error: &ServiceError) -> bool {
    error.code.is_retryable()
        || error.code.class() == Class::Unknown
        || matches!(error.code, Code::WriteConflict | Code::Deadlock | Code::TxnRolledBack)
}
