//! Interactive transactions in simulated clusters: requests through any node, owner crashes and lost
//! commit replies.
mod late_lock;
mod lead_moves;
mod owner_gone;
mod shards;
mod steps;
mod talk;
mod users;
