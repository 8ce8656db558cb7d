//! Regions of the world: where data is at home, how far apart the regions are, and what their loss would do.
//!
//! | file | subject |
//! |---|---|
//! | `homes` | requests that change homes, and which Regions are not in place yet |
//! | `home_rules` | the rules and borders that homes stand for |
//! | `distances` | round trips between regions, and where they put leaders |
//! | `lanes` | the timestamps that nodes issue themselves |
//! | `loss` | what would stop without some Stores |
mod distances;
mod home_rules;
mod homes;
mod lanes;
mod loss;

pub(super) use distances::Distances;
pub(super) use home_rules::{HomeRanges, home_rules};
pub(super) use homes::Strays;
pub(super) use lanes::Lanes;

use super::Turn;
use super::serving::Serving;
use std::collections::BTreeMap;
use troupe_types::Moment;
use troupe_types::pd::homes::{Area, GeoReply, GeoRequest, GeoView, REGION_LABEL, Site};
use troupe_types::pd::{PdError, StoreInfo, StoreState};

fn region_of(store: &StoreInfo) -> Option<&str> {
    let label = store.labels.iter().find(|(name, _)| name == REGION_LABEL);
    label.map(|(_, value)| value.as_str())
}

impl Serving {
    pub(super) fn on_geo_request(
        &mut self,
        request: GeoRequest,
        turn: &Turn<'_>,
    ) -> Result<GeoReply, PdError> {
        self.cluster()?;
        let now = turn.now;
        match request {
            GeoRequest::View => {}
            GeoRequest::SetHome { prefix, goal } => self.on_set_home(prefix, goal)?,
            GeoRequest::RemoveHome { prefix } => self.on_remove_home(&prefix),
            GeoRequest::AdvanceHome { area, from, to } => {
                return self.on_advance_home(area, &from, to).map(|()| GeoReply::Done);
            }
            GeoRequest::ReportRoundTrips { store, round_trips } => {
                return self.on_round_trips(store, &round_trips, now).map(|()| GeoReply::Done);
            }
            GeoRequest::Lane { node } => return self.on_lane(node, turn).map(GeoReply::Lane),
            GeoRequest::WhatIf { lose, range } => {
                return self.examine_loss(&lose, &range, now).map(GeoReply::Loss);
            }
        }
        let sites = self.sites(now);
        let is_known = |name: &String| sites.iter().any(|it| it.name == *name);
        let links = self.distances.all().filter(|(a, b, _)| is_known(a) && is_known(b)).collect();
        Ok(GeoReply::View(GeoView {
            links,
            sites,
            homes: self.home_statuses(now),
            has_default_placement: self.rules.is_default_at(&Area::SHARED.key(b"session/")),
        }))
    }

    fn present_stores(&self) -> impl Iterator<Item = &StoreInfo> {
        self.state.stores.values().filter(|it| it.state != StoreState::Removed)
    }

    fn sites(&self, now: Moment) -> Vec<Site> {
        let (view, mut sites) = (self.view(now), BTreeMap::new());
        for store in self.present_stores() {
            let Some(name) = region_of(store) else { continue };
            let new = || Site { name: name.to_owned(), ..Site::default() };
            let (site, tally) =
                (sites.entry(name).or_insert_with(new), self.routes.tally(store.id));
            site.nodes.insert(store.node);
            if view.is_silent(store.id) && !view.awaits_first_heartbeat(store.id) {
                site.silent.insert(store.node);
            }
            site.replicas += tally.replicas.unsigned_abs();
            site.leaders += tally.leaders.unsigned_abs();
            site.leads_pd |= store.node == self.node;
        }
        sites.into_values().collect()
    }
}
