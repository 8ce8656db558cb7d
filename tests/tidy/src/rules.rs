//! One function per rule: sources in, findings out.
use super::Finding;
use super::source::Source;

/// APIs that a core must not use. Time, seeds and data are passed in as arguments.
const IMPURE: [&str; 12] = [
    "std::time::Instant",
    "Instant::now",
    "SystemTime",
    "std::thread",
    "std::fs",
    "std::net",
    "tokio::",
    "actix::",
    "actix_rt::",
    "thread_rng",
    "rand::",
    "rand_chacha::",
];

/// Methods that expose a map's iteration order. Lookups and counts are fine.
const WALKS: [&str; 8] = [
    ".iter()",
    ".iter_mut()",
    ".into_iter()",
    ".keys()",
    ".values()",
    ".values_mut()",
    ".into_values()",
    ".drain()",
];

/// Markers of unfinished work. Each is split in two so that this list does not match itself.
const UNFINISHED: [&str; 8] = [
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
    concat!("XX", "X"),
    concat!("for ", "now"),
    concat!("place", "holder"),
    concat!("simpli", "fied"),
    concat!("st", "ub"),
    concat!("dum", "my"),
];

/// Allowed top-level directories. Adding one requires a rationale in `docs/`.
const FOLDERS: [&str; 13] = [
    "types",
    "config",
    "storage",
    "coprocessor",
    "actors",
    "pd_actor",
    "jobs",
    "http_api",
    "grpc_api",
    "server",
    "scenarios",
    "tests",
    "docs",
];

/// Header lines in which a scenario states its purpose and requirements.
const SCENARIO_HEADERS: [&str; 4] = ["# title: ", "# nodes: ", "# regions: ", "# timeout: "];

fn finding(source: &Source, line: usize, problem: impl Into<String>) -> Finding {
    Finding { path: source.path.clone(), line, problem: problem.into() }
}

fn is_test_code(source: &Source) -> bool {
    let path = &source.path;
    source.name() == "tests.rs" || path.contains("/tests/") || path.starts_with("tests/simulated/")
}

/// Returns whether this file must be pure.
#[must_use]
pub fn is_core(source: &Source) -> bool {
    let named = source.name() == "core.rs" || source.path.contains("/core/");
    let by_crate =
        ["types/src/", "coprocessor/src/", "coprocessor/tidb/src/", "http_api/files/src/"]
            .iter()
            .any(|it| source.path.starts_with(it));
    let by_path =
        ["storage/src/apply", "storage/src/range_change", "storage/src/read"].iter().any(|path| {
            let rest = source.path.strip_prefix(path);
            rest.is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
        });
    source.has_extension("rs") && (named || by_crate || by_path) && !is_test_code(source)
}

/// Reports cores that use clocks, threads, files, sockets, runtimes, RNGs or hash map order.
#[must_use]
pub fn impure_core(source: &Source) -> Vec<Finding> {
    if !is_core(source) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for (line, code) in source.code_lines() {
        for word in IMPURE.iter().filter(|word| code.contains(**word)) {
            let problem = format!("a core must be pure: replace `{word}` with an argument");
            findings.push(finding(source, line, problem));
        }
    }
    findings.extend(unordered_walks(source));
    findings
}

/// Reports iteration over a hash map or set, whose order varies between processes.
fn unordered_walks(source: &Source) -> Vec<Finding> {
    let lines = source.code_lines();
    let maps: Vec<String> = lines.iter().filter_map(|(_, code)| hash_map_name(code)).collect();
    let problem = "the order of a hash map differs from run to run: use a BTreeMap, or sort";
    let walked = lines.iter().filter(|(_, code)| maps.iter().any(|map| walks(code, map)));
    walked.map(|(line, _)| finding(source, *line, problem)).collect()
}

/// Returns the name of the hash map or set declared on this line, if any.
fn hash_map_name(code: &str) -> Option<String> {
    let (before, _) = code.split_once("HashMap").or_else(|| code.split_once("HashSet"))?;
    let before = before.trim_end_matches("std::collections::").trim_end();
    let name = before.strip_suffix(':').or_else(|| before.strip_suffix('='))?.trim_end();
    let name: String = name.chars().rev().take_while(|c| is_word(*c)).collect();
    (!name.is_empty()).then(|| name.chars().rev().collect())
}

