//! Tests that run `troupe` as real processes, on real disks and in real time.
mod crashes;
mod fsync_failure;
mod full_disk;
mod running_out;
