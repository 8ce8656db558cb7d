//! Stages of receiving and installing a snapshot. Each is detected by inspecting the disk or by
//! blocking the installation, never by sleeping for a fixed time.
use super::cluster::{Cluster, POLL};
use super::disk::InstallStep;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;

/// A point at which to inject a fault into a snapshot's receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// This many bytes have arrived.
    Received(u64),
    /// The old data has been discarded and the new data is not yet in place.
    GivenUp,
    /// This many files have been ingested, and the next is about to be.
    Ingested(u32),
    /// The new data is durable, but the log has not been reset.
    Durable,
    Installed,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Received(bytes) => write!(f, "with {} KiB received", bytes >> 10),
            Self::GivenUp => write!(f, "between old and new data"),
            Self::Ingested(files) => write!(f, "before file {} is ingested", files + 1),
            Self::Durable => write!(f, "with the new data durable"),
            Self::Installed => write!(f, "after the installation"),
        }
    }
}

impl Moment {
    /// Sets up a node to block at this moment. Call before the snapshot arrives.
    pub fn arm(self, cluster: &Cluster, node: usize) {
        let disk = cluster.disk(node);
        match self {
            Self::Received(_) | Self::Installed => {}
            Self::GivenUp => disk.hold_installation(InstallStep::GivenUp, 0),
            Self::Ingested(files) => disk.hold_installation(InstallStep::Links, files),
            Self::Durable => disk.hold_installation(InstallStep::Durable, 0),
        }
    }

    /// Waits until `node` reaches this moment. A blocked installation stays blocked until released.
    pub async fn wait(
        self,
        cluster: &Cluster,
        node: usize,
        patience: Duration,
    ) -> Result<(), String> {
        let deadline = Instant::now() + patience;
        let mut was_coming = false;
        let mut has_come = || match self {
            Self::Received(bytes) => cluster.incoming(node).is_some_and(|now| now >= bytes),
            Self::Installed => {
                let is_coming = cluster.incoming(node).is_some();
                was_coming |= is_coming;
                was_coming && !is_coming
            }
            Self::GivenUp | Self::Ingested(_) | Self::Durable => {
                cluster.disk(node).holds_installation()
            }
        };
        while !has_come() {
            if Instant::now() > deadline {
                let (node, limit) = (node + 1, patience.as_secs());
                return Err(format!("node {node} had no snapshot {self} within {limit} s"));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }
}
