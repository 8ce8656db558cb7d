//! The steps of splits and merges as pure functions over a Region descriptor. A step depends only on
//! its entry and the Region's own descriptor, so every replica reaches the same result.
use std::collections::BTreeSet;
use troupe_types::range_change::{Child, Handover, MAX_SPLIT_KEYS, RangeChange};
use troupe_types::{KeyRange, LogIndex, Merge, Peer, PeerRole, Region, SYSTEM_REGION};

/// Returns the reason why `change` does not apply to `region`, or `None` if it does.
#[must_use]
pub fn refusal(region: &Region, change: &RangeChange) -> Option<&'static str> {
    if region.id == SYSTEM_REGION {
        return Some("the system Region is never split or merged");
    }
    if region.is_joint() {
        return Some("a membership change is in progress");
    }
    match (change, region.merge) {
        (RangeChange::Split { children }, Merge::None | Merge::Fenced(_)) => {
            split_refusal(region, children)
        }
        (RangeChange::Fence(_), Merge::None) | (RangeChange::Unfence, Merge::Fenced(_)) => None,
        (RangeChange::Unfence, _) => Some("no flashback is in progress"),
        (_, Merge::Fenced(_)) => Some("a flashback is in progress"),
        (RangeChange::Absorb { source }, Merge::Expecting { .. }) => {
            let is_ready = matches!(source.merge, Merge::Sealed(_)) && is_for(source, region);
            (!is_ready).then_some("the source is not sealed for this Region")
        }
        (RangeChange::Expect { .. } | RangeChange::Freeze { .. }, Merge::None)
        | (RangeChange::Seal, Merge::Frozen(_))
        | (RangeChange::Cancel, Merge::None | Merge::Frozen(_))
        | (RangeChange::Release, Merge::Expecting { .. }) => None,
        (RangeChange::Cancel, Merge::Sealed(_)) if planted!(CancelAfterSeal) => None,
        (_, Merge::None) => Some("no merge is in progress"),
        _ => Some("a merge is in progress"),
    }
}

fn split_refusal(parent: &Region, children: &[Child]) -> Option<&'static str> {
    let (Some(first), Some(last)) = (children.first(), children.last()) else {
        return Some("no split keys were given");
    };
    let ids: BTreeSet<_> = children.iter().map(|child| child.id).chain([parent.id]).collect();
    let has_ids = |child: &Child| {
        let valid: BTreeSet<_> = child.peers.iter().filter(|id| id.get() != 0).collect();
        [valid.len(), child.peers.len()] == [parent.peers.len(); 2]
    };
    if children.len() > MAX_SPLIT_KEYS {
        Some("too many split keys were given")
    } else if first.start <= parent.range.start || !parent.range.contains(&last.start) {
        Some("a split key is not inside the Region")
    } else if !children.is_sorted_by(|a, b| a.start < b.start) {
        Some("the split keys are not in ascending order")
    } else if ids.len() <= children.len() {
        Some("every Region needs an id of its own")
    } else if !children.iter().all(has_ids) {
        Some("a new Region needs one replica id for each of its parent's replicas")
    } else {
        None
    }
}

/// Returns the reason why `target` cannot start to absorb `source`, or `None` if it can.
#[must_use]
pub fn merge_refusal(target: &Region, source: &Region) -> Option<&'static str> {
    let is_aligned = target.peers.len() == source.peers.len()
        && target.peers.iter().all(|peer| source.peer_on(peer.store).is_some());
    if !target.precedes(source) {
        Some("the source is not the Region's right neighbour")
    } else if source.merge.fence().is_some() {
        Some("a flashback is in progress in the source")
    } else if source.merge != Merge::None {
        Some("the source is already being merged")
    } else if !is_aligned {
        Some("the two Regions are not on the same Stores")
    } else if target.peers.iter().chain(&source.peers).any(|peer| peer.role != PeerRole::Voter) {
        Some("not every replica is a voter")
    } else {
        None
    }
}

/// Returns the step that an expecting `target` takes on seeing `source`, however old that view is.
#[must_use]
pub fn target_step(target: &Region, source: &Region) -> Option<RangeChange> {
    let Merge::Expecting { source: expected, epoch } = target.merge else { return None };
    if source.id != expected {
        // PD named a source that had been absorbed before, and another Region has its keys now.
        let has_keys = source.range.contains(&target.range.end);
        (has_keys && source.epoch.version > epoch.version).then_some(RangeChange::Release)
    } else if is_for(source, target) {
        let is_sealed = matches!(source.merge, Merge::Sealed(_));
        is_sealed.then(|| RangeChange::Absorb { source: source.clone() })
    } else {
        // The source freezes only at the expected epoch, and epochs never come back.
        epoch.is_stale(source.epoch).then_some(RangeChange::Release)
    }
}

/// Returns whether `source` is frozen or sealed for the current version of `target`. A seal for an
/// older version belongs to a replica that was left behind by an earlier merge.
fn is_for(source: &Region, target: &Region) -> bool {
    let handover = source.merge.handover();
    handover.is_some_and(|it| (it.target, it.target_version) == (target.id, target.epoch.version))
}

/// Returns the descriptor after `change`, which is the entry at `index`, and the Regions that it
/// splits off. The change must have no [`refusal`].
#[must_use]
pub fn apply(before: &Region, change: &RangeChange, index: LogIndex) -> (Region, Vec<Region>) {
    let mut region = before.clone();
    region.epoch.version += 1;
    match change {
        RangeChange::Split { children } => return split(region, children),
        &RangeChange::Expect { source, epoch } => region.merge = Merge::Expecting { source, epoch },
        &RangeChange::Freeze { target, target_version } => {
            region.merge = Merge::Frozen(Handover { target, target_version, frozen_at: index });
        }
        RangeChange::Seal => {
            region.merge = region.merge.handover().map_or(Merge::None, Merge::Sealed);
        }
        RangeChange::Absorb { source } => {
            region.range.end = source.range.end.clone();
            region.epoch.version = region.epoch.version.max(source.epoch.version + 1);
            region.merge = Merge::None;
        }
        &RangeChange::Fence(start_ts) => region.merge = Merge::Fenced(start_ts),
        RangeChange::Cancel | RangeChange::Release | RangeChange::Unfence => {
            region.merge = Merge::None;
        }
    }
    (region, Vec::new())
}

fn split(mut parent: Region, children: &[Child]) -> (Region, Vec<Region>) {
    let mut regions = Vec::with_capacity(children.len());
    for child in children.iter().rev() {
        let end = std::mem::replace(&mut parent.range.end, child.start.clone());
        let peers = parent.peers.iter().zip(&child.peers);
        let mut peers: Vec<Peer> = peers.map(|(peer, id)| Peer { id: *id, ..*peer }).collect();
        peers.sort_by_key(|peer| peer.id);
        let range = KeyRange::new(child.start.clone(), end);
        regions.push(Region {
            id: child.id,
            range,
            epoch: parent.epoch,
            peers,
            merge: parent.merge,
        });
    }
    regions.reverse();
    (parent, regions)
}
