//! Checks a fault, and adds up the active ones into the state of each node and link. Pure.
use super::api::{Conditions, FaultBody, FaultKind, FaultOut, Refusal};
use crate::demo::links::Quality;
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_config::ByteSize;
use troupe_config::units::duration;
use troupe_types::{Moment, to_millis};

const MAX_ACTIVE: usize = 1000;
const MAX_DURATION: Duration = Duration::from_secs(30 * 86_400);
/// Keeps a clock that is set back after 1970.
const MAX_SHIFT: Duration = Duration::from_secs(3650 * 86_400);
const MIN_RATE: u64 = 1024;
const MAX_LOSS_PERCENT: u64 = 90;

/// The state of a node's process. Of several, the last counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Power {
    Running,
    Paused,
    Stopped,
    Killed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Crash(String),
    Power(Power),
    Link(Quality),
    SlowDisk(Duration),
    FullDisk,
    Clock(i64),
    /// How many are left, if that is limited.
    LostReplies(Option<u32>),
}

/// A fault that has been checked.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub body: FaultBody,
    pub effect: Effect,
    pub duration: Option<Duration>,
    pub about: String,
    ends: Option<Moment>,
}

fn invalid(field: &str, problem: impl Into<String>) -> Refusal {
    Refusal::Invalid(field.to_owned(), problem.into())
}

fn need<T>(field: &str, value: Option<T>) -> Result<T, Refusal> {
    value.ok_or_else(|| invalid(field, format!("this kind of fault needs `{field}`")))
}

fn length(field: &str, text: &str, max: Duration) -> Result<Duration, Refusal> {
    let length = duration::from_text(text).map_err(|why| invalid(field, why))?;
    let problem = format!("`{field}` must be from 1ms to {}", duration::to_text(max));
    (!length.is_zero() && length <= max).then_some(length).ok_or_else(|| invalid(field, problem))
}

fn thin(rate: Option<String>, loss: Option<u64>) -> Result<(Quality, String), Refusal> {
    let parse =
        |text: String| text.parse::<ByteSize>().map_err(|it| invalid("rate", it.to_string()));
    let rate = rate.map(parse).transpose()?;
    if rate.is_some_and(|it| it.bytes() < MIN_RATE) {
        return Err(invalid("rate", "`rate` must be at least 1KiB; use cut_link for less"));
    }
    if loss.is_some_and(|it| !(1..=MAX_LOSS_PERCENT).contains(&it)) {
        return Err(invalid("loss_percent", "`loss_percent` must be from 1 to 90"));
    }
    let words = match (rate, loss) {
        (None, None) => return Err(invalid("rate", "thin_link needs `rate` or `loss_percent`")),
        (Some(rate), None) => format!("to {rate} a second"),
        (None, Some(loss)) => format!("by {loss}% of the packets"),
        (Some(rate), Some(loss)) => format!("to {rate} a second, and by {loss}% of the packets"),
    };
    let (bytes_per_second, loss_percent) = (rate.map(ByteSize::bytes), loss.unwrap_or(0));
    Ok((Quality { bytes_per_second, loss_percent, ..Quality::default() }, words))
}

