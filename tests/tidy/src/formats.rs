//! Checks that the types which nodes store and exchange stay as they were released.
//!
//! Postcard does not describe its data, so a new field or a moved variant silently changes what old
//! bytes mean. `formats.txt` has a line for each struct, enum variant and protobuf field. Lines may be
//! added, but never changed or removed. See `docs/adr/0005-postcard-format.md`.
use super::Finding;
use super::source::{Source, blank_comments_and_strings};
use std::collections::BTreeSet;
use troupe_types::Code;

/// The list of frozen formats.
pub const FROZEN: &str = "tests/tidy/formats.txt";

const CRATES: [&str; 7] = [
    "types/src/",
    "storage/src/",
    "coprocessor/src/",
    "actors/",
    "pd_actor/src/",
    "jobs/src/",
    "server/node/src/node/guard/",
];

/// These types are encoded only in recordings, which only the build that wrote them replays.
const RECORDED: [&str; 6] = [
    "actors/replica/src/ranges/",
    "actors/replica/src/region_peer/",
    "actors/replica/src/snapshot/messages.rs",
    "actors/replica/src/support/core/view.rs",
    "actors/runtime/src/cell/",
    "actors/runtime/src/observe/recording.rs",
];

/// Returns the lines that describe the formats in `sources`.
#[must_use]
pub fn describe(sources: &[Source]) -> BTreeSet<String> {
    let codes = Code::ALL.iter().enumerate().map(|(i, code)| format!("types Code {i:02} {code:?}"));
    let mut lines: BTreeSet<String> = codes.collect();
    let mut aliases = Vec::new();
    for source in sources {
        if source.path == "actors/transport/proto/node.proto" {
            lines.extend(protobuf(&source.text));
        } else if let Some(name) = frozen_crate(source) {
            let code = blank_comments_and_strings(&source.text);
            lines.extend(derived(&code).iter().map(|line| format!("{name} {line}")));
            aliases.extend(type_aliases(&code).map(|alias| (name, alias)));
        }
    }
    // Outside `types`, most aliases are never encoded.
    aliases.retain(|(name, alias)| {
        let mut used = lines.iter().filter(|it| it.starts_with(name)).flat_map(|it| words(it));
        *name == "types" || used.any(|word| Some(word) == words(alias).next())
    });
    lines.extend(aliases.iter().map(|(name, alias)| format!("{name} {alias}")));
    lines
}

/// Reports the lines of `frozen` that are no longer true.
#[must_use]
pub fn broken(frozen: &str, current: &BTreeSet<String>) -> Vec<Finding> {
    let changed = frozen.lines().zip(1..).filter(|(text, _)| !current.contains(*text));
    let finding = |(text, line)| Finding {
        path: FROZEN.to_owned(),
        line,
        problem: format!(
            "`{text}` has changed, so data of earlier releases would be misread. Append a variant \
             instead. If only a name has changed, edit this line"
        ),
    };
    changed.map(finding).collect()
}

fn frozen_crate(source: &Source) -> Option<&'static str> {
    let is_in = |folder: &&str| source.path.starts_with(folder);
    let is_frozen = source.is_product() && !RECORDED.iter().any(is_in);
    CRATES.into_iter().find(is_in).filter(|_| is_frozen)?.split('/').next()
}

/// Describes each struct and enum in `code` that derives `Serialize` or `Deserialize`.
fn derived(code: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for after in code.split("#[derive(").skip(1) {
        let Some((traits, after)) = after.split_once(")]") else { continue };
        let item = normalise(split_outside_brackets(after, &[';', '}'])[0]);
        // `describe` lists the error codes itself. The other macro defines ids, which are numbers.
        if !traits.contains("erialize") || item.contains('$') {
            continue;
        }
        let Some((attributes, rest)) = item.split_once("enum ").or(item.split_once("struct "))
        else {
            continue;
        };
        // Renaming affects only JSON.
        let attributes = attributes.replace("#[serde(rename_all = )] ", "");
        match rest.split_once(" {").filter(|_| item.contains("enum ")) {
            Some((name, body)) => {
                let variants = split_outside_brackets(body.trim_end_matches('}'), &[',']);
                let variants = variants.iter().map(|it| it.trim_matches([' ', ',']));
                let numbered = variants.filter(|it| !it.is_empty()).enumerate();
                lines.extend(
                    numbered.map(|(i, variant)| format!("{attributes}{name} {i:02} {variant}")),
                );
            }
            None => lines.push(format!("{attributes}{rest}")),
        }
    }
    lines
}

/// Splits `code` after each of `ends` that is not inside brackets.
fn split_outside_brackets<'a>(code: &'a str, ends: &[char]) -> Vec<&'a str> {
    let mut depth = 0;
    let is_end = |c: char| {
        depth += i32::from("([{".contains(c)) - i32::from(")]}".contains(c));
        depth == 0 && ends.contains(&c)
    };
    code.split_inclusive(is_end).collect()
}

/// Removes what does not affect the encoding: layout, visibility and most attributes.
fn normalise(item: &str) -> String {
    let mut parts = item.split("#[");
    let mut kept = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once(']') {
            Some((attribute, rest))
                if !attribute.starts_with("serde") && !attribute.starts_with("cfg(") =>
            {
                kept += rest
            }
            Some(_) | None => kept += &format!("#[{part}"),
        }
    }
    let words = kept.split_whitespace().filter(|word| *word != "pub" && !word.starts_with("pub("));
    let tidied = [("(pub ", "("), ("( ", "("), (", )", ")"), (", }", " }")];
    let line = words.collect::<Vec<_>>().join(" ");
    tidied.iter().fold(line, |line, (from, to)| line.replace(from, to))
}

fn type_aliases(code: &str) -> impl Iterator<Item = String> {
    let outermost = code.lines().filter(|line| !line.starts_with(' '));
    outermost.filter_map(|line| normalise(line).strip_prefix("type ").map(String::from))
}

fn protobuf(text: &str) -> Vec<String> {
    let (mut lines, mut owner) = (Vec::new(), "");
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
        if let Some(opening) = line.strip_suffix(" {") {
            owner = opening;
        } else if line.ends_with(';') {
            lines.push(normalise(&format!("node.proto {owner} {line}")));
        }
    }
    lines
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_alphanumeric() && c != '_')
}
