//! Ranges that PD must not merge or balance, as TiDB's table attributes demand.
//!
//! For each activity and key, the restriction with the highest priority decides, and a denial wins
//! a tie. A Region is left alone if any of its keys is denied. Repairs, splits and requested
//! operators go on.
//!
//! ```text
//! table, priority 2        [ deny                     )
//! partition, priority 3            [ allow )
//! denied                   [       )       [          )
//! ```
use crate::core::rows::{put, restrictions_key};
use crate::core::serving::{Serving, refuse};
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::pd::PdError;
use troupe_types::pd::rules::{Activity, MAX_RESTRICTIONS_BYTES, Restriction, Restrictions};
use troupe_types::{Code, Key, KeyRange, RangeSet, UnixMillis, codec};

/// The keys on which each activity is denied.
#[derive(Debug, Default)]
pub struct Denials {
    merging: RangeSet,
    scheduling: RangeSet,
    /// When the next restriction expires.
    until: Option<UnixMillis>,
}

fn denied_keys(all: &[&Restriction], activity: Activity) -> RangeSet {
    // The restrictions that begin or end at each key.
    let mut edges = BTreeMap::<&Key, Vec<_>>::new();
    for (at, it) in all.iter().enumerate().filter(|(_, it)| it.activity == activity) {
        for edge in [&it.range.start, &it.range.end] {
            edges.entry(edge).or_default().push((it.priority, it.is_denied, at));
        }
    }
    let (mut active, mut denied) = (BTreeSet::new(), Vec::new());
    for ((&start, ranks), &end) in edges.iter().zip(edges.keys().skip(1)) {
        for rank in ranks {
            if !active.remove(rank) {
                active.insert(*rank);
            }
        }
        if active.last().is_some_and(|(_, is_denied, _)| *is_denied) {
            denied.push(KeyRange::new(start.clone(), end.clone()));
        }
    }
    RangeSet::new(denied)
}

impl Denials {
    /// Returns whether PD may carry out `activity` on a Region with this `range`.
    #[must_use]
    pub fn allow(&self, activity: Activity, range: &KeyRange) -> bool {
        let overlaps = |keys: &RangeSet| {
            keys.hull_from(&range.start).is_some_and(|it| range.contains(&it.start))
        };
        !(overlaps(&self.scheduling) || (activity == Activity::Merging && overlaps(&self.merging)))
    }
}

impl Serving {
    pub(in crate::core) fn on_set_restrictions(
        &mut self,
        new: Restrictions,
        now: UnixMillis,
    ) -> Result<(), PdError> {
        if codec::encoded_bytes(&new) > MAX_RESTRICTIONS_BYTES {
            let detail = format!("restrictions may have at most {MAX_RESTRICTIONS_BYTES} bytes");
            return refuse(Code::TooLarge, detail);
        }
        if self.state.restrictions.get(&new.owner).is_none_or(|old| old.revision < new.revision) {
            self.writer.stage(put(restrictions_key(new.owner), &new));
            self.state.restrictions.insert(new.owner, new);
            self.resolve_restrictions(now);
            self.hurry_patrol();
        }
        Ok(())
    }

    pub(in crate::core) fn expire_restrictions(&mut self, now: UnixMillis) {
        if self.denials.until.is_some_and(|end| end <= now) {
            self.resolve_restrictions(now);
            self.hurry_patrol();
        }
    }

    pub(in crate::core) fn resolve_restrictions(&mut self, now: UnixMillis) {
        let all = self.state.restrictions.values().flat_map(|it| &it.list);
        let live = Vec::from_iter(all.filter(|it| it.expires_at.is_none_or(|end| now < end)));
        self.denials = Denials {
            merging: denied_keys(&live, Activity::Merging),
            scheduling: denied_keys(&live, Activity::Scheduling),
            until: live.iter().filter_map(|it| it.expires_at).min(),
        };
    }
}
