//! What a run measures, and in which order.
use super::accounts::Pairing;
use crate::cli::RunArgs;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The system under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TargetName {
    /// A fresh Troupe cluster with a process for each node
    Troupe,
    /// The same with TLS on every connection, and a client certificate
    TroupeTls,
    /// A fresh Troupe cluster with encryption at rest
    TroupeEncrypted,
    /// A fresh Troupe cluster, through JSON over HTTP/2
    TroupeHttp2,
    /// A fresh Troupe cluster, through TiKV's unary gRPC calls (raw workloads only)
    TroupeGrpc,
    /// The same through TiKV's BatchCommands streams
    TroupeBatch,
    /// A fresh three-process etcd cluster
    Etcd,
    /// A fresh PostgreSQL primary with two standbys, one of which must confirm each write
    Postgres,
    /// A fresh three-process ZooKeeper ensemble (no scans)
    Zookeeper,
    /// The existing TiKV cluster at --tikv-pd, through BatchCommands streams
    Tikv,
    /// The existing Troupe cluster at --url
    Running,
    /// An HTTP server that responds immediately, to measure the load generator's ceiling.
    #[value(skip)]
    EchoHttp,
    /// The gRPC equivalent of `EchoHttp`.
    #[value(skip)]
    EchoGrpc,
}

impl TargetName {
    /// Returns the name used in results and tables.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Troupe => "troupe",
            Self::TroupeTls => "troupe-tls",
            Self::TroupeEncrypted => "troupe-encrypted",
            Self::TroupeHttp2 => "troupe-http2",
            Self::TroupeGrpc => "troupe-grpc",
            Self::TroupeBatch => "troupe-batch",
            Self::Etcd => "etcd",
            Self::Postgres => "postgres",
            Self::Zookeeper => "zookeeper",
            Self::Tikv => "tikv",
            Self::Running => "running",
            Self::EchoHttp => "echo-http",
            Self::EchoGrpc => "echo-grpc",
        }
    }

    /// Returns whether the clients use Troupe's JSON API.
    #[must_use]
    pub fn is_json(self) -> bool {
        matches!(
            self,
            Self::Troupe
                | Self::TroupeTls
                | Self::TroupeEncrypted
                | Self::TroupeHttp2
                | Self::Running
        )
    }
}

/// How clients choose a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Route {
    /// Spread clients evenly over the servers, regardless of which one leads
    #[default]
    Any,
    /// Send each request to the server that led its key when the measurement began
    Leader,
}

/// Who places the leaders of a Troupe cluster that the benchmark starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Leaders {
    /// Spread them evenly over the nodes, and keep them there
    #[default]
    Spread,
    /// Let PD balance, and run each workload unmeasured until no leader has moved for 20 seconds
    Pd,
}

/// The operations that clients perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Overwrite random keys
    Put,
    /// Read random keys, linearizably
    Get,
    /// Mix puts and gets at random, half each
    Mixed,
    /// Read 32 scattered keys in one request (Troupe's JSON API and etcd only)
    MultiGet,
    /// Read 100 consecutive rows starting at a random key
    Scan,
    /// YCSB A: 50% gets and 50% puts, mostly of a few popular keys
    YcsbA,
    /// YCSB B: 95% gets and 5% puts
    YcsbB,
    /// YCSB C: only gets
    YcsbC,
    /// YCSB D: 95% gets, mostly of new keys, and 5% inserts
    YcsbD,
    /// YCSB E: 95% scans of up to 100 rows, and 5% inserts
    YcsbE,
    /// YCSB F: 50% gets, and 50% gets followed by a put
    YcsbF,
    /// Overwrite random keys in the transactional space
    KvPut,
    /// Read random keys in the transactional space, linearizably
    KvGet,
    /// Transfer an amount between two random accounts in one transaction
    Transfer,
    /// Transfer only if the source account has sufficient funds
    TransferIf,
    /// Transfer within a Region, with one-phase commit (Troupe only)
    OnePhase,
    /// Transfer within a Region, forcing two-phase commit (Troupe only)
    NearTwoPhase,
    /// Transfer between two Regions, with async commit (Troupe only)
    Async,
    /// Transfer between two Regions, forcing two-phase commit (Troupe only)
    TwoPhase,
}

