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
use std::ops::RangeInclusive;
use std::panic::resume_unwind;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError};
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_jobs::{
    Action, Destination, Job, Jobs, NewJob, Remote, Rename, Secret, State, Takeover, Task,
    is_transient,
};
use troupe_types::key::{COORDINATOR_KEYSPACE, raw_range, txn_key, txn_range};
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{Code, KeyRange, Timestamp};

/// The verdict of a run in which a job failed, or its copy is wrong.
pub const PROMISE: &str = "jobs copy everything once";

const BACKUP: &str = "s3://backup";
const KEY: Option<Secret> = Some([7; 32]);
const FILES: &str = "s3://files";
/// The names of the jobs that last for the whole run.
const CONTINUOUS: [&str; 4] = ["backup", "files", "webhook", "standby"];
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
    clients: JoinHandle<[Job; 4]>,
    servers: JoinHandle<()>,
    /// The [`CONTINUOUS`] jobs, once they are done.
    done: Option<[Job; 4]>,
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
        let it = shared.clone();
        let servers = actix_rt::spawn(async move {
            futures::join!(it.nodes.keep_running(), it.standby.serve(posts, &it.webhook));
        });
        let it = shared.clone();
        let clients = actix_rt::spawn(async move { it.run().await });
        Self { shared, clients, servers, done: None }
    }

    /// Waits until all jobs are done. The faults must have ended.
    pub async fn stop(&mut self) {
        let ended = timeout(LIVENESS, &mut self.clients).await;
        let ended = ended.expect("jobs finish after the last fault");
        self.done = Some(ended.unwrap_or_else(|error| resume_unwind(error.into_panic())));
        self.servers.abort();
        self.shared.standby.world.end().await;
    }

    /// Compares all copies with the history, once no lock can add to it. Returns the number of batches.
    pub fn check(self) -> u64 {
        let Shared { nodes, standby, webhook, copies, .. } = &*self.shared;
        let [source, standby] = [nodes, standby].map(|it| it.world.rows.history.lock().unwrap());
        let (source, standby) = (source.as_ref().unwrap(), standby.as_ref().unwrap());
        let done = self.done.expect("the clients have stopped");
        let [_, to_files, to_webhook, to_standby] = &done;
        assert_eq!(
            check::files(source, to_files, &self.shared.files_of_feed()),
            Ok(()),
            "{PROMISE}: files"
        );
        assert_eq!(
            check::webhook(source, to_webhook, &webhook.borrow()),
            Ok(()),
            "{PROMISE}: webhook"
        );
        assert_eq!(check::standby(source, standby, to_standby), Ok(()), "{PROMISE}: standby");
        for copy in copies.borrow().iter() {
            assert_eq!(copy.check(source), Ok(()), "{PROMISE}: {copy:?}");
        }
        done.iter().map(|job| job.checkpoint.batches).sum()
    }
}

impl Shared {
    fn one_of<T: Copy>(&self, choices: &[T]) -> T {
        one_of(&mut **self.rng.borrow_mut(), choices)
    }

    fn flip(&self) -> bool {
        self.one_of(&[true, false])
    }

    fn between(&self, low: u64, high: u64) -> u64 {
        self.rng.borrow_mut().between(low, high)
    }