/// Returns the effect and a sentence about it. Takes the fields that it uses out of `body`.
fn interpret(body: &mut FaultBody) -> Result<(Effect, String), Refusal> {
    let node = need("node", body.node).map(|node| format!("node {node}"));
    let somewhere = node.as_deref().unwrap_or("every node").to_owned();
    let mut link = || match body.peer.take() {
        Some(peer) => format!("the link between {somewhere} and node {peer}"),
        None => format!("the links of {somewhere}"),
    };
    let mut delay = || {
        let text = need("delay", body.delay.take())?;
        Ok::<_, Refusal>((length("delay", &text, MAX_DURATION)?, text))
    };
    Ok(match body.kind {
        FaultKind::CrashActor => {
            let actor = need("actor", body.actor.take())?;
            (Effect::Crash(actor.clone()), format!("Crash {actor} on {}", node?))
        }
        FaultKind::Kill => (Effect::Power(Power::Killed), format!("Kill {}", node?)),
        FaultKind::Pause => (Effect::Power(Power::Paused), format!("Pause {}", node?)),
        FaultKind::Restart => (Effect::Power(Power::Stopped), format!("Restart {}", node?)),
        FaultKind::CutLink => {
            let quality = node.map(|_| Quality { is_cut: true, ..Quality::default() })?;
            (Effect::Link(quality), format!("Cut {}", link()))
        }
        FaultKind::DelayLink => {
            let (delay, text) = node.and_then(|_| delay())?;
            let quality = Quality { delay, ..Quality::default() };
            (Effect::Link(quality), format!("Delay {} by {text}", link()))
        }
        FaultKind::ThinLink => {
            let (quality, how) = node.and(thin(body.rate.take(), body.loss_percent.take()))?;
            (Effect::Link(quality), format!("Thin {} {how}", link()))
        }
        FaultKind::SlowDisk => {
            let (delay, text) = delay()?;
            (Effect::SlowDisk(delay), format!("Slow the disk of {somewhere} by {text} a sync"))
        }
        FaultKind::FillDisk => (Effect::FullDisk, format!("Fill the disk of {somewhere}")),
        FaultKind::ShiftClock => {
            let text = need("shift", body.shift.take())?;
            let by = length("shift", text.strip_prefix(['-', '+']).unwrap_or(&text), MAX_SHIFT)?;
            let ms = to_millis(by).cast_signed() * if text.starts_with('-') { -1 } else { 1 };
            (Effect::Clock(ms), format!("Shift the clock of {} by {text}", node?))
        }
        FaultKind::LoseReply => {
            let count = body.count.take().or(body.duration.is_none().then_some(1));
            let which = match count {
                Some(0) => return Err(invalid("count", "`count` must be at least 1")),
                Some(1) => "reply to the next commit".to_owned(),
                Some(count) => format!("replies to the next {count} commits"),
                None => "replies to all commits".to_owned(),
            };
            let place = node.map(|node| format!(" on {node}")).unwrap_or_default();
            (Effect::LostReplies(count), format!("Lose the {which}{place}"))
        }
    })
}

impl Fault {
    /// Checks `body` for a demo of this many `nodes`.
    pub(super) fn new(body: FaultBody, nodes: u32) -> Result<Self, Refusal> {
        for (field, node) in [("node", body.node), ("peer", body.peer)] {
            if let Some(node) = node.filter(|it| !(1..=nodes).contains(it)) {
                return Err(invalid(field, format!("the demo has nodes 1 to {nodes}, not {node}")));
            }
        }
        let mut rest = body.clone();
        let (effect, mut about) = interpret(&mut rest)?;
        let unused = [
            ("peer", rest.peer.is_some()),
            ("actor", rest.actor.is_some()),
            ("delay", rest.delay.is_some()),
            ("rate", rest.rate.is_some()),
            ("loss_percent", rest.loss_percent.is_some()),
            ("shift", rest.shift.is_some()),
            ("count", rest.count.is_some()),
        ];
        if let Some((field, _)) = unused.into_iter().find(|(_, is_set)| *is_set) {
            return Err(invalid(field, format!("this kind of fault takes no `{field}`")));
        }
        if matches!(effect, Effect::Link(_)) && (nodes == 1 || body.peer == body.node) {
            return Err(invalid("peer", "a link needs two different nodes"));
        }
        let duration = body.duration.as_ref().map(|it| length("duration", it, MAX_DURATION));
        about.extend(body.duration.as_ref().map(|text| format!(" for {text}")));
        Ok(Self { duration: duration.transpose()?, body, effect, about, ends: None })
    }

    /// Returns whether the fault ends as soon as it has happened.
    pub(super) fn is_momentary(&self) -> bool {
        self.duration.is_none()
            && matches!(self.effect, Effect::Crash(_) | Effect::Power(Power::Stopped))
    }

    pub(super) fn concerns(&self, node: u32) -> bool {
        self.body.node.is_none_or(|it| it == node)
    }

