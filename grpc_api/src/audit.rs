//! Names a request in the audit log without the keys that its path may hold.
use crate::proto::DESCRIPTORS;
use prost::Message;
use prost_types::FileDescriptorSet;
use std::collections::BTreeSet;
use std::sync::LazyLock;

static KNOWN: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    // A key follows this word, and may itself be one of the others.
    let words = crate::pd::path_words().filter(|it| *it != "key");
    let mut known = BTreeSet::from_iter(words.map(str::to_owned));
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
