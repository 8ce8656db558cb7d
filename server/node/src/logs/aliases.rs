//! Lets a log filter name the crates below `actors/` and `server/` through `troupe_actors` and
//! `troupe_server`. A line's target is the module that defines the code, so a re-export alone would
//! not match it.

/// Paths within a crate, each with a module that it stands for.
type Aliases = &'static [(&'static str, &'static str)];

const ACTORS: Aliases = &[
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

/// Lists only the modules that log.
const SERVER: Aliases = &[
    ("::boot", "troupe_node::boot"),
    ("::boot::files", "troupe_node::files"),
    ("::logs", "troupe_node::logs"),
    ("::node", "troupe_node::node"),
    ("::start", "troupe_node::start"),
    ("::demo", "troupe_demo::demo"),
];

/// Returns `filter` with a directive added for each module that it names by an alias.
pub(super) fn expand(filter: &str) -> String {
    let actors = aliased_directives(filter, "troupe_actors", ACTORS);
    let server = aliased_directives(filter, "troupe_server", SERVER);
    [actors, server, vec![filter.to_owned()]].concat().join(",")
}

fn aliased_directives(filter: &str, facade: &str, aliases: Aliases) -> Vec<String> {
    let directives =
        filter.split(',').map(|it| it.split_at(it.find(['[', '=']).unwrap_or(it.len())));
    // A module's own name takes precedence over the alias of one of its parents.
    let is_named = |module: &str| {
        directives
            .clone()
            .any(|(target, _)| !facade.starts_with(target) && module.starts_with(target))
    };
    let mut aliased: Vec<_> = directives
        .clone()
        .filter_map(|(target, rest)| Some((target.strip_prefix(facade)?, rest)))
        .collect();
    // The last directive for a module wins, so that must be the most specific.
    aliased.sort_by_key(|(path, _)| path.len());
    let mut expanded = Vec::new();
    for (path, rest) in aliased {
        for &(alias, module) in aliases {
            if let Some(below) = path.strip_prefix(alias) {
                expanded.push(format!("{module}{below}{rest}"));
            } else if alias.starts_with(path) && !is_named(module) {
                expanded.push(format!("{module}{rest}"));
            }
        }
    }
    expanded
}
