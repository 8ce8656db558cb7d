//! Generates `docs/MESSAGES.md`, the list of all actor messages, from the sources.
//!
//! A message is a type that implements the cell's `Message` trait, and its receivers implement `On`
//! for it. Its doc comment, which starts with `From → To`, gives the sender and the meaning.
use super::Finding;
use super::source::Source;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// A message, as the sources describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageDoc {
    /// Name in traces, metrics and recordings.
    pub name: String,
    /// `Must`, `Droppable` or `Ask`.
    pub delivery: String,
    /// The sender, or empty if undocumented.
    pub from: String,
    /// The description, or empty if undocumented.
    pub what: String,
    /// The file that defines the type.
    pub path: String,
    /// One-based line number of the `impl Message`.
    pub line: usize,
    type_name: String,
}

/// An actor and the messages it handles, in source order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActorDoc {
    /// The actor's kind in the registry and metrics.
    pub kind: String,
    /// The file that defines the actor.
    pub path: String,
    pub messages: Vec<MessageDoc>,
}

const BEGIN_MESSAGE: &str = "impl Message for ";
const BEGIN_ACTOR: &str = "impl Acts for ";
const BEGIN_ON: &str = "impl On<";

/// Returns all actors by name, and any messages that no actor handles.
#[must_use]
pub fn actors(sources: &[Source]) -> (BTreeMap<String, ActorDoc>, Vec<MessageDoc>) {
    let rust: Vec<&Source> = sources.iter().filter(|source| is_product(source)).collect();
    let mut actors: BTreeMap<String, ActorDoc> = rust.iter().flat_map(|s| actors_of(s)).collect();
    let taken: BTreeSet<(String, String)> = rust.iter().flat_map(|s| takers_of(s)).collect();
    let mut untaken = Vec::new();
    for message in rust.iter().flat_map(|source| messages_of(source)) {
        let mut is_taken = false;
        for (name, actor) in &mut actors {
            if taken.contains(&(message.type_name.clone(), name.clone())) {
                actor.messages.push(message.clone());
                is_taken = true;
            }
        }
        if !is_taken {
            untaken.push(message);
        }
    }
    (actors, untaken)
}

/// Reports undocumented and unhandled messages.
#[must_use]
pub fn problems(sources: &[Source]) -> Vec<Finding> {
    let (actors, untaken) = actors(sources);
    let finding = |message: &MessageDoc, problem: &str| Finding {
        path: message.path.clone(),
        line: message.line,
        problem: format!("message {}: {problem}", message.name),
    };
    let mut findings: Vec<Finding> =
        untaken.iter().map(|message| finding(message, "no actor handles it")).collect();
    for message in actors.values().flat_map(|actor| &actor.messages) {
        if message.from.is_empty() {
            findings.push(finding(message, "its doc comment must start with `From → To`"));
        }
        if message.what.is_empty() {
            findings.push(finding(message, "its doc comment must say what it means"));
        }
    }
    findings
}

/// Renders `docs/MESSAGES.md`.
#[must_use]
pub fn markdown(sources: &[Source]) -> String {
    let mut text = String::from(
        "# Messages\n\n\
         <!-- Generated from the sources. To regenerate: make golden-update -->\n\n\
         All actor messages, grouped by receiver. *Must*: always queued.\n\
         *Droppable*: dropped and counted when the mailbox is full; the sender retries.\n\
         *Ask*: a request, rejected when the mailbox is full and skipped once its deadline has\n\
         passed. See [SEMANTICS.md](SEMANTICS.md) for the full contract.\n",
    );
    for (name, actor) in actors(sources).0 {
        let ActorDoc { kind, path, messages } = actor;
        let _ = write!(
            text,
            "\n## {name}\n\nKind `{kind}`, in `{path}`.\n\n\
             | message | from | delivery | meaning |\n|---|---|---|---|\n"
        );
        for message in messages {
            let MessageDoc { name, from, delivery, what, .. } = message;
            let _ = writeln!(text, "| `{name}` | {from} | {delivery} | {what} |");
        }
    }
    text
}

fn is_product(source: &Source) -> bool {
    let is_test = source.name() == "tests.rs"
        || source.path.starts_with("tests/")
        || source.path.contains("/tests/");
    source.has_extension("rs") && !is_test
}

