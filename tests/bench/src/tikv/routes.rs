//! The route cache of the TiKV client. Pure.
use super::{API_V1, Context, pdpb};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use troupe_types::KeyRange;
use troupe_types::key::decode_ordered;

/// A Region's keys, and the context for requests to its leader.
pub(super) struct Route {
    pub(super) range: KeyRange,
    pub(super) context: Context,
}

impl Route {
    pub(super) fn decode(listed: pdpb::Region, api_version: i32) -> Option<Self> {
        let pdpb::RegionMeta { id, start_key, end_key, region_epoch } = listed.region?;
        let bound = |key: Bytes| match key.is_empty() || api_version == API_V1 {
            true => Some(key),
            false => Some(decode_ordered(&key)?.0),
        };
        Some(Self {
            range: KeyRange { start: bound(start_key)?, end: bound(end_key)? },
            context: Context { region_id: id, region_epoch, peer: listed.leader, api_version },
        })
    }
}

/// Routes by their start key.
#[derive(Default)]
pub(super) struct Routes(BTreeMap<Bytes, Route>);

impl Routes {
    pub(super) fn of(&self, key: &[u8]) -> Option<&Route> {
        let (_, route) = self.0.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        route.range.contains(key).then_some(route)
    }

    /// Inserts `route`, and removes the routes that start inside its range.
    pub(super) fn insert(&mut self, route: Route) {
        let start = route.range.start.clone();
        while let Some((next, _)) = self.0.range(start.clone()..).next()
            && route.range.contains(next)
        {
            self.0.remove(&next.clone());
        }
        self.0.insert(start, route);
    }
}

#[cfg(test)]
mod tests;
