//! Names a request in the audit log without the keys that its path may hold.
use crate::proto::DESCRIPTORS;
use prost::Message;
use prost_types::FileDescriptorSet;
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// The fixed words of the HTTP paths in `pd::rest`. `key` is left out, because a key follows it.
const WORDS: &str = "admin affinity-groups api batch check cluster cluster-version config empty-region \
    group health hotspot id keyspaces leader members min-resolved-ts pd placement-rule read region \
    region-label regions replicate replicated replication_mode reset-ts rule rule_group rule_groups \
    rules schedule schedulers stats status store stores v1 v2 version write";

static KNOWN: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let mut known = BTreeSet::from_iter(WORDS.split_whitespace().map(str::to_owned));
    for file in FileDescriptorSet::decode(DESCRIPTORS).unwrap_or_default().file {
        for service in &file.service {
            known.insert(format!("{}.{}", file.package(), service.name()));
            known.extend(service.method.iter().map(|it| it.name().to_owned()));
        }
    }
    known
});

/// Returns `path` up to its first part that is not one of Troupe's own names.
pub(crate) fn shown_path(path: &str) -> String {
    const MAX_PARTS: usize = 6;
    let parts = path.split('/').skip(1).take(MAX_PARTS).take_while(|it| KNOWN.contains(*it));
    let shown = String::from_iter(parts.flat_map(|part| ["/", part]));
    if shown.len() == path.len() { shown } else { shown + "/…" }
}

#[cfg(test)]
mod tests;
