//! The result of a consistency check.
use crate::reply::Decimal;
use serde::Serialize;
use troupe_types::Peer;
use troupe_types::check::{CheckReport, Finding};
use utoipa::ToSchema;

/// The result of a consistency check.
#[derive(Debug, Serialize, ToSchema)]
pub struct CheckOut {
    /// Id of the Region.
    pub region: u64,
    /// `consistent`: all replicas agree. `incomplete`: no difference was found, but some replicas
    /// were not checked. `diverged`: a minority differs. `no_majority`: the replicas differ and no
    /// majority of the voters agrees, so none was quarantined.
    pub verdict: &'static str,
    /// The log index at which the replicas were compared.
    #[schema(value_type = String)]
    pub index: Decimal,
    /// The result for each replica.
    pub replicas: Vec<CheckedReplica>,
}

/// What a consistency check found out about one replica.
#[derive(Debug, Serialize, ToSchema)]
pub struct CheckedReplica {
    /// Id of the replica.
    pub peer: u64,
    /// Id of the Store that holds the replica.
    pub store: u64,
    /// `agrees`, `differs` (from the majority), `disputed` (there is no majority) or `not_checked`.
    pub result: &'static str,
    /// Whether this check quarantined the replica.
    pub quarantined: bool,
    /// 16 hexadecimal digits. Comparable only within one check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
    /// Number of stored rows in the checksum, including versions and locks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// Total size of those rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Why the replica was not checked, or could not be quarantined.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl From<CheckReport> for CheckOut {
    fn from(report: CheckReport) -> Self {
        Self {
            region: report.region.get(),
            verdict: report.outcome().as_str(),
            index: Decimal(report.index.get()),
            replicas: report.replicas.into_iter().map(replica).collect(),
        }
    }
}

fn replica((peer, finding): (Peer, Finding)) -> CheckedReplica {
    let sum = finding.checksum();
    let (result, quarantined, reason) = match finding {
        Finding::Agrees(_) => ("agrees", false, None),
        Finding::Differs { quarantine_error: error, .. } => ("differs", error.is_none(), error),
        Finding::Disputed(_) => ("disputed", false, None),
        Finding::NotChecked { why } => ("not_checked", false, Some(why)),
    };
    CheckedReplica {
        peer: peer.id.get(),
        store: peer.store.get(),
        result,
        quarantined,
        checksum: sum.map(|sum| format!("{:016x}", sum.hash)),
        rows: sum.map(|sum| sum.rows),
        bytes: sum.map(|sum| sum.bytes),
        reason,
    }
}
