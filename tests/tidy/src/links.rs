//! Checks that links lead to files and headings that exist.
//!
//! A Markdown link is relative to its page. Comments, messages and scripts instead name a page or
//! picture by its path from the root, such as `docs/limits.md#speed`. Other sites are not checked.
use super::Finding;
use super::source::Source;
use std::collections::{BTreeMap, BTreeSet};

/// Reports links to missing files or headings. `exists` says whether a path from the root exists;
/// `sources` cannot, because it lacks pictures and directories.
#[must_use]
pub fn broken(sources: &[Source], exists: impl Fn(&str) -> bool) -> Vec<Finding> {
    let pages = sources.iter().filter(|source| source.has_extension("md"));
    let pages: BTreeMap<_, _> = pages.map(|it| (it.path.as_str(), anchors(&it.text))).collect();
    let mut findings = Vec::new();
    for source in sources {
        for Link { line, base, target } in links(source) {
            let (path, anchor) = target.split_once('#').unwrap_or((&target, ""));
            let lacks_anchor = |all: &BTreeSet<String>| !anchor.is_empty() && !all.contains(anchor);
            let problem = match resolve(base, path).filter(|path| exists(path)) {
                None => format!("`{target}` does not exist: was it moved or removed?"),
                Some(page) if pages.get(page.as_str()).is_some_and(lacks_anchor) => {
                    format!("{page} has no heading for `#{anchor}`: was it renamed or moved?")
                }
                Some(_) => continue,
            };
            findings.push(Finding { path: source.path.clone(), line, problem });
        }
    }
    findings
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Link<'a> {
    line: usize,
    /// The page that `target` is relative to; empty for the root.
    base: &'a str,
    target: String,
}

fn links(source: &Source) -> BTreeSet<Link<'_>> {
    let is_page = source.has_extension("md");
    let mut found = BTreeSet::new();
    for (line, text) in (1..).zip(source.text.lines()) {
        // The next loop checks a page's own links.
        let paths = paths(text).filter(|path| !(is_page && text.contains(&format!("]({path})"))));
        found.extend(paths.map(|path| Link { line, base: "", target: path.to_owned() }));
    }
    if is_page {
        for (line, text) in prose(&source.text) {
            let targets = markdown_targets(text).into_iter();
            found.extend(targets.map(|target| Link { line, base: &source.path, target }));
        }
    }
    found
}

/// Returns the pages and pictures below `docs/` that a line names. URLs and routes do not match,
/// because they start with a slash.
fn paths(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| !c.is_alphanumeric() && !"/._-#".contains(c));
    let words = words.filter(|word| word.trim_start_matches("../").starts_with("docs/"));
    words.map(|word| word.trim_start_matches("../").trim_end_matches('.')).filter(|word| {
        let path = word.split('#').next().unwrap_or(word);
        matches!(path.rsplit_once('.'), Some((_, "md" | "png" | "svg")))
    })
}

/// Returns the local targets of a line's inline links, pictures and link definitions.
fn markdown_targets(line: &str) -> Vec<String> {
    let outside_code: String = line.split('`').step_by(2).collect();
    let definition = outside_code.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let definition = definition.and_then(|(_, rest)| rest.strip_prefix(": "));
    let starts = outside_code.split("](").skip(1).chain(definition);
    let targets = starts.filter_map(|rest| rest.split([')', ' ']).next());
    targets.filter(|target| !target.contains(':')).map(str::to_owned).collect()
}

/// Returns the numbered lines outside fenced blocks.
fn prose(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_fenced = false;
    (1..).zip(page.lines()).filter(move |(_, line)| {
        is_fenced ^= line.trim_start().starts_with("```");
        !is_fenced
    })
}

/// Returns the anchors that GitHub gives a page's headings. It numbers repeated ones from 1.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let marked = prose(page).filter_map(|(_, line)| line.strip_prefix('#'));
    for heading in marked.filter_map(|rest| rest.trim_start_matches('#').strip_prefix(' ')) {
        let mut name = heading.trim().to_lowercase().replace(' ', "-");
        name.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let (mut anchor, mut repeats) = (name.clone(), 0);
        while !found.insert(anchor) {
            repeats += 1;
            anchor = format!("{name}-{repeats}");
        }
    }
    found
}

/// Follows `path` from the page `base`. Returns `None` if it leaves the repository.
fn resolve(base: &str, path: &str) -> Option<String> {
    if path.is_empty() {
        return Some(base.to_owned());
    }
    let base = if path.starts_with('/') { "" } else { base };
    let mut parts: Vec<&str> = base.split('/').collect();
    parts.pop();
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." {
            parts.pop()?;
        } else {
            parts.push(part);
        }
    }
    Some(parts.join("/"))
}

#[cfg(test)]
mod tests;
