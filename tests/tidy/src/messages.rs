//! Generates `docs/reference/messages.md`, the list of all actor messages, from the sources.
//!
//! Each actor names its `type Message`, whose `label` method gives a name and a delivery class for
//! each variant. The variant's doc comment, which starts with `From → To`, gives the sender and the
//! meaning.
use super::Finding;
use super::source::Source;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// A message, as the sources describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageDoc {
    /// The variant that carries the message, or the type if it is a struct.
    pub variant: String,
    /// Name in traces, metrics and recordings.
    pub name: String,
    /// `Must`, `Droppable` or `Ask`.
    pub delivery: String,
    /// The sender, or empty if undocumented.
    pub from: String,
    /// The description, or empty if undocumented.
    pub what: String,
    /// The file of the `impl Message`.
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
    message_type: String,
}

const BEGIN_MESSAGE: &str = "impl Message for ";
const BEGIN_ACTOR: &str = "impl ActorBehavior for ";

/// Returns all actors by name, and any messages that no actor handles.
#[must_use]
pub fn actors(sources: &[Source]) -> (BTreeMap<String, ActorDoc>, Vec<MessageDoc>) {
    let rust: Vec<&Source> = sources.iter().filter(|source| source.is_product()).collect();
    let mut actors: BTreeMap<String, ActorDoc> = rust.iter().flat_map(|s| actors_of(s)).collect();
    let mut untaken = Vec::new();
    for message in rust.iter().flat_map(|source| messages_of(source, &rust)) {
        match actors.values_mut().find(|actor| actor.message_type == message.type_name) {
            Some(actor) => actor.messages.push(message),
            None => untaken.push(message),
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

/// Renders `docs/reference/messages.md`.
#[must_use]
pub fn markdown(sources: &[Source]) -> String {
    let mut text = String::from(
        "# Messages\n\n\
         <!-- Generated from the sources. To regenerate: make golden-update -->\n\n\
         All actor messages, grouped by receiver. The *name* appears in traces, metrics and\n\
         recordings. *Must*: always queued.\n\
         *Droppable*: dropped and counted when the mailbox is full; the sender retries.\n\
         *Ask*: a request, rejected when the mailbox is full and skipped once its deadline has\n\
         passed. See [the full contract](../internals/actors.md).\n",
    );
    for (name, actor) in actors(sources).0 {
        let ActorDoc { kind, path, messages, message_type } = actor;
        let _ = write!(text, "\n## {name}\n\nKind `{kind}`, in `{path}`.");
        if messages.is_empty() {
            text.push_str(" Accepts no messages.\n");
            continue;
        }
        let _ = write!(
            text,
            " Accepts `{message_type}`.\n\n\
             | message | name | from | delivery | meaning |\n|---|---|---|---|---|\n"
        );
        for MessageDoc { variant, name, from, delivery, what, .. } in messages {
            let _ = writeln!(text, "| `{variant}` | `{name}` | {from} | {delivery} | {what} |");
        }
    }
    text
}

/// Returns the one-based number and remainder of each code line that starts with `begin`.
fn lines_with(source: &Source, begin: &str) -> Vec<(usize, String)> {
    let lines = source.code_lines().into_iter();
    lines.filter_map(|(i, code)| Some((i, code.strip_prefix(begin)?.to_owned()))).collect()
}

fn ident(text: &str) -> String {
    text.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
}

/// Returns the identifier that follows the first `prefix` in `text`.
fn ident_after(text: &str, prefix: &str) -> Option<String> {
    text.split_once(prefix).map(|(_, rest)| ident(rest))
}

fn actors_of(source: &Source) -> Vec<(String, ActorDoc)> {
    let actor = |(line, rest): (usize, String)| {
        let body = block(source, line);
        let kind = ident_after(&body, "const KIND: &'static str = \"").unwrap_or_default();
        let message_type = ident_after(&body, "type Message = ").unwrap_or_default();
        let path = source.path.clone();
        (ident(&rest), ActorDoc { kind, path, messages: Vec::new(), message_type })
    };
    lines_with(source, BEGIN_ACTOR).into_iter().map(actor).collect()
}

/// Returns a message for each `pattern => ("Name", Class)` in the `impl Message` blocks of `source`.
fn messages_of(source: &Source, all: &[&Source]) -> Vec<MessageDoc> {
    // Every core calls its enum `Input`, so look for definitions only in the same module.
    let folder = source.path.strip_suffix(source.name()).unwrap_or_default();
    let module: String = all
        .iter()
        .filter(|other| other.path.starts_with(folder))
        .map(|s| s.text.as_str())
        .collect();
    let mut messages = Vec::new();
    for (line, rest) in lines_with(source, BEGIN_MESSAGE) {
        let type_name = ident(&rest);
        let aliased = ident_after(&module, &format!("type {type_name} = "));
        let own = aliased.as_ref().unwrap_or(&type_name);
        for (pattern, name, delivery) in block(source, line).lines().filter_map(label) {
            // The innermost variant, e.g. `Input::Done` in `Self::Core(Input::Done(..))`.
            let (owner, variant) = match pattern.rsplit_once("::") {
                Some((before, after)) => (before.rsplit(['(', ' ']).next(), Some(ident(after))),
                None => (None, None),
            };
            let owner = owner.filter(|owner| *owner != "Self").unwrap_or(own);
            let (from, what) = described(&doc_of(&module, owner, variant.as_deref()));
            let variant = match variant {
                Some(variant) if owner == own => variant,
                Some(variant) => format!("{owner}::{variant}"),
                None => type_name.clone(),
            };
            let (path, type_name) = (source.path.clone(), type_name.clone());
            messages.push(MessageDoc {
                variant,
                name,
                delivery,
                from,
                what,
                path,
                line,
                type_name,
            });
        }
    }
    messages
}

/// Splits `pattern => ("Name", Class)` into its three parts. A struct's label has no pattern.
fn label(line: &str) -> Option<(&str, String, String)> {
    let (pattern, rest) = line.split_once("(\"")?;
    let (name, class) = rest.split_once("\", ")?;
    Some((pattern, name.to_owned(), ident(class.trim_start_matches("Delivery::"))))
}

/// Returns the block that starts at `line`, up to its closing brace.
fn block(source: &Source, line: usize) -> String {
    let lines = source.text.lines().skip(line - 1);
    lines.take_while(|line| !line.starts_with('}')).collect::<Vec<_>>().join("\n")
}

/// Returns the doc comment of a type in `text`, or of one of its variants, as a single line.
fn doc_of(text: &str, type_name: &str, variant: Option<&str>) -> String {
    let defines_type = |line: &&str| {
        let item = line.strip_prefix("pub struct ").or_else(|| line.strip_prefix("pub enum "));
        item.is_some_and(|item| ident(item) == type_name)
    };
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let at = lines.iter().position(defines_type).and_then(|start| match variant {
        Some(variant) => (start..lines.len()).find(|at| ident(lines[*at]) == variant),
        None => Some(start),
    });
    let above =
        lines[..at.unwrap_or(0)].iter().rev().take_while(|line| line.starts_with(['/', '#']));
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