/// What a workload reads and writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// Values in the raw space, or in etcd's only key space.
    Raw,
    /// Values in the transactional space.
    Kv,
    /// Account balances in the transactional space.
    Accounts,
}

/// The kind of transfer that a workload performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferKind {
    pub pairing: Pairing,
    /// Whether the transfer requires sufficient funds.
    pub conditional: bool,
    /// Whether to force two-phase commit even when a faster path is available.
    pub two_phase: bool,
}

impl Workload {
    /// Returns the name used in results and tables.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Mixed => "mixed",
            Self::MultiGet => "multi-get",
            Self::Scan => "scan",
            Self::YcsbA => "ycsb-a",
            Self::YcsbB => "ycsb-b",
            Self::YcsbC => "ycsb-c",
            Self::YcsbD => "ycsb-d",
            Self::YcsbE => "ycsb-e",
            Self::YcsbF => "ycsb-f",
            Self::KvPut => "kv-put",
            Self::KvGet => "kv-get",
            Self::Transfer => "transfer",
            Self::TransferIf => "transfer-if",
            Self::OnePhase => "one-phase",
            Self::NearTwoPhase => "near-two-phase",
            Self::Async => "async",
            Self::TwoPhase => "two-phase",
        }
    }

    /// Returns the space that the workload reads and writes.
    #[must_use]
    pub fn space(self) -> Space {
        match self {
            Self::Put
            | Self::Get
            | Self::Mixed
            | Self::MultiGet
            | Self::Scan
            | Self::YcsbA
            | Self::YcsbB
            | Self::YcsbC
            | Self::YcsbD
            | Self::YcsbE
            | Self::YcsbF => Space::Raw,
            Self::KvPut | Self::KvGet => Space::Kv,
            Self::Transfer
            | Self::TransferIf
            | Self::OnePhase
            | Self::NearTwoPhase
            | Self::Async
            | Self::TwoPhase => Space::Accounts,
        }
    }

    /// Returns the kind of transfer, or `None` if this is not a transfer workload.
    #[must_use]
    pub fn transfers(self) -> Option<TransferKind> {
        let kind = |pairing, two_phase| {
            Some(TransferKind { pairing, conditional: self == Self::TransferIf, two_phase })
        };
        match self {
            Self::Transfer | Self::TransferIf => kind(Pairing::Any, false),
            Self::OnePhase => kind(Pairing::OneRegion, false),
            Self::NearTwoPhase => kind(Pairing::OneRegion, true),
            Self::Async => kind(Pairing::TwoRegions, false),
            Self::TwoPhase => kind(Pairing::TwoRegions, true),
            _ => None,
        }
    }

    /// Returns whether `target` supports the workload. Only Troupe has Regions and two spaces.
    #[must_use]
    pub fn is_for(self, target: TargetName) -> bool {
        match target {
            TargetName::Troupe
            | TargetName::TroupeTls
            | TargetName::TroupeEncrypted
            | TargetName::TroupeHttp2
            | TargetName::Running => true,
            TargetName::TroupeGrpc | TargetName::TroupeBatch | TargetName::Tikv => {
                self.space() == Space::Raw && self != Self::MultiGet
            }
            TargetName::Postgres => self == Self::Transfer || self.is_for(TargetName::Tikv),
            TargetName::Zookeeper => {
                self.space() == Space::Raw
                    && !matches!(self, Self::MultiGet | Self::Scan | Self::YcsbE)
            }
            TargetName::Etcd | TargetName::EchoHttp | TargetName::EchoGrpc => {
                let whole = self.transfers().is_some_and(|kind| kind.pairing == Pairing::Any);
                whole || self.space() == Space::Raw
            }
        }
    }
}

