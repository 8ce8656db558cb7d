//! Readiness checks and metrics of a node.
use super::encryption::Report;
use crate::node::Node;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use troupe_actors::client::access::SharedAccess;
use troupe_actors::client::background::gc::GcHandle;
use troupe_actors::client::kv_service::KvService;
use troupe_actors::node::PdCaller;
use troupe_actors::replica::consistency::CheckStats;
use troupe_actors::replica::router::PeerHandle;
use troupe_actors::replica::store::inbox::LocalStores;
use troupe_actors::runtime::env::Env;
use troupe_actors::runtime::observe::memory::MemoryBoard;
use troupe_actors::transport::Tls;
use troupe_http_api::{ReadyChecks, Sample, SampleKind};
use troupe_types::check::CheckOutcome;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{KeyRange, Peer, PeerRole, SYSTEM_REGION, UnixMillis};

/// A node's progress towards readiness.
#[derive(Default)]
pub(super) struct Progress {
    pub registered: Arc<AtomicBool>,
    pub bootstrapped: AtomicBool,
    /// PD has its configured number of replicas, or one per node if that is fewer.
    pub safe: AtomicBool,
    /// Every Region was seen with a leader.
    pub led: AtomicBool,
    pub stopping: AtomicBool,
}

/// Number of Regions whose leaders are awaited; also the most that PD returns per request.
const FIRST_REGIONS: u32 = 1000;

/// Interval between queries to PD while the node is not ready.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns whether PD is as replicated as the number of nodes allows. Until it is, the cluster is
/// still being created.
async fn pd_is_replicated(env: &Env, pd: &Arc<dyn PdCaller>) -> bool {
    let deadline = env.now().after(Duration::from_secs(5));
    let view = pd.call(PdRequest::Cluster, deadline).await;
    let routes = pd.call(PdRequest::RegionById { region: SYSTEM_REGION }, deadline).await;
    let (Ok(PdReply::Cluster(view)), Ok(PdReply::Routes(routes))) = (view, routes) else {
        return false;
    };
    let is_voter = |peer: &&Peer| peer.role == PeerRole::Voter;
    let voters = routes.first().map_or(0, |r| r.region.peers.iter().filter(is_voter).count());
    let wanted = usize::try_from(view.pd_replicas).unwrap_or(usize::MAX).min(view.nodes.len());
    voters >= wanted
}

/// Starts tracking the node's progress in the background.
pub(super) fn watch(node: &Node) -> Arc<Progress> {
    let progress =
        Arc::new(Progress { registered: node.registered.clone(), ..Progress::default() });
    let watching = become_ready(node.env.clone(), node.pd_client.clone(), progress.clone());
    node.env.spawner.spawn_local(Box::pin(watching));
    progress
}

/// Waits until the node is registered, the initial Regions have leaders and PD is replicated.
async fn become_ready(env: Env, pd: Arc<dyn PdCaller>, progress: Arc<Progress>) {
    while !progress.registered.load(Ordering::Relaxed) {
        env.spawner.sleep(POLL_INTERVAL).await;
    }
    while !progress.bootstrapped.load(Ordering::Relaxed) {
        match pd.call(PdRequest::Cluster, env.now().after(Duration::from_secs(5))).await {
            Ok(reply) => {
                let bootstrapped = matches!(reply, PdReply::Cluster(view) if view.bootstrapped);
                progress.bootstrapped.store(bootstrapped, Ordering::Relaxed);
            }
            Err(error) => tracing::info!(%error, "PD has not reported the first Regions"),
        }
        env.spawner.sleep(POLL_INTERVAL).await;
    }
    while !progress.led.load(Ordering::Relaxed) {
        let range = KeyRange::new(KeyRange::raw_space().start, Vec::new());
        let request = PdRequest::Regions { range, limit: FIRST_REGIONS };
        if let Ok(PdReply::Routes(routes)) =
            pd.call(request, env.now().after(Duration::from_secs(5))).await
        {
            let all_lead = routes.iter().all(|route| route.leader.is_some());
            progress.led.store(all_lead && !routes.is_empty(), Ordering::Relaxed);
        }
        env.spawner.sleep(POLL_INTERVAL).await;
    }
    while !pd_is_replicated(&env, &pd).await {
        env.spawner.sleep(POLL_INTERVAL).await;
    }
    progress.safe.store(true, Ordering::Relaxed);
    tracing::info!("this node is a member of its cluster");
}

