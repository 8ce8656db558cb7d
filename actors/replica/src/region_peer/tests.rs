//! Tests of the replica core, in a cluster whose disks, apply threads and network are stepped
//! manually. Waiters are plain numbers. Start with the golden scripts in `tests/scripts/`.
mod cluster;
mod donor_model;
mod donors;
mod elections;
mod fetches;
mod filling_disks;
mod halted;
mod late_sync;
mod leases;
mod logs;
mod members;
mod memory;
mod node;
mod plausible;
mod ranges;
mod reads;
mod room;
mod scripts;
mod snapshots;
mod stalls;
mod transcript;
mod waits;
mod writes;
