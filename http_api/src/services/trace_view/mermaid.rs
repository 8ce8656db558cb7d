//! Renders a trace as a Mermaid sequence diagram.
//!
//! Each node is a box of participants, and an actor's disk I/O is a note over it. Identical steps
//! that run concurrently, for example in several Regions, are merged.
use super::outline::{Line, outline};
use super::text::millis;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use troupe_actors::runtime::trace::assemble::Party;
use troupe_actors::runtime::trace::{SpanKind, Trace};
use troupe_types::NodeId;

/// Renders `trace` as a diagram. With `all`, includes messages that only forward others.
#[must_use]
pub fn to_mermaid(trace: &Trace, all: bool) -> String {
    let lines = outline(trace, all);
    let regions: BTreeSet<&str> = lines.iter().filter_map(|line| region(line.to)).collect();
    let steps = steps(&lines, regions.len() > 1, all);
    let mut text = String::from("sequenceDiagram\n");
    declare(&steps, &mut text);
    for step in &steps {
        let Arrow { from, to, label } = &step.arrow;
        let times = if step.count > 1 { format!(" ×{}", step.count) } else { String::new() };
        let took = step.took_us.map_or_else(String::new, |us| format!(", {} ms", millis(us)));
        // Writing to a `String` cannot fail.
        let _ = match (from == to, step.is_answer) {
            (true, _) => writeln!(text, "    Note over {from}: {label}{times}{took}"),
            (false, false) => writeln!(text, "    {from}->>{to}: {label}{times}{took}"),
            (false, true) => writeln!(text, "    {from}-->>{to}: {label}{times}{took}"),
        };
    }
    text
}

fn region(party: &Party) -> Option<&str> {
    let (_, name) = party.place.name.split_once('/')?;
    (party.place.kind == "region_peer").then_some(name)
}

/// A column of the diagram.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Lane {
    node: Option<NodeId>,
    name: String,
}

impl Lane {
    /// Returns the lane for `party`. If several Regions are involved, those on a node share a lane.
    fn new(party: &Party, has_regions: bool) -> Self {
        let name = match &*party.place.kind {
            "region_peer" if has_regions => "regions",
            // The service runs on the HTTP worker that received the request.
            "kv_service" => "http",
            _ => party.place.name.rsplit('/').next().unwrap_or_default(),
        };
        Self { node: party.node, name: name.to_owned() }
    }
}

/// Formats a Mermaid participant name, using only letters, digits and underscores.
impl std::fmt::Display for Lane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = self.name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        match self.node {
            Some(node) => write!(f, "n{node}_{name}"),
            None => f.write_str(&name),
        }
    }
}

/// How a step is drawn: an arrow between two lanes, or a note over one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Arrow {
    from: Lane,
    to: Lane,
    label: String,
}

impl Arrow {
    fn new(line: &Line<'_>, has_regions: bool) -> Self {
        let (from, to) = (Lane::new(line.from, has_regions), Lane::new(line.to, has_regions));
        let note = |label: &str| (from.clone(), label.to_owned());
        let (name, about) = (&line.span.name, &line.about);
        let (to, label) = match line.span.kind {
            SpanKind::LogSync => note("log sync"),
            SpanKind::Commit => note("committed by a majority"),
            SpanKind::EngineRead => note("engine read"),
            SpanKind::EngineWrite => note("engine write"),
            SpanKind::Network if !about.is_empty() => (to, about.clone()),
            SpanKind::Message if !about.is_empty() => (to, format!("{name} {about}")),
            SpanKind::Request | SpanKind::Call | SpanKind::Message | SpanKind::Network => {
                (to, name.clone())
            }
        };
        Self { from, to, label }
    }
}

/// One or more concurrent trace lines with the same cause and arrow.
struct Step {
    arrow: Arrow,
    /// Index of the step that caused it.
    cause: Option<usize>,
    is_answer: bool,
    began_us: u64,
    /// When the step and everything it caused had finished.
    done_us: u64,
    /// Duration of the longest line; `None` for messages, whose handling time is negligible.
    took_us: Option<u64>,
    count: usize,
}

impl Step {
    /// Creates an empty step that starts when `line` does.
    fn new(arrow: Arrow, cause: Option<usize>, line: &Line<'_>) -> Self {
        let (is_answer, began_us) = (line.span.name == "Answer", line.at_us());
        Self { arrow, cause, is_answer, began_us, done_us: 0, took_us: None, count: 0 }
    }
}