/// Returns the checks for `/readyz`. `access` is set if clients must sign in.
pub(super) fn checks(
    stores: LocalStores,
    service: KvService,
    progress: Arc<Progress>,
    access: Option<SharedAccess>,
) -> ReadyChecks {
    Arc::new(move || {
        let holds = |flag: &AtomicBool, why: &str| {
            if flag.load(Ordering::Relaxed) { Ok(()) } else { Err(why.to_owned()) }
        };
        // A Store that is still waking its replicas serves any of them on demand.
        let settled = stores.iter().filter(|store| !store.router.is_waking());
        let leaderless =
            settled.flat_map(|store| store.router.awake()).filter(|it| !it.knows_leader());
        // A home with local timestamps goes on while its region is cut off, so its nodes must keep their clients.
        let homes = service.local_homes();
        let is_needed = |replica: &PeerHandle| {
            let is_in = |home| {
                replica.view.delegate().is_some_and(|it| it.region.range.intersect(home).is_some())
            };
            homes.is_empty() || homes.iter().any(is_in)
        };
        let regions = match leaderless.filter(is_needed).count() {
            0 => Ok(()),
            count => Err(format!("{count} replicas do not know their Region's leader yet")),
        };
        let stopping = progress.stopping.load(Ordering::Relaxed);
        let mut checks = vec![
            (
                "placement-driver".to_owned(),
                holds(&progress.registered, "PD has not registered this node: see its log"),
            ),
            (
                "bootstrap".to_owned(),
                holds(
                    &progress.bootstrapped,
                    "PD has not reported the first Regions yet; a new cluster may need more Stores",
                ),
            ),
            (
                "leaders".to_owned(),
                holds(&progress.led, "PD has not seen a leader for every Region yet"),
            ),
            (
                "replicated-placement-driver".to_owned(),
                holds(&progress.safe, "PD is still being replicated to other nodes"),
            ),
            ("regions".to_owned(), regions),
            (
                "running".to_owned(),
                if stopping { Err("the node is stopping".to_owned()) } else { Ok(()) },
            ),
        ];
        let has_users = |access: &SharedAccess| {
            access.load().map(drop).ok_or_else(|| "PD has not sent the users yet".to_owned())
        };
        checks.extend(access.iter().map(|access| ("users".to_owned(), has_users(access))));
        checks
    })
}

/// Returns the metrics of the latest GC round, which are set only if this node has led PD.
fn collection(collector: &GcHandle) -> Vec<Sample> {
    let round = collector.round();
    let seconds = |at: UnixMillis| at.get() / 1000;
    let rows = [
        ("troupe_gc_rounds", "GC rounds started by this node.", round.number),
        (
            "troupe_gc_safe_point_seconds",
            "Safe point of this node's latest GC round, as Unix time.",
            round.safe_point.physical_ms() / 1000,
        ),
        (
            "troupe_gc_finished_seconds",
            "When this node last finished a GC round, as Unix time.",
            round.finished_at.map(seconds).unwrap_or_default(),
        ),
        (
            "troupe_gc_failed",
            "Whether this node's last GC round failed.",
            u64::from(round.last_error.is_some()),
        ),
    ];
    let gauge = |(name, help, value): (&'static str, &'static str, u64)| {
        #[expect(clippy::cast_precision_loss, reason = "a metric is a floating point number")]
        let value = value as f64;
        Sample { name, help, kind: SampleKind::Gauge, labels: Vec::new(), value }
    };
    rows.into_iter().map(gauge).collect()
}

fn sample(
    store: &str,
    (name, help, kind): (&'static str, &'static str, SampleKind),
    value: u64,
) -> Sample {
    #[expect(clippy::cast_precision_loss, reason = "a metric is a floating point number")]
    let value = value as f64;
    Sample { name, help, kind, labels: vec![("store", store.to_owned())], value }
}

fn consistency_checks(store: &str, stats: &CheckStats) -> Vec<Sample> {
    let help = "Comparisons in which the checksums of replicas differed, confirmed or not.";
    let mismatches = ("troupe_checksum_mismatches_total", help, SampleKind::Counter);
    let mut samples = vec![sample(store, mismatches, stats.mismatches())];
    for outcome in CheckOutcome::ALL {
        let help = "Consistency checks of the Regions that the Store led, by outcome.";
        let checks = ("troupe_consistency_checks_total", help, SampleKind::Counter);
        let mut one = sample(store, checks, stats.checks(outcome));
        one.labels.push(("outcome", outcome.as_str().to_owned()));
        samples.push(one);
    }
    samples
}

