//! The Regions of a fake cluster, which split and merge between requests.
use super::*;
use troupe_types::request::RegionTarget;

/// Regions in key order, with their leaders.
pub(super) type Layout = Vec<(Region, Option<Peer>)>;

/// Merges the Regions that meet at `cut`, or splits there if none do.
pub(super) fn toggle(regions: &mut Layout, cut: &Key) {
    let at = regions.iter().position(|(region, _)| region.range.contains(cut)).unwrap();
    if regions[at].0.range.start == *cut {
        let (source, _) = regions.remove(at);
        let target = &mut regions[at - 1].0;
        target.epoch.version = target.epoch.version.max(source.epoch.version) + 1;
        target.range.end = source.range.end;
        return;
    }
    let (parent, leader) = &mut regions[at];
    parent.epoch.version += 1;
    // Unique, because a start key never has the same version twice.
    let id =
        cut.iter().fold(parent.epoch.version, |id, byte| id.wrapping_mul(257) ^ u64::from(*byte));
    let end = std::mem::replace(&mut parent.range.end, cut.clone());
    let range = KeyRange::new(cut.clone(), end);
    let child = (Region { id: RegionId(id), range, ..parent.clone() }, *leader);
    regions.insert(at + 1, child);
}

/// Returns the Region that serves `target`, or the error that a Store would reply with.
pub(super) fn find(
    regions: &Layout,
    target: RegionTarget,
    store: StoreId,
) -> Result<(Region, Option<Peer>), RegionError> {
    let at = regions.iter().position(|(region, _)| region.id == target.region);
    let at = at.ok_or(RegionError::RegionNotFound { region: target.region, store })?;
    let current = &regions[at].0;
    if current.epoch == target.epoch {
        return Ok(regions[at].clone());
    }
    let later = regions[at + 1..].iter().map(|(region, _)| region.clone());
    let siblings = later.take_while(|it| it.epoch.version == current.epoch.version).collect();
    Err(RegionError::EpochNotMatch { current: Box::new(current.clone()), siblings })
}

/// A schedule of splits and merges, counted in requests.
#[derive(Default)]
pub(super) struct Churn {
    /// Requests to let through before the next change.
    pub(super) after: usize,
    /// Requests to let through between changes.
    pub(super) gap: usize,
    /// The keys to [`toggle`], in order.
    pub(super) cuts: VecDeque<Key>,
}

impl Churn {
    /// Call this when a request arrives.
    pub(super) fn step(&mut self, regions: &mut Layout) {
        if self.after > 0 {
            self.after -= 1;
        } else if let Some(cut) = self.cuts.pop_front() {
            toggle(regions, &cut);
            self.after = self.gap;
        }
    }
}
