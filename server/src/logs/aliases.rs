//! Lets a log filter name the crates below `actors/` through `troupe_actors`. A line's target is the
//! module that defines the code, so a re-export alone would not match it.

const FACADE: &str = "troupe_actors";

/// A path after [`FACADE`], and a module that it stands for.
const ALIASES: [(&str, &str); 13] = [
    ("::runtime", "troupe_runtime"),
    ("::transport", "troupe_transport"),
    ("::replica", "troupe_replica"),
    ("::client", "troupe_client"),
    ("::node", "troupe_transport::node"),
    ("::jobs", "troupe_client::background"),
    ("::jobs::resolved", "troupe_actors::resolved"),
    ("::replica::snapshot::folders", "troupe_transport::folder"),
    ("::client::kv_service", "troupe_client::transactions"),
    ("::client::kv_service", "troupe_client::queries"),
    ("::client::kv_service::region_client", "troupe_client::routing"),
    ("::client::kv_service::leases", "troupe_client::leases"),
    ("::client::kv_service::changes", "troupe_client::changes"),
];

/// Returns `filter` with a directive added for each module that it names by an alias.
pub(super) fn expand(filter: &str) -> String {
    let directives =
        filter.split(',').map(|it| it.split_at(it.find(['[', '=']).unwrap_or(it.len())));
    // A module's own name takes precedence over the alias of one of its parents.
    let is_named = |module: &str| {
        directives
            .clone()
            .any(|(target, _)| !FACADE.starts_with(target) && module.starts_with(target))
    };
    let mut aliased: Vec<_> = directives
        .clone()
        .filter_map(|(target, rest)| Some((target.strip_prefix(FACADE)?, rest)))
        .collect();
    // The last directive for a module wins, so that must be the most specific.
    aliased.sort_by_key(|(path, _)| path.len());
    let mut expanded = Vec::new();
    for (path, rest) in aliased {
        for (alias, module) in ALIASES {
            if let Some(below) = path.strip_prefix(alias) {
                expanded.push(format!("{module}{below}{rest}"));
            } else if alias.starts_with(path) && !is_named(module) {
                expanded.push(format!("{module}{rest}"));
            }
        }
    }
    expanded.push(filter.to_owned());
    expanded.join(",")
}
