//! What to use instead of the paths and settings of PD that Troupe has no counterpart for.
use super::request::{invalid, missing};
use super::rest::segments_of;
use tonic::Status;

pub(super) const OWN_SETTINGS: &str = "Troupe has its own settings; see `troupe ctl config show`, and change them with `troupe ctl config set`";
const TRAFFIC: &str = "Troupe counts a Region's read and written bytes together; use `region topread query`, `region topwrite query` or `troupe ctl hot`";

/// Each pattern also covers the paths below it, for all methods. The first match counts.
const PATHS: &[(&str, &str)] = &[
    ("v1/admin/unsafe", "use `troupe recover`; see docs/operating/accidents.md"),
    (
        "v1/config/cluster-version",
        "the version follows the nodes' builds; see `troupe ctl cluster`",
    ),
    (
        "v1/config/label-property",
        "use `scheduler add evict-leader-scheduler`, or `troupe ctl rule set`",
    ),
    ("v1/config/pd-server", OWN_SETTINGS),
    (
        "v1/config/replication-mode",
        "a write always needs a majority; place replicas with `troupe ctl home` or `troupe ctl rule set`",
    ),
    ("v1/config/rules/region", "use `troupe ctl rule list` and `troupe ctl rule check`"),
    ("v1/hotspot/buckets", "Regions have no buckets; use `troupe ctl hot`"),
    (
        "v1/hotspot/regions/history",
        "use `troupe ctl hot`, or the dashboard's heat map for the past",
    ),
    (
        "v1/members/*/*",
        "PD runs inside the nodes and has no priorities; use `member leader transfer`, or take a node out with `troupe ctl store drain`",
    ),
    ("v1/plugin", "Troupe has no plugins; use `troupe ctl rule set`"),
    ("v1/regions/cpu", "Troupe does not measure a Region's CPU time; use `troupe ctl hot`"),
    ("v1/regions/keyspace", "use `region keys`, or `troupe ctl regions`"),
    (
        "v1/regions/range-holes",
        "use `troupe ctl problems`, which names the ranges without a leader",
    ),
    ("v1/regions/readflow", TRAFFIC),
    ("v1/regions/writeflow", TRAFFIC),
    (
        "v1/scheduler-config",
        "only evict-leader-scheduler has a configuration; change the `schedule` settings with `troupe ctl config set`",
    ),
    ("v1/service-middleware", "limit a user's rate with `troupe auth role set`"),
    (
        "v1/store/*/limit",
        "all Stores have the same rate; use `store limit all`, or `troupe ctl store set ID --snapshot-limit COUNT`",
    ),
    (
        "v1/stores/limit/scene",
        "the rate does not depend on the load; use `store limit all`, or `troupe ctl config set schedule.snapshot-interval=…`",
    ),
    ("v2/tso/keyspace-groups", "PD's leader issues all timestamps; see `troupe ctl cluster`"),
    (
        "/resource-manager/api/v1/config/controller",
        "the costs of requests are fixed; use TiDB's ALTER RESOURCE GROUP",
    ),
];

/// The names of some settings, and the advice for them.
const SETTINGS: &[(&[&str], &str)] = &[
    (
        &["hot-region-schedule-limit"],
        "use `scheduler pause balance-hot-region-scheduler`, or `troupe ctl config set schedule.hot-requests=…`",
    ),
    (
        &["replica-schedule-limit", "enable-make-up-replica", "enable-remove-down-replica"],
        "use `troupe ctl scheduler pause missing-replicas`, or set max-store-down-time",
    ),
    (
        &["max-merge-region-size", "max-merge-region-keys"],
        "a merged Region stays within a quarter of the limits for a split; use `troupe ctl config set regions.split-size=…`",
    ),
    (&["isolation-level"], "give a rule an isolation level with `troupe ctl rule set`"),
    (&["tolerant-size-ratio"], "use `troupe ctl config set schedule.tolerance-percent=…`"),
];

/// Returns the error for a path that is not served. Clients do not retry any of these.
pub(super) fn for_path(path: &[&str]) -> Status {
    if path == ["pd", "api", "v1", "admin", "reset-ts"] {
        // BR goes on after this status.
        return Status::permission_denied(
            "Troupe does not move its clock; restored rows get new timestamps",
        );
    }
    let covers = |pattern| {
        let mut path = path.iter();
        segments_of(pattern).all(|part| path.next().is_some_and(|it| part == "*" || part == *it))
    };
    let advice = PATHS.iter().find(|(pattern, _)| covers(pattern));
    advice.map_or_else(missing, |(_, advice)| invalid(format!("not supported: {advice}")))
}

pub(super) fn for_setting(name: &str) -> Status {
    let short = name.rsplit('.').next().unwrap_or_default();
    let advice = SETTINGS.iter().find(|(names, _)| names.contains(&short));
    invalid(format!("{name:.100} is not supported: {}", advice.map_or(OWN_SETTINGS, |it| it.1)))
}

pub(super) fn for_scheduler(name: &str) -> Status {
    let advice = match name {
        "scatter-range" | "scatter-range-scheduler" => "use `troupe ctl scatter`",
        "grant-leader-scheduler" | "grant-hot-region-scheduler" | "label-scheduler" => {
            "say where leaders belong with `troupe ctl rule set`"
        }
        "evict-slow-store-scheduler" | "evict-slow-trend-scheduler" => {
            "slow Stores already lose their leaders; see `troupe ctl scheduler show evict-leaders`"
        }
        _ => "`troupe ctl schedulers` lists the ones that Troupe has",
    };
    invalid(format!("{name:.100} is not supported: {advice}"))
}