fn steps(lines: &[Line<'_>], has_regions: bool, all: bool) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    // Maps each line to its step. An omitted line maps to its parent's step.
    let mut step_of: Vec<Option<usize>> = Vec::with_capacity(lines.len());
    // The latest step for each cause and arrow.
    let mut latest: BTreeMap<(Option<usize>, Arrow), usize> = BTreeMap::new();
    for line in lines {
        let cause = line.parent.and_then(|parent| step_of[parent]);
        let arrow = Arrow::new(line, has_regions);
        if !all && is_shown_already(line, lines, &arrow) {
            step_of.push(cause);
            continue;
        }
        let key = (cause, arrow.clone());
        let running = latest.get(&key).filter(|step| line.at_us() <= steps[**step].done_us);
        let step = running.copied().unwrap_or(steps.len());
        if step == steps.len() {
            steps.push(Step::new(arrow, cause, line));
            latest.insert(key, step);
        }
        add(&mut steps, step, line);
        step_of.push(Some(step));
    }
    with_replies(lines, steps)
}

/// Adds `line` to `step`, extending the end time of the step and all its ancestors.
fn add(steps: &mut [Step], step: usize, line: &Line<'_>) {
    steps[step].count += 1;
    steps[step].took_us = steps[step].took_us.max(took_us(line));
    let mut next = Some(step);
    while let Some(step) = next {
        steps[step].done_us = steps[step].done_us.max(line.span.done_us);
        next = steps[step].cause;
    }
}

/// Returns whether another arrow covers `line`. A remote request is covered by its network hop.
fn is_shown_already(line: &Line<'_>, lines: &[Line<'_>], arrow: &Arrow) -> bool {
    let stays = arrow.from == arrow.to;
    match line.span.kind {
        SpanKind::Call => stays,
        SpanKind::Message | SpanKind::EngineRead => {
            let parent = line.parent.map(|parent| &lines[parent]);
            let is_hop = |parent: &Line<'_>| parent.span.kind == SpanKind::Network;
            (line.span.kind == SpanKind::Message && stays) || parent.is_some_and(is_hop)
        }
        SpanKind::Request
        | SpanKind::Network
        | SpanKind::LogSync
        | SpanKind::Commit
        | SpanKind::EngineWrite => false,
    }
}

fn took_us(line: &Line<'_>) -> Option<u64> {
    match line.span.kind {
        SpanKind::Request | SpanKind::Message => None,
        SpanKind::Commit => Some(line.waited_us()),
        SpanKind::Call
        | SpanKind::Network
        | SpanKind::LogSync
        | SpanKind::EngineRead
        | SpanKind::EngineWrite => Some(line.took_us()),
    }
}

/// Inserts the replies to clients in chronological order.
fn with_replies(lines: &[Line<'_>], steps: Vec<Step>) -> Vec<Step> {
    let requests = lines.iter().filter(|line| line.span.kind == SpanKind::Request);
    let mut replies: Vec<Step> = requests.map(reply).collect();
    replies.sort_by_key(|reply| reply.began_us);
    let mut replies = replies.into_iter().peekable();
    let mut all = Vec::with_capacity(steps.len() + replies.len());
    for step in steps {
        while let Some(reply) = replies.next_if(|reply| reply.began_us < step.began_us) {
            all.push(reply);
        }
        all.push(step);
    }
    all.extend(replies);
    all
}

fn reply(line: &Line<'_>) -> Step {
    let done = line.span.done_us;
    let (from, to) = (Lane::new(line.to, false), Lane::new(line.from, false));
    Step {
        arrow: Arrow { from, to, label: "reply".to_owned() },
        cause: None,
        is_answer: true,
        began_us: done,
        done_us: done,
        took_us: Some(done - line.span.began_us),
        count: 1,
    }
}

/// Declares all lanes, by node, in the order in which they appear.
fn declare(steps: &[Step], text: &mut String) {
    let mut nodes: Vec<(Option<NodeId>, Vec<&Lane>)> = Vec::new();
    for lane in steps.iter().flat_map(|step| [&step.arrow.from, &step.arrow.to]) {
        match nodes.iter_mut().find(|(node, _)| *node == lane.node) {
            Some((_, lanes)) if lanes.contains(&lane) => {}
            Some((_, lanes)) => lanes.push(lane),
            None => nodes.push((lane.node, vec![lane])),
        }
    }
    for (node, lanes) in nodes {
        if let Some(node) = node {
            text.push_str(&format!("    box node {node}\n"));
        }
        for lane in lanes {
            text.push_str(&format!("    participant {lane} as {}\n", lane.name));
        }
        if node.is_some() {
            text.push_str("    end\n");
        }
    }
}
