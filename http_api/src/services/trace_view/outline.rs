//! Selects the spans of a trace that are worth showing.
use troupe_actors::runtime::trace::assemble::{Party, TraceSpan};
use troupe_actors::runtime::trace::{SpanKind, Trace};

/// Messages that only relay what another span shows: a network hop, a disk sync or a write.
const RELAY_MESSAGES: &[&str] = &[
    "SendRaft",
    "Forward",
    "RaftReceived",
    "AppendEntries",
    "BatchDone",
    "EntriesPersisted",
    "ApplyCommitted",
    "RoundDone",
    "EntriesApplied",
    "CommandExecuted",
];

/// Actors and components that work on behalf of others.
const HELPERS: &[&str] = &["transport", "peer_link", "log_writer", "apply"];

/// A span selected for display.
#[derive(Clone, Debug)]
pub struct Line<'a> {
    pub span: &'a TraceSpan,
    /// Index of the line that caused this one.
    pub parent: Option<usize>,
    /// The party that requested the work.
    pub from: &'a Party,
    /// The party that did the work or, for a network hop, the message's recipient.
    pub to: &'a Party,
    /// Details of the message or, for a network hop, of the message it carried.
    pub about: String,
    /// When the wait began: the send time of this span, or of the omitted ones that led to it.
    pub since_us: u64,
}

impl Line<'_> {
    /// Returns the microseconds spent waiting in queues or for a majority.
    #[must_use]
    pub fn waited_us(&self) -> u64 {
        self.at_us().saturating_sub(self.since_us)
    }

    /// Returns the start time. A network hop starts when the message is sent.
    #[must_use]
    pub fn at_us(&self) -> u64 {
        let is_hop = self.span.kind == SpanKind::Network;
        if is_hop { self.span.sent_us } else { self.span.began_us }
    }

    /// Returns the duration in microseconds.
    #[must_use]
    pub fn took_us(&self) -> u64 {
        let is_hop = self.span.kind == SpanKind::Network;
        let end = if is_hop { self.span.began_us } else { self.span.done_us };
        end.saturating_sub(self.at_us())
    }
}

/// Returns the lines to show, in trace order. With `all`, every span gets a line.
#[must_use]
pub fn outline(trace: &Trace, all: bool) -> Vec<Line<'_>> {
    let spans = &trace.spans;
    let mut first_effects: Vec<Option<&TraceSpan>> = vec![None; spans.len()];
    for span in spans {
        if let Some(parent) = span.parent {
            first_effects[parent - 1].get_or_insert(span);
        }
    }
    let mut lines: Vec<Line<'_>> = Vec::new();
    // For each span: the line that represents it and, if it is omitted, when the wait began.
    let mut stands: Vec<(Option<usize>, Option<u64>)> = Vec::with_capacity(spans.len());
    for span in spans {
        let (parent, waits) = span.parent.map_or((None, None), |parent| stands[parent - 1]);
        let is_lost = first_effects[span.id - 1].is_none() && is_helper(&span.to);
        if !all && RELAY_MESSAGES.contains(&span.name.as_str()) && !is_lost {
            stands.push((parent, Some(waits.unwrap_or(span.sent_us))));
            continue;
        }
        let (from, to) = match all {
            true => (&span.from, &span.to),
            false => ends(spans, &first_effects, span),
        };
        let about = match first_effects[span.id - 1] {
            Some(effect) if span.kind == SpanKind::Network => about(effect),
            Some(_) | None => span.about.clone(),
        };
        let since_us = waits.unwrap_or(span.sent_us).min(span.sent_us);
        stands.push((Some(lines.len()), None));
        lines.push(Line { span, parent, from, to, about, since_us });
    }
    lines
}

/// Describes a message that arrived over the network.
fn about(message: &TraceSpan) -> String {
    match (message.name.as_str(), message.about.as_str()) {
        ("RaftReceived", about) => about.to_owned(),
        ("Answer", _) => String::new(),
        (name, "") => name.to_owned(),
        (name, about) => format!("{name} {about}"),
    }
}

fn is_helper(party: &Party) -> bool {
    HELPERS.contains(&&*party.place.kind)
}

type Effects<'a> = [Option<&'a TraceSpan>];

/// Returns a span's original sender and final receiver, skipping any helpers in between.
fn ends<'a>(
    spans: &'a [TraceSpan],
    effects: &Effects<'a>,
    span: &'a TraceSpan,
) -> (&'a Party, &'a Party) {
    let parent = span.parent.map(|parent| &spans[parent - 1]);
    match parent {
        // A reply travels in the opposite direction.
        Some(parent) if span.name == "Answer" && parent.kind == SpanKind::Network => {
            let (from, to) = ends(spans, effects, parent);
            (to, from)
        }
        _ => (sender(spans, span), receiver(effects, span)),
    }
}

fn sender<'a>(spans: &'a [TraceSpan], span: &'a TraceSpan) -> &'a Party {
    match span.parent.map(|parent| &spans[parent - 1]) {
        Some(parent) if is_helper(&span.from) && is_helper(&parent.to) => sender(spans, parent),
        Some(parent) if is_helper(&span.from) => &parent.to,
        Some(_) | None => &span.from,
    }
}

fn receiver<'a>(effects: &Effects<'a>, span: &'a TraceSpan) -> &'a Party {
    match effects[span.id - 1] {
        Some(effect) if is_helper(&span.to) && effect.name != "Answer" => receiver(effects, effect),
        Some(_) | None => &span.to,
    }
}
