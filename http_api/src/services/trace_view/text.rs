//! Renders a trace as an indented tree with timings.
//!
//! Work done within a request or call is indented below it. A message's only effect follows it at
//! the same level; multiple effects become branches.
use super::outline::{Line, outline};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use troupe_actors::runtime::trace::{SpanKind, Trace};
use troupe_types::NodeId;

/// Renders `trace` as a tree. With `all`, includes messages that only forward others.
#[must_use]
pub fn to_text(id: u64, trace: &Trace, all: bool) -> String {
    let lines = outline(trace, all);
    let mut effects = vec![Vec::new(); lines.len()];
    for (i, line) in lines.iter().enumerate() {
        if let Some(parent) = line.parent {
            effects[parent].push(i);
        }
    }
    effects.iter_mut().for_each(|of_one| of_one.sort_by_key(|i| lines[*i].since_us));
    let mut tree = Tree { lines: &lines, effects, text: head(id, trace) };
    let roots = lines.iter().enumerate().filter(|(_, line)| line.parent.is_none());
    roots.for_each(|(root, _)| tree.draw(root, "", ""));
    tree.text + &foot(trace)
}

fn head(id: u64, trace: &Trace) -> String {
    let nodes: BTreeSet<NodeId> = trace.spans.iter().filter_map(|span| span.to.node).collect();
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    let (name, took) = trace.spans.first().map_or(("", 0), |first| match first.kind {
        // A split or merge has no request that lasts until it is done.
        SpanKind::Message => {
            (&first.name, trace.spans.iter().fold(0, |end, it| it.done_us.max(end)))
        }
        _ => (&first.name, first.done_us),
    });
    format!(
        "trace {id:016x}: {name} took {} ms; {} spans on nodes {}\n\n\
         {:>9} {:>9} {:>9}  NODE   WHAT\n",
        millis(took),
        trace.spans.len(),
        nodes.join(", "),
        "AT MS",
        "WAITED",
        "TOOK",
    )
}

fn foot(trace: &Trace) -> String {
    let mut text = String::new();
    for (node, by) in &trace.clocks {
        let sign = if *by < 0 { '-' } else { '+' };
        let by = millis(by.unsigned_abs());
        let _ = writeln!(
            text,
            "clock of node {node} corrected by {sign}{by} ms, so that no message arrives before it is sent"
        );
    }
    for missing in &trace.missing {
        let node = missing.node.map_or_else(String::new, |node| format!("node {node}: "));
        let _ = writeln!(text, "missing: {node}{}", missing.why);
    }
    if text.is_empty() { text } else { format!("\n{text}") }
}

struct Tree<'a> {
    lines: &'a [Line<'a>],
    effects: Vec<Vec<usize>>,
    text: String,
}

impl Tree<'_> {
    /// Draws line `i` prefixed with `lead`, then its descendants prefixed with `below`.
    fn draw(&mut self, i: usize, lead: &str, below: &str) {
        let line = &self.lines[i];
        let waited = Some(line.waited_us()).filter(|us| *us > 0).map_or_else(String::new, millis);
        let (at, took) = (millis(line.at_us()), millis(line.took_us()));
        let (nodes, what) = (nodes(line), what(line));
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.text, "{at:>9} {waited:>9} {took:>9}  {nodes:<5}  {lead}{what}");
        let contains = matches!(line.span.kind, SpanKind::Request | SpanKind::Call);
        let effects = std::mem::take(&mut self.effects[i]);
        if let ([only], false) = (&effects[..], contains) {
            return self.draw(*only, below, below);
        }
        for effect in &effects {
            let is_last = Some(effect) == effects.last();
            let (branch, trunk) = if is_last { ("└─ ", "   ") } else { ("├─ ", "│  ") };
            self.draw(*effect, &format!("{below}{branch}"), &format!("{below}{trunk}"));
        }
    }
}

/// Formats the node, or `from→to` for a network hop.
fn nodes(line: &Line<'_>) -> String {
    let name = |node: Option<NodeId>| node.map_or_else(String::new, |node| node.to_string());
    let (from, to) = (name(line.from.node), name(line.to.node));
    if line.span.kind == SpanKind::Network { format!("{from}→{to}") } else { to }
}

fn what(line: &Line<'_>) -> String {
    let (name, to) = (&line.span.name, &line.to.place.name);
    let about = if line.about.is_empty() { String::new() } else { format!(" {}", line.about) };
    match line.span.kind {
        SpanKind::Network => format!("{name}{about}, {} bytes", line.span.bytes),
        SpanKind::Commit => format!("{to}: committed by a majority"),
        SpanKind::Request
        | SpanKind::Call
        | SpanKind::Message
        | SpanKind::LogSync
        | SpanKind::EngineRead
        | SpanKind::EngineWrite => format!("{to}: {name}{about}"),
    }
}

/// Formats microseconds as milliseconds with three decimal places.
pub(super) fn millis(us: u64) -> String {
    format!("{}.{:03}", us / 1000, us % 1000)
}
