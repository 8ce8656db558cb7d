//! Rules for `Cargo.toml` and the output of `cargo metadata`.
use super::Finding;
use serde_json::Value;

/// Crates from lowest to highest. Each may depend only on earlier ones.
const LAYERS: [&str; 30] = [
    "troupe-golden",
    "troupe-types",
    "troupe-json",
    "troupe-certs",
    "troupe",
    "troupe-tidy",
    "troupe-files",
    "troupe-tidb",
    "troupe-config",
    "troupe-storage",
    "troupe-coprocessor",
    "troupe-runtime",
    "troupe-transport",
    "troupe-replica",
    "troupe-client",
    "troupe-actors",
    "troupe-pd-actor",
    "troupe-jobs",
    "troupe-http-api",
    "troupe-grpc-api",
    "troupe-terminal",
    "troupe-ctl",
    "troupe-node",
    "troupe-repair",
    "troupe-demo",
    "troupe-server",
    "troupe-bench",
    "troupe-tests",
    "troupe-real",
    "troupe-simulated",
];

/// Pairs of crates that share a layer: neither may depend on the other, even for its tests.
const SIDE_BY_SIDE: [[&str; 2]; 5] = [
    ["troupe-replica", "troupe-client"],
    ["troupe-ctl", "troupe-node"],
    ["troupe-ctl", "troupe-repair"],
    ["troupe-ctl", "troupe-demo"],
    ["troupe-repair", "troupe-demo"],
];

/// Crates that build without the actors and RocksDB. Of Troupe's crates, they may depend only on
/// each other, even for their tests.
const LIGHT: [&str; 9] = [
    "troupe-golden",
    "troupe-types",
    "troupe-json",
    "troupe-certs",
    "troupe",
    "troupe-files",
    "troupe-config",
    "troupe-terminal",
    "troupe-ctl",
];

/// Crates that must not depend on an async runtime or the actor library.
const RUNTIME_FREE: [&str; 6] = [
    "troupe-types",
    "troupe-files",
    "troupe-config",
    "troupe-storage",
    "troupe-coprocessor",
    "troupe-tidb",
];

/// Dependencies forbidden in [`RUNTIME_FREE`] crates.
const RUNTIMES: [&str; 4] = ["actix", "actix-rt", "actix-web", "tokio"];

/// Crates that a client builds, with all that each may need without optional features. Every addition
/// lengthens the build of a user's program.
const CLIENT_DEPENDENCIES: [(&str, &[&str]); 4] = [
    ("troupe-certs", &["rustls", "thiserror"]),
    (
        "troupe",
        &[
            "troupe-certs",
            "troupe-json",
            "troupe-types",
            "base64",
            "bytes",
            "futures",
            "hex",
            "percent-encoding",
            "reqwest",
            "ring",
            "serde",
            "serde_json",
            "thiserror",
            "tokio",
        ],
    ),
    (
        "troupe-types",
        &["bytes", "humantime", "postcard", "serde", "serde_json", "thiserror", "xxhash-rust"],
    ),
    (
        "troupe-json",
        &[
            "troupe-types",
            "base64",
            "bytes",
            "hex",
            "http",
            "percent-encoding",
            "serde",
            "serde_json",
            "strsim",
            "utoipa",
        ],
    ),
];

fn finding(package: &str, problem: String) -> Finding {
    Finding { path: format!("{package}/Cargo.toml"), line: 0, problem }
}

/// Reports dependencies that violate the layering.
#[must_use]
pub fn wrong_direction(metadata: &Value) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (package, dependency) in dependencies(metadata) {
        let from = LAYERS.iter().position(|name| *name == package);
        let to = LAYERS.iter().position(|name| *name == dependency);
        let pair = (package.as_str(), dependency.as_str());
        let is_beside = SIDE_BY_SIDE.iter().any(|it| it.contains(&pair.0) && it.contains(&pair.1));
        let is_too_heavy = LIGHT.contains(&pair.0) && !LIGHT.contains(&pair.1);
        match (from, to) {
            (None, _) => findings.push(finding(&package, "this crate has no layer".to_owned())),
            (Some(from), Some(to)) if to >= from || is_beside || is_too_heavy => {
                findings.push(finding(&package, format!("may not depend on {dependency}")));
            }
            (Some(_), Some(_) | None) => {}
        }
    }
    findings
}

/// Reports low-level crates that depend on a runtime.
#[must_use]
pub fn runtime_below_actors(metadata: &Value) -> Vec<Finding> {
    let pairs = dependencies(metadata).into_iter();
    pairs
        .filter(|(package, _)| RUNTIME_FREE.contains(&package.as_str()))
        .filter(|(_, dependency)| RUNTIMES.contains(&dependency.as_str()))
        .map(|(package, dependency)| finding(&package, format!("may not depend on {dependency}")))
        .collect()
}

/// Reports dependencies that would make a client slower to build.
#[must_use]
pub fn heavy_for_clients(metadata: &Value) -> Vec<Finding> {
    let is_required = |it: &Value| it["kind"] != "dev" && it["optional"] != true;
    let is_unlisted = |(package, dependency): &(String, String)| {
        CLIENT_DEPENDENCIES
            .iter()
            .any(|(name, allowed)| name == package && !allowed.contains(&&**dependency))
    };
    let unlisted = dependencies_where(metadata, is_required).into_iter().filter(is_unlisted);
    let problem = |name| format!("clients build this crate, so it may not require {name}");
    unlisted.map(|(package, dependency)| finding(&package, problem(dependency))).collect()
}

/// Returns all (package, dependency) pairs in the workspace.
fn dependencies(metadata: &Value) -> Vec<(String, String)> {
    dependencies_where(metadata, |_| true)
}

fn dependencies_where(metadata: &Value, keep: fn(&Value) -> bool) -> Vec<(String, String)> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let name = |value: &Value| value["name"].as_str().unwrap_or_default().to_owned();
    list(&metadata["packages"])
        .iter()
        .flat_map(|package| {
            let from = name(package);
            let targets = list(&package["dependencies"]);
            targets
                .iter()
                .filter(|to| keep(to))
                .map(|to| (from.clone(), name(to)))
                .collect::<Vec<_>>()
        })
        .collect()
}

/// Reports profiles that do not unwind. Supervision relies on catching panics.
#[must_use]
pub fn profiles_that_abort(manifest: &toml::Table) -> Vec<Finding> {
    let profile = |name: &str| manifest.get("profile").and_then(|all| all.get(name));
    ["dev", "release"]
        .into_iter()
        .filter(|name| {
            let panic = profile(name).and_then(|profile| profile.get("panic"));
            panic.and_then(toml::Value::as_str) != Some("unwind")
        })
        .map(|name| Finding {
            path: "Cargo.toml".to_owned(),
            line: 0,
            problem: format!("profile.{name} needs `panic = \"unwind\"`"),
        })
        .collect()
}
