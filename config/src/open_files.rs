//! Divides a node's limit on open files, so that clients cannot take what its storage needs. Pure.
//!
//! | part | share |
//! |---|---|
//! | clients' sockets, with two descriptors each | up to three quarters of the limit beyond 160 |
//! | the engines' table files | up to a quarter |
//! | the Raft logs, which enforce this themselves | a thirty-second |
//! | runtimes, links to other nodes, snapshots and jobs | the rest |
use crate::sections::{Config, HttpConfig};

/// No node starts with a lower limit.
const MIN_LIMIT: usize = 256;
/// The part of the limit that clients get no share of.
const KEPT_FROM_CLIENTS: usize = 160;
/// More workers mean more cores, and so more runtimes and links. The first two are included above.
const KEPT_PER_WORKER: usize = 24;
/// A scan holds all files of level 0 open.
const MIN_TABLES: usize = 64;
/// For each HTTP worker.
const MAX_EXTRA: usize = 64;
/// Some of TiKV's clients open a hundred connections before they use any.
const MAX_UNVERIFIED: usize = 640;

/// How many sockets a node's ports may have open at once. Other nodes' links do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sockets {
    /// Regular HTTP connections of all workers.
    pub http: usize,
    /// HTTP connections beyond those: probes, and clients that are being refused or evicted.
    pub extra: usize,
    /// Watches over HTTP/1.1.
    pub watches: usize,
    /// Connections of TiKV's clients.
    pub tikv: usize,
    /// Connections to the gRPC ports whose owner is not known yet.
    pub unverified: usize,
}

impl Sockets {
    const fn descriptors(self) -> usize {
        2 * (self.http + self.extra + self.watches + self.tikv + self.unverified)
    }
}

impl HttpConfig {
    /// Returns the configured numbers of connections, reduced to fit a `limit` on open files.
    #[must_use]
    pub fn sockets(&self, limit: usize) -> Sockets {
        let kept = KEPT_PER_WORKER.saturating_mul(self.workers.saturating_sub(2));
        let all = (limit.saturating_sub(kept).max(MIN_LIMIT) - KEPT_FROM_CLIENTS) / 4 * 3 / 2;
        let eighth = (all / 8).max(8);
        let extra = eighth.min(MAX_EXTRA.saturating_mul(self.workers));
        let unverified = eighth.min(MAX_UNVERIFIED);
        let left = all - extra - unverified;
        // TiKV's clients may have as many connections as one worker.
        let shares = self.workers + 1;
        let wanted = self.max_connections.saturating_mul(shares);
        let watches = left.saturating_sub(wanted).max(left / 6).min(self.max_watches);
        let granted = wanted.min(left - watches);
        // More workers must not leave them fewer connections.
        let tikv = (granted / shares.min(3)).min(self.max_connections).max(1);
        Sockets { http: granted.saturating_sub(tikv), extra, watches, tikv, unverified }
    }
}

impl Config {
    /// Returns how many table files each Store may hold open on a node with this many `cores` and this
    /// `limit` on open files.
    #[must_use]
    pub fn open_tables(&self, cores: usize, limit: usize) -> usize {
        let (actors, stores) = (self.threads(cores).actors, self.node.data.len().max(1));
        let runtimes = actors + 2 * self.actors.network_threads + self.http.workers + 4;
        // Each of two other nodes has up to eight links and two more connections, in both directions.
        let links = 2 * 3 * (actors.min(8) + 2);
        let snapshots_and_jobs = 16 + limit / 64;
        let own = 4 * runtimes + 8 * stores + links + snapshots_and_jobs;
        let left = limit.saturating_sub(self.http.sockets(limit).descriptors() + limit / 32 + own);
        left.min(limit / 4) / stores
    }

    /// Returns the lowest limit on open files under which a node with this many `cores` works.
    #[must_use]
    pub fn min_open_files(&self, cores: usize) -> usize {
        let mut limit = MIN_LIMIT;
        while self.open_tables(cores, limit) < MIN_TABLES {
            limit += 64;
        }
        limit
    }
}

#[cfg(test)]
mod tests;