/// Returns the one-based number and remainder of each code line that starts with `begin`.
fn lines_with(source: &Source, begin: &str) -> Vec<(usize, String)> {
    let lines = source.code_lines().into_iter();
    lines.filter_map(|(i, code)| Some((i, code.strip_prefix(begin)?.to_owned()))).collect()
}

fn ident(text: &str) -> String {
    text.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
}

fn actors_of(source: &Source) -> Vec<(String, ActorDoc)> {
    let actor = |(line, rest): (usize, String)| {
        let kind = quoted(&block(source, line), "const KIND");
        (ident(&rest), ActorDoc { kind, path: source.path.clone(), messages: Vec::new() })
    };
    lines_with(source, BEGIN_ACTOR).into_iter().map(actor).collect()
}

/// Returns a (message, actor) pair for each `impl On<Message> for Actor`.
fn takers_of(source: &Source) -> Vec<(String, String)> {
    let pair = |(_, rest): (usize, String)| {
        let (message, actor) = rest.split_once("> for ")?;
        Some((ident(message), ident(actor)))
    };
    lines_with(source, BEGIN_ON).into_iter().filter_map(pair).collect()
}

fn messages_of(source: &Source) -> Vec<MessageDoc> {
    let message = |(line, rest): (usize, String)| {
        let type_name = ident(&rest);
        let body = block(source, line);
        let delivery = body.iter().find_map(|line| line.split_once("= Delivery::"));
        let (from, what) = described(&doc_of(source, &type_name));
        MessageDoc {
            name: quoted(&body, "const NAME"),
            delivery: delivery.map(|(_, after)| ident(after)).unwrap_or_default(),
            from,
            what,
            path: source.path.clone(),
            line,
            type_name,
        }
    };
    lines_with(source, BEGIN_MESSAGE).into_iter().map(message).collect()
}

/// Returns the block that starts at `line`, up to its closing brace.
fn block(source: &Source, line: usize) -> Vec<String> {
    let lines = source.text.lines().skip(line - 1);
    lines.take_while(|line| !line.starts_with('}')).map(str::to_owned).collect()
}

/// Returns the string literal on the line that contains `constant`.
fn quoted(lines: &[String], constant: &str) -> String {
    let line = lines.iter().find(|line| line.contains(constant));
    line.and_then(|line| line.split('"').nth(1)).unwrap_or_default().to_owned()
}

/// Returns a type's doc comment as a single line.
fn doc_of(source: &Source, type_name: &str) -> String {
    let is_it = |line: &str| {
        let visible = line.strip_prefix("pub(super) ").or_else(|| line.strip_prefix("pub "));
        let item = visible.unwrap_or(line);
        let item = item.strip_prefix("struct ").or_else(|| item.strip_prefix("enum "));
        item.is_some_and(|item| ident(item) == type_name)
    };
    let lines: Vec<&str> = source.text.lines().collect();
    let Some(at) = lines.iter().position(|line| is_it(line)) else { return String::new() };
    let above = lines[..at].iter().rev().take_while(|line| line.starts_with(['/', '#']));
    let mut doc: Vec<&str> =
        above.filter_map(|line| line.strip_prefix("///")).map(str::trim).collect();
    doc.reverse();
    doc.join(" ")
}

/// Extracts the sender and meaning from `From → To: meaning`.
fn described(doc: &str) -> (String, String) {
    let Some((from, rest)) = doc.split_once(" → ") else {
        return (String::new(), for_table(doc));
    };
    let end = [": ", ". "].iter().filter_map(|end| rest.find(end)).min();
    let what = end.map_or("", |end| &rest[end + 2..]);
    (for_table(from), for_table(without_class(what)))
}

/// Strips a leading delivery class, which has its own column.
fn without_class(text: &str) -> &str {
    let after = ["Must", "Droppable", "Ask"].iter().find_map(|class| text.strip_prefix(class));
    after.and_then(|rest| rest.strip_prefix([':', ';', '.'])).map_or(text, str::trim_start)
}

/// Formats a table cell: turns rustdoc links into code spans and capitalises the first letter.
fn for_table(text: &str) -> String {
    let text = text.replace("[`crate::", "`").replace("[`", "`").replace("`]", "`");
    let text = text.replace('|', "\\|");
    let mut chars = text.trim().chars();
    let first = chars.next().map(|c| c.to_uppercase().collect::<String>()).unwrap_or_default();
    first + chars.as_str()
}