    async fn run(&self) -> [Job; 4] {
        self.standby.world.found().await;
        self.write_bulk().await;
        let continuous = CONTINUOUS.into_iter().zip(self.continuous_tasks()).map(
            |(name, (task, range))| async move {
                self.create(name, task, range, None).await.unwrap();
                self.while_faults_last(async || self.disturb_job(name).await).await;
            },
        );
        futures::join!(
            join_all(continuous),
            self.disturb_nodes(),
            self.while_faults_last(async || self.write_bulk().await),
            self.while_faults_last(async || self.restore_at_random().await),
        );
        self.outside.heal();
        let done = join_all(CONTINUOUS.map(|name| self.finish(name))).await;
        let end = done[0].until.unwrap();
        join_all([0, BULK_KEYSPACE].map(|it| self.restore(txn_range, it, end))).await;
        // An earlier run's last request must not change anything either.
        sleep(MAX_DELAY).await;
        self.resolve_standby_locks().await;
        done.try_into().ok().unwrap()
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
                Err(error) if is_transient(error.code) => sleep(millis(200)).await,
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

    /// Ignores the error for a job that is already done.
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
        let bytes_per_second = self.one_of(&[None, Some(8 << 10)]);
        let interval = Some(millis(self.between(100, 2_000)));
        let created = self.ask(async |jobs, _, options| {
            let (task, range) = (task.clone(), range.clone());
            let new =
                NewJob { name: Some(name.to_owned()), task, range, at, bytes_per_second, interval };
            let takeover = Takeover { is_data_only: false, ..Takeover::DATA_ONLY };
            match jobs.create_with(new, takeover, options).await {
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
        let value = Bytes::from(self.between(0, 1 << 20).to_string());
        let first = self.between(0, 100);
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

    /// Returns the task and range of each of the [`CONTINUOUS`] jobs.
    fn continuous_tasks(&self) -> [(Task, Option<KeyRange>); 4] {
        let remote = || Remote { urls: Vec::new(), token: None, ca: None };
        let feed = |to, with_rows| Task::Feed { to, with_rows, with_old: self.flip() };
        // Nothing protects a standby's raw keys from a late write; see `docs/using/changes.md`.
        let transactional = KeyRange::new(txn_key(0, b""), txn_key(COORDINATOR_KEYSPACE, b""));
        [
            (Task::Backup { to: BACKUP.to_owned(), key: KEY, is_continuous: true }, None),
            (feed(Destination::Files(FILES.to_owned()), self.flip()), None),
            (feed(Destination::Webhook(remote()), self.flip()), None),
            (feed(Destination::Cluster(remote()), true), Some(transactional)),
        ]
    }

    /// Pauses, restarts or moves a job, so that its runs overlap.
    async fn disturb_job(&self, name: &str) {
        // Check for a failure first, because pausing or resuming clears it.
        self.get(name).await;
        if self.between(0, 5) == 0 {
            self.control(name, Action::Pause).await;
            sleep(millis(self.one_of(&[100, 3_000, 20_000]))).await;
        }
        self.control(name, Action::Resume { here: self.flip() }).await;
        // Sometimes wait long enough for another node to take the job over.
        sleep(self.one_of(&[Duration::ZERO, Duration::ZERO, Duration::ZERO, OUTAGE])).await;
    }

    /// Crashes the standby now and then. In some runs, also cuts off a node for so long that its jobs move.
    async fn disturb_nodes(&self) {
        let (world, standby) = (&self.nodes.world, &self.standby.world);
        let cut_off = async {
            sleep(millis(self.between(1_000, 3_000))).await;
            if self.started.elapsed() < LATEST_OUTAGE && self.flip() {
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

    fn timestamp_in(&self, times: RangeInclusive<Timestamp>) -> Timestamp {
        Timestamp(self.between(times.start().get(), times.end().get() + 1))
    }

    /// Restores a keyspace, if the backup has all rows yet. A flashback then undoes part of a transactional one.
    async fn restore_at_random(&self) {
        let Ok(info) = self.ask(async |jobs, _, _| jobs.inspect(BACKUP, KEY).await).await else {
            return;
        };
        if self.between(0, 4) == 0 {
            // This writes each key only once, because nothing protects raw keys from a late write.
            self.restore(raw_range, 0, info.manifest.base).await;
            return;
        }
        if self.between(0, 3) == 0 {
            return self.abandon_restore(info.latest).await;
        }
        let at = self.timestamp_in(info.manifest.base..=info.latest);
        let (range, times) = self.restore(txn_range, self.one_of(&[0, 0, BULK_KEYSPACE]), at).await;
        self.flash_back(range, self.timestamp_in(times)).await;
    }

    /// Restores `keyspace` into a new one. Returns its keys, and the times between which it was written.
    async fn restore(
        &self,
        keys: fn(u32, &[u8], &[u8]) -> KeyRange,
        keyspace: u32,
        at: Timestamp,
    ) -> (KeyRange, RangeInclusive<Timestamp>) {
        let (job, [from, to]) = self.start_restore(keys, keyspace, at).await;
        if self.flip() {
            sleep(millis(self.between(0, 1_500))).await;
            self.get(&job.name).await;
            self.control(&job.name, Action::Resume { here: true }).await;
        }
        self.until_done(&job.name).await;
        let ended = self.now().await;
        self.copies.borrow_mut().push(Copied { from: (from, at), to: (to.clone(), ended) });
        (to, job.id..=ended)
    }

    /// Deletes a restore while it runs. Its keys must never change afterwards.
    async fn abandon_restore(&self, at: Timestamp) {
        let (job, [_, to]) = self.start_restore(txn_range, BULK_KEYSPACE, at).await;
        sleep(millis(self.between(0, 1_500))).await;
        let deleted =
            self.ask(async |jobs, _, options| jobs.delete(&job.name, options).await).await;
        // An attempt whose reply was lost may have deleted it.
        assert!(deleted.err().is_none_or(|it| it.code == Code::JobNotFound), "{PROMISE}: delete");
        let from = (to.clone(), self.now().await);
        self.copies.borrow_mut().push(Copied { from, to: (to, Timestamp::MAX) });
    }

    /// Returns the new job, and the keys that it reads and writes.
    async fn start_restore(
        &self,
        keys: fn(u32, &[u8], &[u8]) -> KeyRange,
        keyspace: u32,
        at: Timestamp,
    ) -> (Job, [KeyRange; 2]) {
        self.last_keyspace.update(|last| last + 1);
        let name = format!("restore-{}", self.last_keyspace.get());
        let [from, to] = [keyspace, self.last_keyspace.get()].map(|it| keys(it, b"", b""));
        let rename = Some(Rename { from: from.start.clone(), to: to.start.clone() });
        let task = Task::Restore { from: BACKUP.to_owned(), key: KEY, rename };
        let created = self.create(&name, task, Some(from.clone()), Some(at)).await;
        (created.unwrap_or_else(|error| panic!("{PROMISE}: {error}")), [from, to])
    }

    async fn flash_back(&self, range: KeyRange, at: Timestamp) {
        let name = format!("flashback-{at}");
        if let Err(error) = self.create(&name, Task::Flashback, Some(range.clone()), Some(at)).await
        {
            return assert_eq!(error.code, Code::SnapshotGone, "{PROMISE}: {error}");
        }
        self.until_done(&name).await;
        self.copies
            .borrow_mut()
            .push(Copied { from: (range.clone(), at), to: (range, Timestamp::MAX) });
    }

    /// Reads the standby's rows, which resolves the locks that its crashes have left.
    async fn resolve_standby_locks(&self) {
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