    /// Returns whether the fault keeps `node` from responding until somebody undoes it.
    fn holds_down(&self, node: u32) -> bool {
        let is_lasting = self.duration.is_none() && !self.is_momentary();
        is_lasting && self.concerns(node) && matches!(self.effect, Effect::Power(_))
    }

    /// Describes the fault, which has ended unless it is given the time.
    pub(super) fn shown(&self, id: u64, now: Option<Moment>) -> FaultOut {
        let remaining_ms = self.ends.zip(now).map(|(ends, now)| to_millis(ends.since(now)));
        let (about, fault) = (self.about.clone(), self.body.clone());
        FaultOut { id, about, active: now.is_some(), remaining_ms, fault }
    }
}

/// The faults that are in effect.
#[derive(Debug, Default)]
pub(super) struct Faults {
    active: BTreeMap<u64, Fault>,
    last_id: u64,
}

impl Faults {
    /// Returns the new fault's id. `alive` are the nodes that have not exited by themselves.
    pub(super) fn add(&mut self, fault: Fault, alive: &[u32]) -> Result<u64, Refusal> {
        if self.active.len() >= MAX_ACTIVE {
            return Err(invalid("kind", format!("{MAX_ACTIVE} faults are active; undo some")));
        }
        let all = || self.active.values().chain([&fault]);
        if alive.iter().all(|node| all().any(|it| it.holds_down(*node))) {
            let problem = "no node would be left to undo this fault; give it a `duration`";
            return Err(invalid("duration", problem));
        }
        self.last_id += 1;
        self.active.insert(self.last_id, fault);
        Ok(self.last_id)
    }

    /// Starts counting the fault's duration.
    pub(super) fn start_timer(&mut self, id: u64, now: Moment) {
        if let Some(fault) = self.active.get_mut(&id) {
            fault.ends = fault.duration.map(|duration| now.after(duration));
        }
    }

    pub(super) fn get(&self, id: u64) -> Option<&Fault> {
        self.active.get(&id)
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<Fault> {
        self.active.remove(&id)
    }

    pub(super) fn list(&self, now: Moment) -> Vec<FaultOut> {
        self.active.iter().map(|(id, fault)| fault.shown(*id, Some(now))).collect()
    }

    /// Counts a lost reply on `node`, if a fault asks for one. Returns that fault, and whether it is used up.
    pub(super) fn lose_reply(&mut self, node: u32) -> Option<(u64, bool)> {
        let mut faults = self.active.iter_mut().filter(|(_, it)| it.concerns(node));
        faults.find_map(|(id, fault)| {
            let Effect::LostReplies(left) = &mut fault.effect else { return None };
            if let Some(left) = left {
                *left = left.checked_sub(1)?;
            }
            Some((*id, *left == Some(0)))
        })
    }

    pub(super) fn of_node(&self, node: u32) -> (Power, Conditions) {
        let (mut power, mut all) = (Power::Running, Conditions::default());
        for fault in self.active.values().filter(|it| it.concerns(node)) {
            match fault.effect {
                Effect::Power(other) => power = power.max(other),
                Effect::SlowDisk(delay) => all.sync_delay += delay,
                Effect::FullDisk => all.is_disk_full = true,
                Effect::Clock(shift) => all.clock_shift_ms += shift,
                Effect::LostReplies(_) => all.may_lose_replies = true,
                Effect::Crash(_) | Effect::Link(_) => {}
            }
        }
        (power, all)
    }

    pub(super) fn of_link(&self, a: u32, b: u32) -> Quality {
        let mut all = Quality::default();
        for fault in self.active.values() {
            let joins = |a, b| fault.concerns(a) && fault.body.peer.is_none_or(|it| it == b);
            if let Effect::Link(one) = fault.effect
                && (joins(a, b) || joins(b, a))
            {
                all.is_cut |= one.is_cut;
                all.delay += one.delay;
                all.bytes_per_second =
                    all.bytes_per_second.into_iter().chain(one.bytes_per_second).min();
                all.loss_percent = all.loss_percent.max(one.loss_percent);
            }
        }
        all
    }
}

#[cfg(test)]
mod tests;
