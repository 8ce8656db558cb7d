//! Tests of log truncation and of the entries kept for slow replicas.
use super::cluster::{Cluster, options, put};
use crate::region_peer::core::Input;
use troupe_types::LogIndex;

/// Truncates the log of the replica on `store` and returns its new first index.
pub(super) fn cut(cluster: &mut Cluster, store: u64) -> LogIndex {
    let durable = cluster.node(store).applied.0;
    cluster.give(store, Input::LogMayBeCut { durable, is_nearly_full: false });
    cluster.status(store).first_index
}

#[test]
fn a_leader_truncates_its_log_but_keeps_entries_for_slow_replicas() {
    let mut cluster = Cluster::led();
    for i in 0..20 {
        cluster.write(1, put("b", &i.to_string()));
    }
    let applied = cluster.status(1).applied;
    assert_eq!(cut(&mut cluster, 1), applied.next(), "all replicas are up to date");
    cluster.isolate(3);
    for i in 0..20 {
        cluster.write(1, put("b", &i.to_string()));
    }
    let kept = options().log_keep_entries;
    let applied = cluster.status(1).applied;
    assert_eq!(cut(&mut cluster, 1), LogIndex(applied.get() - kept + 1));
    // A second truncation has nothing to do.
    cluster.node(1).compacted = None;
    cut(&mut cluster, 1);
    assert_eq!(cluster.node(1).compacted, None);
}

#[test]
fn a_slightly_lagging_replica_delays_truncation() {
    let mut cluster = Cluster::led();
    cluster.isolate(3);
    let has = cluster.status(3).last_index;
    for i in 0..5 {
        cluster.write(1, put("b", &i.to_string()));
    }
    assert_eq!(cut(&mut cluster, 1), has.next());
}

#[test]
fn unapplied_entries_are_never_truncated() {
    let mut cluster = Cluster::led();
    let before = cluster.status(1).first_index;
    cluster.give(1, Input::LogMayBeCut { durable: LogIndex(0), is_nearly_full: false });
    assert_eq!(cluster.status(1).first_index, before);
    cluster.give(1, Input::LogMayBeCut { durable: LogIndex(1000), is_nearly_full: false });
    let status = cluster.status(1);
    assert!(status.first_index <= status.applied.next());
}

/// Regression: followers truncated their whole log, so after a leader change every slightly lagging
/// replica needed a full snapshot.
#[test]
fn a_follower_also_keeps_entries_for_slow_replicas() {
    let mut cluster = Cluster::led();
    for i in 0..20 {
        cluster.write(1, put("b", &i.to_string()));
    }
    cluster.tick(&[1], 2);
    let applied = cluster.status(2).applied.get();
    assert_eq!(cut(&mut cluster, 2), LogIndex(applied - options().log_keep_entries + 1));
}

/// A limit on the count is not enough: 4,096 entries of 6 MiB take 24 GiB.
#[test]
fn log_retention_is_also_limited_by_bytes() {
    let mut cluster = Cluster::led();
    cluster.isolate(3);
    for _ in 0..9 {
        cluster.write(1, put("b", &"x".repeat(900)));
    }
    cluster.tick(&[1], 2);
    for store in [1, 2] {
        let applied = cluster.status(store).applied.get();
        let first = cut(&mut cluster, store).get();
        let kept = applied + 1 - first;
        assert!((4..=6).contains(&kept), "store {store} keeps {kept} entries of 900 bytes");
    }
}

/// All Regions share the log files, so one Region's old entries pin the others' newer ones on disk.
#[test]
fn a_log_that_pins_disk_space_keeps_fewer_entries() {
    let mut cluster = Cluster::led();
    for i in 0..20 {
        cluster.write(1, put("b", &i.to_string()));
    }
    cluster.tick(&[1], 2);
    let applied = cluster.status(2).applied.get();
    assert_eq!(cut(&mut cluster, 2).get(), applied + 1 - options().log_keep_entries);
    cluster.give(2, Input::LogIsLarge);
    assert_eq!(cut(&mut cluster, 2).get(), applied + 1 - 8);
}
