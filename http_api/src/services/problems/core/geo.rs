//! Finds data beyond the border of a strict home, and clusters whose two regions need each other.
use super::Severity::Warning;
use super::{Facts, Finding, Kind, Survey, plural};
use troupe_types::pd::homes::{GeoView, HomeStatus};

pub(super) fn check(facts: &Facts, survey: &mut Survey) {
    let Some(geo) = survey.known("the homes and regions", &facts.geo) else { return };
    survey.findings.extend(geo.homes.iter().filter(|it| it.outside > 0).map(breach));
    survey.findings.extend(two_regions(geo));
}

fn breach(HomeStatus { home, outside, .. }: &HomeStatus) -> Finding {
    let (id, regions) = (home.area.0, home.goal.regions.join(" and "));
    let title = format!("Data of the strict home {id} is stored outside of {regions}");
    Finding {
        why: format!(
            "There are replicas of {} on other nodes. The home may be new, or a node's label `region` has changed.",
            plural(*outside, "Region")
        ),
        next_step: "They move by themselves. If they stay, `troupe ctl rule check` says why."
            .to_owned(),
        page: Some("geo".to_owned()),
        ..Finding::new(Kind::HomeBreached, Warning, title)
    }
}

/// Each Region has its majority in one of the two. That is no problem if somebody has chosen which.
fn two_regions(geo: &GeoView) -> Option<Finding> {
    let ([one, other], true) = (&geo.sites[..], geo.has_default_placement) else { return None };
    let (one, other) = (&one.name, &other.name);
    let title = format!("The loss of {one} or of {other} can stop part of the data");
    Some(Finding {
        why: format!(
            "Every Region has its majority in one of the two regions, and no rule says which. \
             `troupe ctl what-if --lose region={one}` shows the effect."
        ),
        next_step: "Add a small third site, or choose a main region with a rule, as described in \
                    docs/operating/geo.md#two-data-centres."
            .to_owned(),
        page: Some("geo".to_owned()),
        ..Finding::new(Kind::TwoRegions, Warning, title)
    })
}
