//! Puts the demo's nodes into three regions.
use super::plan::NodePlan;
use std::time::Duration;
use troupe_types::pd::homes::REGION_LABEL;

/// The region of each node. Five nodes are enough for a home in `eu` that survives a zone.
const REGIONS: [&str; 9] = ["eu", "us", "ap", "eu", "eu", "us", "us", "ap", "ap"];

fn region_of(plan: &NodePlan) -> &'static str {
    REGIONS[(plan.number as usize - 1) % REGIONS.len()]
}

pub(super) fn round_trip(a: &NodePlan, b: &NodePlan) -> Duration {
    let (a, b) = (region_of(a), region_of(b));
    Duration::from_millis(match (a.min(b), a.max(b)) {
        ("eu", "us") => 80,
        ("ap", "us") => 160,
        ("ap", "eu") => 200,
        _ => 0,
    })
}

pub(super) fn label(plans: &mut [NodePlan]) {
    for plan in plans {
        let (region, labels) = (region_of(plan), &mut plan.config.node.labels);
        labels.insert(REGION_LABEL.to_owned(), region.to_owned());
        labels.insert("zone".to_owned(), format!("{region}-{}", plan.number));
    }
}
