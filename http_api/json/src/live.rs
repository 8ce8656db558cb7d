//! Response bodies for the live figures of nodes, their slow requests and their logs.
use super::node::ActorOut;
use super::reply::Hex64;
use super::txn::when::WallTime;
use serde::Serialize;
use troupe_types::NodeId;
use troupe_types::pd::NodeInfo;
use troupe_types::report::node::{ActorPulse, Crash, KindPulse, LogLine, Pulse, Timing, Work};
use troupe_types::report::requests::RequestRecord;
use troupe_types::report::trace::Delay;
use utoipa::ToSchema;

/// Returns `count` per second, rounded to one decimal place.
#[expect(clippy::cast_precision_loss, reason = "rates need not be exact")]
fn per_second(count: u64, window_us: u64) -> f64 {
    count.saturating_mul(10_000_000).checked_div(window_us).unwrap_or(0) as f64 / 10.0
}

/// How often something happened in the last few seconds, and how long it took. Percentiles are within
/// 13% of the true value, and null if there is nothing to count.
#[derive(Debug, Serialize, ToSchema)]
pub struct TimingOut {
    pub per_second: f64,
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
    /// The median before the last few seconds, since the node started.
    pub usual_p50_us: Option<u64>,
    /// The 99th percentile in that time.
    pub usual_p99_us: Option<u64>,
}

impl TimingOut {
    /// Combines timings, each with the length of its window.
    fn new<'a>(timings: impl IntoIterator<Item = (&'a Timing, u64)>) -> Self {
        let (Timing { mut recent, mut earlier }, mut rate) = (Timing::default(), 0.0);
        for (timing, window_us) in timings {
            (recent, earlier) = (recent.plus(&timing.recent), earlier.plus(&timing.earlier));
            rate += per_second(timing.recent.total(), window_us);
        }
        Self {
            per_second: (rate * 10.0).round() / 10.0,
            p50_us: recent.percentile_us(50),
            p99_us: recent.percentile_us(99),
            usual_p50_us: earlier.percentile_us(50),
            usual_p99_us: earlier.percentile_us(99),
        }
    }
}

/// The data requests that gateways have served in the last few seconds.
#[derive(Debug, Serialize, ToSchema)]
pub struct TrafficOut {
    pub reads: TimingOut,
    pub writes: TimingOut,
    /// Responses with a status of 500 or above.
    pub failures_per_second: f64,
}

impl TrafficOut {
    fn new(pulses: &[&Pulse]) -> Self {
        let failures = pulses.iter().map(|it| per_second(it.failures, it.window_us));
        Self {
            reads: TimingOut::new(pulses.iter().map(|it| (&it.reads, it.window_us))),
            writes: TimingOut::new(pulses.iter().map(|it| (&it.writes, it.window_us))),
            failures_per_second: failures.fold(0.0, |sum, rate| sum + rate),
        }
    }
}

/// What one or more actors did in the last few seconds.
#[derive(Debug, Serialize, ToSchema)]
pub struct WorkOut {
    pub messages_per_second: f64,
    /// The share of one core that their handlers used.
    pub busy_percent: f64,
    /// The average time that a message spent in a mailbox.
    pub wait_us: u64,
}

impl WorkOut {
    fn new(work: Work, window_us: u64) -> Self {
        Self {
            messages_per_second: per_second(work.handled, window_us),
            busy_percent: per_second(work.busy_us, window_us.saturating_mul(10_000)),
            wait_us: work.mean_wait_us(),
        }
    }
}

/// An actor and its recent work.
#[derive(Debug, Serialize, ToSchema)]
pub struct LiveActor {
    #[serde(flatten)]
    pub actor: ActorOut,
    pub recent: WorkOut,
}

/// The actors of one kind on a node.
#[derive(Debug, Serialize, ToSchema)]
pub struct KindOut {
    pub kind: String,
    /// Number of actors, including those that are asleep.
    pub count: u64,
    pub asleep: u64,
    /// Number of messages in their mailboxes.
    pub depth: u64,
    pub recent: WorkOut,
    /// First those that are out of service, then by the total time that their messages waited.
    pub actors: Vec<LiveActor>,
}

impl KindOut {
    fn new(
        KindPulse { kind, actors, asleep, depth, recent, first }: KindPulse,
        window_us: u64,
    ) -> Self {
        let live = |it: ActorPulse| LiveActor {
            recent: WorkOut::new(it.recent, window_us),
            actor: it.into(),
        };
        let (recent, first) =
            (WorkOut::new(recent, window_us), first.into_iter().map(live).collect());
        Self { kind, count: actors, asleep, depth, recent, actors: first }
    }
}

/// The syncs of a Store's Raft log.
#[derive(Debug, Serialize, ToSchema)]
pub struct DiskOut {
    /// Name of the Store's actor, such as `store-1`.
    pub store: String,
    pub syncs: TimingOut,
}

/// A recent crash of an actor.
#[derive(Debug, Serialize, ToSchema)]
pub struct CrashOut {
    #[schema(value_type = String, format = DateTime)]
    pub at: WallTime,
    /// Id of the actor.
    pub actor: u64,
    pub name: String,
    /// Action taken: `restart`, `quarantine` or `escalate`.
    pub verdict: String,
    /// The start of the panic message.
    pub panic: String,
}

