//! What a leader and a *donor* say to each other. A donor is a follower that sends a snapshot in its
//! leader's name, because it is nearer to the replica that needs one.
use crate::ids::{LogIndex, PeerId, Term};
use serde::{Deserialize, Serialize};

/// Asks a follower to send a snapshot. The leader repeats the order until the answer is final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DonorOrder {
    pub leader: PeerId,
    pub term: Term,
    pub target: PeerId,
    /// The lowest acceptable index of the snapshot. The leader keeps the entries after it.
    pub floor: LogIndex,
    /// Size in bytes of the largest snapshot that the target has space for.
    pub room: u64,
    /// The donor's round trip to the target must be shorter than this.
    pub within_ms: u32,
    /// A repeated order only asks for progress, and starts nothing.
    pub is_repeat: bool,
}

/// The answer to a [`DonorOrder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DonorAnswer {
    /// The snapshot is being generated or sent.
    Working,
    /// The target has received a snapshot at this index.
    Sent(LogIndex),
    /// The follower is not known to be near enough to the target. Another may be.
    TooFar,
    /// The follower has refused, failed, or forgotten the order.
    Failed,
}
