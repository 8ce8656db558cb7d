//! Node, cluster and logging settings.
use crate::listeners::TikvListener;
use crate::table::section;
use crate::units::ByteSize;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

section! {
    /// This node: addresses, data directories, labels, size.
    NodeConfig as "node" {
        /// Listen address of the JSON API, as `host:port`. A non-loopback host requires `certs` or `insecure`.
        http_address: String = "127.0.0.1:20180".to_owned(),
        /// Listen address for other nodes and TiKV's clients, as `host:port`. A non-loopback host
        /// requires `certs` or `insecure`.
        grpc_address: String = "127.0.0.1:20160".to_owned(),
        /// Advertised `host:port` of the JSON API. If empty, `http-address` is used. Required when
        /// `http-address` listens on all interfaces (`0.0.0.0`).
        #[serde(with = "crate::units::empty_is_none")]
        advertise_http: Option<String> = None,
        /// The `host:port` advertised to nodes and TiKV's clients. If empty, `grpc-address` is used. Required
        /// when `grpc-address` listens on all interfaces (`0.0.0.0`).
        #[serde(with = "crate::units::empty_is_none")]
        advertise_grpc: Option<String> = None,
        /// Other addresses at which this node reaches some nodes, by the ones that they advertise, such as
        /// `{ "10.1.0.5:20160" = "127.0.0.1:7000" }` for a tunnel. `troupe demo --geo` adds its delays this way.
        detours: BTreeMap<String, String> = BTreeMap::new(),
        /// Data directories; at least one. Each is a separate Store, so use one per disk.
        data: Vec<PathBuf> = vec![PathBuf::from("data")],
        /// Location labels, such as `{ zone = "a", rack = "7" }`. Replicas are spread by the labels in
        /// `schedule.location-labels`, and placement rules can refer to any label. If empty, the node keeps
        /// the labels that it has.
        labels: BTreeMap<String, String> = BTreeMap::new(),
        /// Directory with `ca.crt`, `node.crt` and `node.key`. If set, both ports use TLS, and clients
        /// must sign in. If empty, `certs` in the first data directory is used if it holds a certificate.
        /// The files are reloaded when they change.
        #[serde(with = "crate::units::empty_is_none")]
        certs: Option<String> = None,
        /// Allow addresses that other machines can reach, without `certs`. Anyone who can connect can
        /// then read, change and destroy all data.
        insecure: bool = false,
        /// Number of cores to size the node for. Up to 4096; 0 means those of the machine, or its
        /// container's limit.
        cores: usize = 0,
        /// Limit on the node's memory. Close to it, caches shrink and writes are slowed, then rejected. At least
        /// 256MiB; 0 means that of the machine, or its container's limit. Set it if the machine is shared.
        memory: ByteSize = ByteSize(0),
    }
}

impl NodeConfig {
    /// Returns the advertised HTTP address, falling back to the listen address.
    #[must_use]
    pub fn reachable_http(&self) -> &str {
        self.advertise_http.as_deref().unwrap_or(&self.http_address)
    }

    /// Returns the advertised gRPC address, falling back to the listen address.
    #[must_use]
    pub fn reachable_grpc(&self) -> &str {
        self.advertise_grpc.as_deref().unwrap_or(&self.grpc_address)
    }
}

section! {
    /// The cluster that this node creates or joins. Some keys are read only at cluster creation;
    /// changing them later has no effect.
    ClusterConfig as "cluster" {
        /// Cluster name. Dangerous operations require it as confirmation. Read at cluster creation.
        /// 1 to 64 characters: letters, digits, `-`, `_`, `.`
        name: String = "troupe".to_owned(),
        /// HTTP addresses (`host:port`) of nodes in the cluster to join. If the list and the data
        /// directory are both empty, a new cluster is created. A member uses it only to find nodes
        /// whose addresses have changed, and to add an empty data directory.
        join: Vec<String> = Vec::new(),
        /// Create the initial Regions once this many Stores have joined. Read at cluster creation.
        /// 1 to 1000.
        bootstrap_stores: u32 = 1,
        /// Initial number of Regions in each of the two spaces. Read at cluster creation.
        /// 1 to 100000.
        bootstrap_regions: u32 = 1,
        /// Number of replicas per Region, unless a placement rule says otherwise. An odd number from 1 to
        /// 7. Read at cluster creation; change it later with `troupe ctl config set`.
        replicas: u32 = 3,
        /// Number of replicas of the Placement Driver's state. Otherwise like `replicas`.
        pd_replicas: u32 = 3,
        /// The API version of the gRPC port: `v2`, `v1-raw` or `v1-txn`. V1 has no keyspaces, and shows
        /// only the raw or only the transactional keys. Read at cluster creation; change it later with
        /// `troupe ctl config set`. Clients that use another version need `tikv-listeners`.
        tikv_api: TikvApi = TikvApi::V2,
        /// Further ports for TiKV's clients, which every node opens above its gRPC port: `tidb` (+1040, V1
        /// in a keyspace of its own), `v1-txn` (+2040), `v1-raw` (+3040) and `v2` (+4040). Read at cluster
        /// creation; change it later with `troupe ctl config set`.
        tikv_listeners: Vec<TikvListener> = Vec::new(),
        /// Keep the history of raw keys, so that they can be watched, fed to other systems and restored to
        /// any time. Raw writes become slower, and need the Placement Driver. Read at cluster creation.
        raw_history: bool = false,
    }
}

section! {
    /// Logging. Logs are written to stderr.
    LogConfig as "log" {
        /// Log level: `error`, `warn`, `info`, `debug` or `trace`, or a per-crate filter such as
        /// `info,troupe_actors=debug`.
        level: String = "info".to_owned(),
        /// Log format: `human` (readable text), `json` (one object per line), or `auto` (`human` on
        /// a terminal, `json` otherwise).
        format: LogFormat = LogFormat::Auto,
    }
}

/// How TiKV's clients see keys and Regions. It does not affect how they are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TikvApi {
    V2,
    V1Raw,
    V1Txn,
}

impl TikvApi {
    /// The name of the setting.
    pub const KEY: &str = "cluster.tikv-api";

    /// Returns the value as it is written in the configuration.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::V2 => "v2",
            Self::V1Raw => "v1-raw",
            Self::V1Txn => "v1-txn",
        }
    }
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human on a terminal, JSON otherwise.
    #[default]
    Auto,
    /// Human-readable text.
    Human,
    /// One JSON object per line.
    Json,
}
