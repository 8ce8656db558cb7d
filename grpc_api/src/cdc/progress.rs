//! Reports the resolved timestamps of many subscriptions in few messages. Pure.
//!
//! A message has one timestamp for a list of Regions. Subscriptions that are about equally far therefore
//! share the lowest of theirs, while one that lags gets its own message and holds back no other.
use super::Name;
use crate::proto::cdcpb::ResolvedTs;
use troupe_types::Timestamp;

/// A subscription is reported at most this far behind its own timestamp.
const MAX_SPREAD_MS: u64 = 250;

/// How far a subscription is.
#[derive(Debug)]
pub(super) struct Progress {
    /// All changes up to here have been sent.
    pub(super) reached: Timestamp,
    /// What `reached` was at the last report, which may have named an earlier timestamp.
    reported: Timestamp,
}

impl Progress {
    pub(super) fn at(checkpoint: Timestamp) -> Self {
        Self { reached: checkpoint, reported: checkpoint }
    }
}

/// Returns the messages for the subscriptions that have advanced since the last call.
pub(super) fn report<'a>(all: impl Iterator<Item = (Name, &'a mut Progress)>) -> Vec<ResolvedTs> {
    let mut advanced = Vec::from_iter(all.filter(|(_, it)| it.reached > it.reported));
    advanced.sort_unstable_by_key(|(name, it)| (name.request, it.reached, name.region));
    let mut messages: Vec<ResolvedTs> = Vec::new();
    for (name, progress) in advanced {
        let fits = |last: &&mut ResolvedTs| {
            let shared = Timestamp(last.ts);
            last.request_id == name.request
                && shared > progress.reported
                && progress.reached.physical_ms() - shared.physical_ms() <= MAX_SPREAD_MS
        };
        match messages.last_mut().filter(fits) {
            Some(last) => last.regions.push(name.region),
            None => messages.push(ResolvedTs {
                regions: vec![name.region],
                ts: progress.reached.get(),
                request_id: name.request,
            }),
        }
        progress.reported = progress.reached;
    }
    messages
}

#[cfg(test)]
mod tests;
