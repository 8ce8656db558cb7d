//! The cluster version: which messages, log entries and rows every node understands.
//!
//! A build announces the highest version that it supports after its release, as in `0.2.0+1`. The
//! cluster is at the lowest version among its members. PD refuses a node below that, so it never falls.
//!
//! To add something that an older node cannot decode, raise [`ClusterVersion::LATEST`], add a
//! [`Feature`] for it, and send it only if the cluster allows that. Always accept it, because the
//! sender may learn of a new version before the receiver does.
use crate::pd::NodeInfo;
use std::fmt;

/// Counts additions to the formats between nodes, independently of releases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterVersion(pub u8);

/// Something that must not be used until every node supports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Transaction commands carry a client's hints to other nodes.
    ClientHints,
    /// PD keeps ranges from being merged or scheduled.
    Restrictions,
    /// PD compares its clock with those of other nodes.
    ClockChecks,
    /// Data is ingested, dropped, backed up and restored in bulk.
    BulkData,
    /// Commits enforce unique indexes, and the catalog records failed builds.
    UniqueIndexes,
    /// Nodes report their figures of the last 24 hours.
    NodeHistory,
    /// Nodes report the slow calls of a transaction.
    TxnCalls,
    /// Nodes report the text of their slow queries.
    SlowQueries,
    /// Leaders evaluate conditions and sums within a prewrite.
    Formulas,
    /// The owner of an interactive transaction runs patches.
    Patches,
    /// PD counts Regions without a majority, Stores list old locks, and nodes report their vitals.
    Problems,
    /// The ids of interactive transactions record their users, and are shown without a mask.
    TxnUsers,
    /// PD tells Stores when their ranges were dropped or given up.
    DropTimes,
    /// Stores compare their health with each other, and tell PD why they are sick.
    Health,
    /// A node passes on the messages between two others whose link is cut.
    Relays,
    /// Requests for a busy key are served in order.
    Turns,
    /// A node can be asked whether the cluster can do without it.
    StopChecks,
    /// The frames to a far node are compressed.
    Compression,
    /// A far gateway hands whole requests to the node that leads their data.
    WholeRequests,
    /// An operator changes a node's labels while it runs.
    Labels,
    /// Prefixes have homes, and PD knows the round trips between regions.
    Homes,
    /// Stores report which Regions share transactions, and PD keeps their leaders together.
    LeaderGroups,
    /// A follower sends a snapshot to a replica that is far from the leader.
    Donors,
    /// A flashback keeps other writers out of a Region.
    Fences,
    /// Changes come with the start of their transaction, and etcd's store may exceed 4 MiB.
    ChangeCapture,
    /// One command commits the keys of several transactions.
    JointCommits,
    /// A Store keeps large values in blob files.
    BlobFiles,
}

impl Feature {
    /// Returns the first cluster version that allows the feature.
    #[must_use]
    pub const fn since(self) -> ClusterVersion {
        match self {
            Self::ClientHints | Self::Restrictions | Self::ClockChecks => ClusterVersion(1),
            Self::BulkData => ClusterVersion(2),
            Self::NodeHistory => ClusterVersion(3),
            Self::Formulas | Self::SlowQueries | Self::TxnCalls => ClusterVersion(3),
            Self::UniqueIndexes | Self::Problems | Self::Patches => ClusterVersion(3),
            Self::Fences | Self::ChangeCapture | Self::JointCommits | Self::BlobFiles => {
                ClusterVersion(4)
            }
            Self::TxnUsers | Self::DropTimes | Self::Donors | Self::LeaderGroups => {
                ClusterVersion(4)
            }
            Self::Health | Self::Relays | Self::Turns | Self::StopChecks => ClusterVersion(4),
            Self::Compression | Self::WholeRequests | Self::Labels | Self::Homes => {
                ClusterVersion(4)
            }
        }
    }
}

impl ClusterVersion {
    /// The highest version that this build supports.
    pub const LATEST: Self = Self(4);

    /// Returns the version of a cluster with exactly these `members`, or 0 if there are none.
    pub fn of<'a>(members: impl IntoIterator<Item = &'a NodeInfo>) -> Self {
        members.into_iter().map(NodeInfo::supports).min().unwrap_or_default()
    }

    /// Returns whether a cluster at this version may use `feature`.
    #[must_use]
    pub fn allows(self, feature: Feature) -> bool {
        self >= feature.since()
    }

    /// Checks that `node` may take part in a cluster at this version.
    ///
    /// # Errors
    /// Returns a message for the node's operator.
    pub fn admit(self, node: &NodeInfo) -> Result<(), String> {
        if node.supports() >= self {
            return Ok(());
        }
        Err(format!(
            "the node's build is too old: it supports cluster version {}, and the cluster is at {self}; start it \
             with the same build as the other nodes. See docs/operating/install.md#upgrading",
            node.supports()
        ))
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Returns this build's [`NodeInfo::version`].
#[must_use]
pub fn build() -> String {
    format!("{}+{}", env!("CARGO_PKG_VERSION"), ClusterVersion::LATEST)
}

impl NodeInfo {
    /// Returns the release of the node's build, such as `0.2.0`.
    #[must_use]
    pub fn release(&self) -> &str {
        self.version.rsplit_once('+').map_or(&self.version, |(release, _)| release)
    }

    /// Returns the highest cluster version that the node supports, or 0 if it announces none.
    #[must_use]
    pub fn supports(&self) -> ClusterVersion {
        let number = self.version.rsplit_once('+').and_then(|(_, number)| number.parse().ok());
        ClusterVersion(number.unwrap_or(0))
    }
}