/// The plan for one measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CellPlan {
    pub workload: Workload,
    pub clients: usize,
    /// Requests per second in an open loop. With `None`, each client waits for a response before
    /// sending its next request.
    pub rate: Option<u32>,
}

/// The settings of a run, resolved from the command line.
#[derive(Clone, Debug)]
pub struct Options {
    /// The systems to measure, in turn within each repetition.
    pub targets: Vec<TargetName>,
    /// The measurements to run on each fresh cluster, in order.
    pub cells: Vec<CellPlan>,
    /// Value sizes; each gets its own clusters.
    pub value_bytes: Vec<usize>,
    /// Number of clusters per target and value size.
    pub repetitions: u32,
    /// Number of distinct keys.
    pub keys: u32,
    /// Unmeasured time before each measurement.
    pub warm_up: Duration,
    /// Length of each measurement.
    pub duration: Duration,
}

const TARGETS: [TargetName; 4] =
    [TargetName::Troupe, TargetName::TroupeBatch, TargetName::Etcd, TargetName::Tikv];
/// The `--quick` defaults are sized to take a minute or two.
const QUICK_CLIENTS: &[usize] = &[1, 256];
const CLIENTS: &[usize] = &[1, 64, 256];
const QUICK_WORKLOADS: &[Workload] = &[Workload::Put, Workload::Get];
const WORKLOADS: &[Workload] = &[Workload::Put, Workload::Get, Workload::Mixed];
const QUICK_VALUES: &[usize] = &[256];
const VALUES: &[usize] = &[256, 1024];

impl Options {
    /// Builds the options from `args`, filling in defaults.
    #[must_use]
    pub fn new(args: &RunArgs) -> Self {
        let quick = args.quick;
        let clients = chosen(&args.clients, if quick { QUICK_CLIENTS } else { CLIENTS });
        let workloads = chosen(&args.workloads, if quick { QUICK_WORKLOADS } else { WORKLOADS });
        let rates = chosen(&args.rate, &[]);
        let seconds = |given: Option<Duration>, quickly, fully| {
            given.unwrap_or(Duration::from_secs(if quick { quickly } else { fully }))
        };
        let is_measurable = |target: &TargetName| {
            workloads.iter().any(|workload| workload.is_for(*target))
                && (*target != TargetName::Tikv || args.tikv_pd.is_some())
        };
        let targets: Vec<_> = TARGETS.into_iter().filter(is_measurable).collect();
        Self {
            targets: chosen(&args.targets, &targets),
            cells: cells(&clients, &workloads, &rates, args.open_only),
            value_bytes: chosen(&args.value_bytes, if quick { QUICK_VALUES } else { VALUES }),
            repetitions: args.repetitions.unwrap_or(if quick { 1 } else { 3 }),
            keys: args.keys,
            warm_up: seconds(args.warm_up, 1, 2),
            duration: seconds(args.duration, 3, 6),
        }
    }
}

fn chosen<T: Clone>(given: &[T], otherwise: &[T]) -> Vec<T> {
    if given.is_empty() { otherwise.to_vec() } else { given.to_vec() }
}

/// Plans the closed loops first, then the open loops, which use the largest client count.
fn cells(
    clients: &[usize],
    workloads: &[Workload],
    rates: &[u32],
    open_only: bool,
) -> Vec<CellPlan> {
    let mut cells = Vec::new();
    for &clients in if open_only { &[] } else { clients } {
        cells.extend(workloads.iter().map(|&workload| CellPlan { workload, clients, rate: None }));
    }
    let most = clients.iter().copied().max().unwrap_or(1);
    for &rate in rates {
        let open = |&workload| CellPlan { workload, clients: most, rate: Some(rate) };
        cells.extend(workloads.iter().map(open));
    }
    cells
}

#[cfg(test)]
mod tests;
