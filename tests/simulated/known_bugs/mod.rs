//! Regression tests for bugs found in similar systems. Each bug has one file, numbered as in
//! `docs/internals/known-bugs.md`, and a second one if it takes another form in splits and merges. The header
//! describes the original bug, how it would affect Troupe, and what the tests do.
mod one_replica;
mod recording;

mod b01_lease_and_pause;
mod b02_transfer_during_a_range_change;
mod b02_transfer_inside_the_lease;
mod b03_read_before_the_first_commit;
pub mod b04_reused_read_context;
mod b05_reads_that_share_an_index;
pub mod b06_read_across_a_split;
pub mod b07_read_at_a_merged_source;
pub mod b08_overlapping_snapshots;
mod b09_interrupted_merge;
mod b10_raft_state_and_applied_state;
pub mod b10_step_undone_by_a_crash;
mod b11_entries_while_a_snapshot_is_applied;
mod b11_step_behind_a_snapshot;
mod b12_acknowledged_before_the_sync;
mod b13_applied_index_apart_from_the_data;
mod b14_written_after_a_failed_sync;
mod b16_late_prewrite;
mod b17_late_pessimistic_lock;
mod b18_another_primary;
mod b19_read_then_merge;
mod b19_read_then_transfer;
mod b20_answers_lost;
mod b22_pessimistic_snapshots;
mod b23_slow_disk_and_leases;
mod b24_member_change_during_a_range_change;
mod b24_member_changes;
mod b26_stuck_leader_and_clocks;