fn walks(code: &str, map: &str) -> bool {
    code.match_indices(map).any(|(at, _)| {
        let after = &code[at + map.len()..];
        let whole = !code[..at].chars().next_back().is_some_and(is_word);
        let looped = code[..at].contains(" in ") && after.trim_start().starts_with('{');
        whole && (looped || WALKS.iter().any(|method| after.starts_with(method)))
    })
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Reports Rust files that do not start with a module doc comment.
#[must_use]
pub fn no_opening_doc(source: &Source) -> Vec<Finding> {
    let opens = source.text.starts_with("//!");
    if !source.has_extension("rs") || opens {
        return Vec::new();
    }
    vec![finding(source, 1, "start the file with a `//!` comment that states its purpose")]
}

/// Public types and functions need a doc comment. This replaces the `missing_docs` lint, which also
/// demands one for every field and variant.
#[must_use]
pub fn undocumented_item(source: &Source) -> Vec<Finding> {
    if !source.has_extension("rs") || is_test_code(source) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    let mut is_documented = false;
    for ((line, code), text) in source.code_lines().into_iter().zip(source.text.lines()) {
        let code = code.trim();
        is_documented |= text.trim_start().starts_with("///") || code.starts_with("$(#[");
        if is_public_item(code) && !is_documented {
            findings.push(finding(source, line, "add a `///` comment to this public item"));
        }
        // Attributes may come between a comment and its item; these endings mean the item is past.
        is_documented &= !code.ends_with(['{', '}', ';']);
    }
    findings
}

fn is_public_item(code: &str) -> bool {
    let kinds = ["fn ", "const fn ", "async fn ", "struct ", "enum ", "trait ", "type "];
    code.strip_prefix("pub ").is_some_and(|item| kinds.iter().any(|kind| item.starts_with(kind)))
}

/// Reports `do_send` outside the cell, because it ignores the mailbox limit.
#[must_use]
pub fn bare_do_send(source: &Source) -> Vec<Finding> {
    if !source.has_extension("rs") || source.path == "actors/runtime/src/cell/mailbox.rs" {
        return Vec::new();
    }
    code_with(source, ".do_send(", "send through the cell's mailbox: `do_send` ignores its limit")
}

/// Reports actix actors other than the cell, which must wrap all actors.
#[must_use]
pub fn second_actor_shell(source: &Source) -> Vec<Finding> {
    if !source.has_extension("rs") || source.path.starts_with("actors/runtime/src/cell/") {
        return Vec::new();
    }
    let problem = "implement `ActorBehavior` and let the cell be the actix actor";
    let mut findings = code_with(source, " Actor for ", problem);
    findings.extend(code_with(source, "::Actor for ", problem));
    findings
}

/// Reports ignored tests.
#[must_use]
pub fn ignored_test(source: &Source) -> Vec<Finding> {
    if !source.has_extension("rs") {
        return Vec::new();
    }
    code_with(source, "#[ignore", "run the test, or delete it")
}

fn code_with(source: &Source, word: &str, problem: &str) -> Vec<Finding> {
    let lines = source.code_lines().into_iter().filter(|(_, code)| code.contains(word));
    lines.map(|(line, _)| finding(source, line, problem)).collect()
}

/// Reports markers of unfinished work.
#[must_use]
pub fn unfinished(source: &Source) -> Vec<Finding> {
    let kinds = ["rs", "sh", "toml", "proto", "js"];
    let is_script = source.path.starts_with(".ci/") || source.name() == "Makefile";
    if !is_script && !kinds.iter().any(|kind| source.has_extension(kind)) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for (i, line) in source.text.lines().enumerate() {
        // The HTML attribute of that name is a hint in a text field.
        let line = &line.replace("placeholder=", "");
        for word in UNFINISHED.iter().filter(|word| has_word(line, word)) {
            findings.push(finding(source, i + 1, format!("`{word}` marks unfinished work")));
        }
    }
    findings
}

/// Returns whether `line` contains `word` as a whole word. Lower-case words match any case.
fn has_word(line: &str, word: &str) -> bool {
    let line = if word.chars().any(char::is_uppercase) { line.into() } else { line.to_lowercase() };
    let part_of_word = |c: char| c.is_alphanumeric();
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + word.len()..].chars().next();
        !before.is_some_and(part_of_word) && !after.is_some_and(part_of_word)
    })
}

/// Reports inline test modules. Tests belong in a separate `tests.rs`.
#[must_use]
pub fn inline_tests(source: &Source) -> Vec<Finding> {
    if !source.has_extension("rs") {
        return Vec::new();
    }
    code_with(source, "mod tests {", "move the tests into a separate `tests.rs`")
}

/// Reports top-level directories that are missing from the README's map.
#[must_use]
pub fn folders_missing_in_readme(readme: &str, folders: &[String]) -> Vec<Finding> {
    let missing = folders.iter().filter(|name| !readme.contains(&format!("`{name}/`")));
    missing
        .map(|name| Finding {
            path: "README.md".to_owned(),
            line: 0,
            problem: format!("the map does not list `{name}/`"),
        })
        .collect()
}

/// Reports top-level directories that are not on the allowed list.
#[must_use]
pub fn unexpected_folders(folders: &[String]) -> Vec<Finding> {
    let unknown = folders.iter().filter(|name| !FOLDERS.contains(&name.as_str()));
    unknown
        .map(|name| Finding {
            path: name.clone(),
            line: 0,
            problem: "a new top-level directory needs a rationale in `docs/`".to_owned(),
        })
        .collect()
}

/// Reports scenarios with missing header lines.
#[must_use]
pub fn scenario_without_header(source: &Source) -> Vec<Finding> {
    let is_scenario = source.path.starts_with("scenarios/") && source.has_extension("sh");
    if !is_scenario || source.name() == "lib.sh" {
        return Vec::new();
    }
    let opening: Vec<&str> = source.text.lines().take_while(|line| line.starts_with('#')).collect();
    let missing = SCENARIO_HEADERS
        .iter()
        .filter(|header| !opening.iter().any(|line| line.starts_with(**header)));
    missing.map(|header| finding(source, 1, format!("missing header `{header}…`"))).collect()
}

/// Reports machine-specific paths.
#[must_use]
pub fn private_path(source: &Source) -> Vec<Finding> {
    let private = [concat!("/ro", "ot/"), concat!("/ho", "me/")];
    let lines = source.text.lines().enumerate();
    lines
        .filter(|(_, line)| private.iter().any(|path| line.contains(path)))
        .map(|(i, _)| finding(source, i + 1, "machine-specific path: make it relative"))
        .collect()
}