/// The figures of a node that has responded.
#[derive(Debug, Serialize, ToSchema)]
pub struct FiguresOut {
    /// The period that recent figures cover, up to five seconds.
    pub window_ms: u64,
    pub traffic: TrafficOut,
    pub disks: Vec<DiskOut>,
    pub kinds: Vec<KindOut>,
    /// Newest first.
    pub crashes: Vec<CrashOut>,
}

impl From<Pulse> for FiguresOut {
    fn from(pulse: Pulse) -> Self {
        let (traffic, window_us) = (TrafficOut::new(&[&pulse]), pulse.window_us);
        let disk = |(store, syncs)| DiskOut { store, syncs: TimingOut::new([(&syncs, window_us)]) };
        let crash = |Crash { at, actor, name, verdict, panic }| CrashOut {
            at: WallTime(at),
            actor,
            name,
            verdict,
            panic,
        };
        Self {
            window_ms: window_us / 1000,
            traffic,
            disks: pulse.syncs.into_iter().map(disk).collect(),
            kinds: pulse.kinds.into_iter().map(|kind| KindOut::new(kind, window_us)).collect(),
            crashes: pulse.crashes.into_iter().map(crash).collect(),
        }
    }
}

/// A node, with either its figures or the reason why there are none.
#[derive(Debug, Serialize, ToSchema)]
pub struct LiveNode {
    pub id: u64,
    /// Address of its HTTP server.
    pub http: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub figures: Option<FiguresOut>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A page of nodes.
#[derive(Debug, Serialize, ToSchema)]
pub struct NodesOut {
    /// By id.
    pub items: Vec<LiveNode>,
    /// Number of nodes in the cluster.
    pub total: usize,
    /// The sum over the nodes on this page.
    pub traffic: TrafficOut,
}

impl NodesOut {
    /// Converts the nodes' answers.
    #[must_use]
    pub fn new(answers: Vec<(NodeInfo, Result<Pulse, String>)>, total: usize) -> Self {
        let pulses: Vec<_> = answers.iter().filter_map(|(_, pulse)| pulse.as_ref().ok()).collect();
        let traffic = TrafficOut::new(&pulses);
        let node = |(node, pulse): (NodeInfo, Result<Pulse, String>)| LiveNode {
            id: node.id.get(),
            http: node.http_address,
            error: pulse.as_ref().err().cloned(),
            figures: pulse.ok().map(FiguresOut::from),
        };
        Self { items: answers.into_iter().map(node).collect(), total, traffic }
    }
}

/// What a request spent most of its time on.
#[derive(Debug, Serialize, ToSchema)]
pub struct DelayOut {
    /// See the `path` of a trace.
    pub activity: &'static str,
    /// Id of the node.
    pub node: Option<u64>,
    /// Name of the actor or component.
    pub place: String,
    pub took_us: u64,
}

impl From<Delay> for DelayOut {
    fn from(Delay { activity, node, place, us }: Delay) -> Self {
        Self { activity: activity.name(), node, place, took_us: us }
    }
}

/// A finished request.
#[derive(Debug, Serialize, ToSchema)]
pub struct RequestOut {
    /// Its `Kv-Request-Id`.
    #[schema(value_type = String)]
    pub id: Hex64,
    /// Id of the node that received it.
    pub node: u64,
    /// When it finished.
    #[schema(value_type = String, format = DateTime)]
    pub at: WallTime,
    /// The id of its operation in this document.
    pub operation: String,
    /// The HTTP status of its response.
    pub status: u16,
    pub took_us: u64,
    /// Id of its trace, if it was traced.
    #[schema(value_type = Option<String>)]
    pub trace: Option<Hex64>,
    /// Only for a slow or failed request with a trace, about a second after it finished.
    pub delay: Option<DelayOut>,
}

impl RequestOut {
    /// Converts a record from `node`.
    #[must_use]
    pub fn new(node: NodeId, record: RequestRecord) -> Self {
        let RequestRecord { id, at, operation, status, took_us, trace, delay } = record;
        let (node, trace, delay) = (node.get(), trace.map(Hex64), delay.map(DelayOut::from));
        Self { id: Hex64(id), node, at: WallTime(at), operation, status, took_us, trace, delay }
    }
}

/// Recent requests.
#[derive(Debug, Serialize, ToSchema)]
pub struct RequestsOut {
    /// Newest first.
    pub items: Vec<RequestOut>,
    /// Ids of the nodes that did not respond.
    pub silent: Vec<u64>,
}

/// A line of the log.
#[derive(Debug, Serialize, ToSchema)]
pub struct LogLineOut {
    /// Counts the lines since the process started, from 1.
    pub number: u64,
    #[schema(value_type = String, format = DateTime)]
    pub at: WallTime,
    /// `debug`, `info`, `warn` or `error`.
    pub level: &'static str,
    /// The message and its fields, up to 1000 characters.
    pub text: String,
}

impl From<LogLine> for LogLineOut {
    fn from(LogLine { number, at, level, text }: LogLine) -> Self {
        Self { number, at: WallTime(at), level: level.name(), text }
    }
}

/// The end of a node's log.
#[derive(Debug, Serialize, ToSchema)]
pub struct LogOut {
    /// Id of the node.
    pub node: u64,
    /// Oldest first.
    pub items: Vec<LogLineOut>,
}