fn certificate_expiry(tls: &Tls) -> Sample {
    let help = "When this node's certificate expires, as Unix time.";
    let metric = ("troupe_certificate_expiry_seconds", help, SampleKind::Gauge);
    Sample { labels: Vec::new(), ..sample("", metric, tls.certificate().valid_until.get() / 1000) }
}

fn memory(board: &MemoryBoard) -> [Sample; 2] {
    let used = "Memory that counts towards node.memory.";
    let pressure = "1 while writes are slowed for lack of memory, and 2 while they are rejected.";
    [
        ("troupe_memory_used_bytes", used, board.used_bytes()),
        ("troupe_memory_pressure", pressure, board.pressure() as u64),
    ]
    .map(|(name, help, value)| Sample {
        labels: Vec::new(),
        ..sample("", (name, help, SampleKind::Gauge), value)
    })
}

/// Returns the GC, certificate, encryption, memory and Store metrics for `/metrics`.
pub(super) fn figures(
    stores: &LocalStores,
    collector: &GcHandle,
    tls: Option<&Tls>,
    keys: &Report,
) -> Vec<Sample> {
    let mut samples = collection(collector);
    samples.extend(tls.map(certificate_expiry));
    samples.extend(keys.samples());
    samples.extend(stores.iter().take(1).flat_map(|store| memory(&store.env.observer.memory)));
    for store in stores.iter() {
        let id = store.id.to_string();
        let log = store.log.figures();
        let now = store.env.now();
        let (replicas, leaders) = (store.router.count() as u64, store.router.leaders(now) as u64);
        let (counter, gauge) = (SampleKind::Counter, SampleKind::Gauge);
        let commands = store.apply_shared.commands.load(Ordering::Relaxed);
        let batches = store.apply_shared.batches.load(Ordering::Relaxed);
        let reads = store.reads.load(Ordering::Relaxed);
        let stats = **store.stats.load();
        let rows = [
            (("troupe_raft_log_syncs_total", "Syncs of the Raft log.", counter), log.syncs),
            (
                ("troupe_raft_log_bytes_total", "Bytes written to the Raft log.", counter),
                log.bytes_written,
            ),
            (
                ("troupe_raft_log_entries_total", "Entries appended to the Raft log.", counter),
                log.entries,
            ),
            (
                ("troupe_raft_log_batches_total", "Batches appended to the Raft log.", counter),
                log.batches,
            ),
            (("troupe_applied_commands_total", "Write commands applied.", counter), commands),
            (("troupe_apply_batches_total", "Batches written to the engine.", counter), batches),
            (("troupe_reads_total", "Reads served.", counter), reads),
            (
                ("troupe_collected_records_total", "Old versions garbage-collected.", counter),
                store.garbage.records.load(Ordering::Relaxed),
            ),
            (
                ("troupe_collections_total", "Garbage collection runs.", counter),
                store.garbage.runs.load(Ordering::Relaxed),
            ),
            (
                (
                    "troupe_bulk_share",
                    "Milliseconds of bulk writes allowed per second; 16000 if unlimited.",
                    gauge,
                ),
                store.governor.lock().pace().share().0.into(),
            ),
            (("troupe_replicas", "Replicas that accept messages.", gauge), replicas),
            (("troupe_leaders", "Leaders that sleep or have a valid lease.", gauge), leaders),
            (
                ("troupe_replicas_halted", "Replicas that are halted or quarantined.", gauge),
                stats.halted,
            ),
            (
                ("troupe_store_capacity_bytes", "Size of the Store's disk.", gauge),
                stats.capacity_bytes,
            ),
            (
                ("troupe_store_available_bytes", "Free space on the Store's disk.", gauge),
                stats.available_bytes,
            ),
        ];
        samples.extend(rows.into_iter().map(|(meta, value)| sample(&id, meta, value)));
        samples.extend(consistency_checks(&id, &store.checker.stats));
        for (name, value) in store.health.load().iter() {
            let mut one = sample(
                &id,
                ("troupe_engine", "Key-value engine statistics, by property.", gauge),
                *value,
            );
            one.labels.push(("property", (*name).to_owned()));
            samples.push(one);
        }
    }
    samples
}
