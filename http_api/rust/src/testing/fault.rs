//! The faults of `/v1/faults`.
use serde_json::{Value, json};
use std::time::Duration;

/// Something to break. It lasts until it is undone, unless it is given a [duration](Fault::lasting).
#[derive(Clone, Debug)]
#[must_use]
pub struct Fault {
    pub(super) body: Value,
}

fn text(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}

impl Fault {
    fn new(kind: &str) -> Self {
        Self { body: json!({ "kind": kind }) }
    }

    fn with(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.body[field] = value.into();
        self
    }

    /// Crashes an actor, such as `store-1/region-1`: once, or every second of a duration.
    pub fn crash_actor(node: u32, actor: &str) -> Self {
        Self::new("crash_actor").on(node).with("actor", actor)
    }

    /// Kills a node's process.
    pub fn kill(node: u32) -> Self {
        Self::new("kill").on(node)
    }

    /// Freezes a node's process.
    pub fn pause(node: u32) -> Self {
        Self::new("pause").on(node)
    }

    /// Stops a node gracefully, and starts it again at once or after a duration.
    pub fn restart(node: u32) -> Self {
        Self::new("restart").on(node)
    }

    /// Cuts a node's links to all others, or [to one](Fault::to).
    pub fn cut_link(node: u32) -> Self {
        Self::new("cut_link").on(node)
    }

    /// Delays a node's links in each direction.
    pub fn delay_link(node: u32, delay: Duration) -> Self {
        Self::new("delay_link").on(node).with("delay", text(delay))
    }

    /// Limits a node's links in each direction.
    pub fn thin_link(node: u32, bytes_per_second: u64) -> Self {
        Self::new("thin_link").on(node).with("rate", bytes_per_second.to_string())
    }

    /// Makes a node's links lose packets.
    pub fn lossy_link(node: u32, percent: u8) -> Self {
        Self::new("thin_link").on(node).with("loss_percent", percent)
    }

    /// Delays each sync of the Raft log on all nodes, or [on one](Fault::on).
    pub fn slow_disk(delay: Duration) -> Self {
        Self::new("slow_disk").with("delay", text(delay))
    }

    /// Fills the disks of all nodes, or [of one](Fault::on).
    pub fn fill_disk() -> Self {
        Self::new("fill_disk")
    }

    /// Sets a node's wall clock ahead, or with a negative number back.
    pub fn shift_clock(node: u32, seconds: i64) -> Self {
        Self::new("shift_clock").on(node).with("shift", format!("{seconds}s"))
    }

    /// Loses the reply to the next commit, or to all within a duration.
    pub fn lose_reply() -> Self {
        Self::new("lose_reply")
    }

    /// Limits the fault to one node.
    pub fn on(self, node: u32) -> Self {
        self.with("node", node)
    }

    /// Limits a fault of links to the link with `peer`.
    pub fn to(self, peer: u32) -> Self {
        self.with("peer", peer)
    }

    /// Sets how many replies are lost.
    pub fn times(self, count: u32) -> Self {
        self.with("count", count)
    }

    /// Makes the fault end by itself.
    pub fn lasting(self, duration: Duration) -> Self {
        self.with("duration", text(duration))
    }
}
