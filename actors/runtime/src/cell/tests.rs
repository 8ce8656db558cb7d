//! Tests of the cell, on a single thread with a paused clock.
use self::ProbeMessage::{Poke, Question, Say};
use super::{ActorBehavior, Cx, Delivery, Mailbox, Message, Port, Refused, ReplyTo};
use crate::env::{CellOptions, Env};
use crate::registry::{ActorId, ActorState};
use crate::supervision::start_essential;
use crate::testing::{run, run_with, until};
use crate::trace;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use troupe_types::TraceTags;
use troupe_types::trace::TRACE_HOPS;

mod tray;

/// An ordered log of events.
#[derive(Clone, Default)]
pub(crate) struct Seen(Arc<Mutex<Vec<String>>>);

impl Seen {
    pub(crate) fn note(&self, what: impl Into<String>) {
        self.0.lock().unwrap().push(what.into());
    }

    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock().unwrap())
    }

    pub(crate) fn has(&self, what: &str) -> bool {
        self.0.lock().unwrap().iter().any(|one| one == what)
    }
}

/// An actor that follows [`Say`] commands and logs every event.
pub(crate) struct Probe {
    pub(crate) seen: Seen,
    pub(crate) relay: Option<Port<ProbeMessage>>,
    pub(crate) breaks_at_start: bool,
    breaks_flush: bool,
}

impl Probe {
    pub(crate) fn new(seen: &Seen) -> Self {
        Self { seen: seen.clone(), relay: None, breaks_at_start: false, breaks_flush: false }
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.seen.note("drop");
    }
}

pub(crate) enum ProbeMessage {
    Say(&'static str),
    Poke,
    /// A droppable message of this size.
    Bulk(usize),
    Question {
        reply: ReplyTo<&'static str>,
    },
}

impl Message for ProbeMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match self {
            Say(_) => ("Say", Delivery::Must),
            Poke | Self::Bulk(_) => ("Poke", Delivery::Droppable),
            Question { .. } => ("Question", Delivery::Ask),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Say(word) => word.len(),
            Self::Bulk(bytes) => *bytes,
            Poke | Question { .. } => 0,
        }
    }

    fn wakes(&self) -> bool {
        !matches!(self, Poke)
    }

    fn expire(self) {
        if let Question { reply } = self {
            reply.send("expired");
        }
    }

    fn discard(self) {
        if let Question { reply } = self {
            reply.send("discarded");
        }
    }
}

impl ActorBehavior for Probe {
    const KIND: &'static str = "probe";
    type Message = ProbeMessage;

    fn on(&mut self, message: ProbeMessage, cx: &mut Cx<'_, Self>) {
        match message {
            Say(word) => self.obey(word, cx),
            Poke | ProbeMessage::Bulk(_) => self.seen.note("poke"),
            Question { reply } => {
                self.seen.note("question");
                reply.send("answer");
            }
        }
    }

    fn started(&mut self, _cx: &mut Cx<'_, Self>) {
        self.seen.note("started");
        assert!(!self.breaks_at_start, "planted in started");
    }

    fn flush(&mut self, _cx: &mut Cx<'_, Self>) {
        self.seen.note("flush");
        assert!(!self.breaks_flush, "planted in flush");
    }

    fn wake(&mut self, token: u64, _cx: &mut Cx<'_, Self>) {
        self.seen.note(format!("wake {token}"));
        assert!(token != 13, "planted in wake");
    }
}

impl Probe {
    fn obey(&mut self, word: &'static str, cx: &mut Cx<'_, Self>) {
        self.seen.note(word);
        for tag in trace::current().tags.tags() {
            self.seen.note(format!("trace {} with {} hops left", tag.id, tag.hops_left));
        }
        match word {
            "break in handler" => panic!("planted in a handler"),
            "break in flush" => self.breaks_flush = true,
            "break in wake" => cx.wake_after(Duration::from_millis(1), 13),
            "break in future" => {
                cx.spawn(async { panic!("planted in a future") }, |_, (), _| {});
            }
            "sleep" => self.seen.note(if cx.try_sleep() { "asleep" } else { "kept awake" }),
            "wake" => cx.wake_after(Duration::from_millis(10), 7),
            "one token" => {
                [30, 10, 20].into_iter().for_each(|ms| cx.wake_after(Duration::from_millis(ms), 7));
            }
            "five timers" => (1..=5).for_each(|token| cx.wake_after(Duration::ZERO, token)),
            "many futures" => (0..100).for_each(|_| {
                let seen = self.seen.clone();
                let stuck = std::future::poll_fn(move |_| {
                    seen.note("polled");
                    std::task::Poll::<()>::Pending
                });
                cx.spawn(stuck, |_, (), _| {});
            }),
            "relay" => {
                let told = self.relay.as_ref().map(|port| port.tell(Say("relayed")).is_ok());
                assert_eq!(told, Some(true));
            }
            _ => {}
        }
    }
}

/// Starts a probe and waits until it is idle.
async fn idle(env: &Env, name: &str, seen: &Seen) -> Mailbox<Probe> {
    let probe = Probe::new(seen);
    let mailbox = start_essential(env, ActorId(0), name.to_owned(), |_| probe);
    until("its first flush", || seen.has("flush")).await;
    seen.take();
    mailbox
}

fn question() -> (ProbeMessage, tokio::sync::oneshot::Receiver<&'static str>) {
    let (reply, answer) = ReplyTo::channel();
    (Question { reply }, answer)
}

#[test]
fn flush_runs_once_after_a_burst() {
    run(|env| async move {
        let seen = Seen::default();
        let probe = idle(&env, "probe", &seen).await;
        for word in ["a", "b", "c"] {
            assert!(probe.tell(Say(word)).is_ok());
        }
        until("a flush", || seen.has("flush")).await;
        assert!(probe.tell(Say("d")).is_ok());
        until("the next message", || seen.has("d")).await;
        tokio::time::sleep(Duration::from_millis(5)).await;
        assert_eq!(seen.take(), ["a", "b", "c", "flush", "d", "flush"]);
    });
}

#[test]
fn a_full_mailbox_accepts_only_must_messages() {
    let cells = CellOptions { mailbox_messages: 3, ..CellOptions::default() };
    run_with(cells, |env| async move {
        let seen = Seen::default();
        let probe = idle(&env, "probe", &seen).await;
        let full = Refused::Full { kind: "probe", depth: 3 };
        for word in ["a", "b", "c"] {
            assert!(probe.tell(Say(word)).is_ok());
        }
        assert_eq!(probe.tell(Poke).map_err(|(refused, _)| refused), Err(full));
        assert_eq!(probe.tell(question().0).map_err(|(refused, _)| refused), Err(full));
        assert!(probe.tell(Say("d")).is_ok());
        let entry = probe.entry();
        let count =
            |of: &std::sync::atomic::AtomicU64| of.load(std::sync::atomic::Ordering::SeqCst);
        assert_eq!((count(&entry.dropped), count(&entry.refused)), (1, 1));
        assert_eq!(entry.depth.load(std::sync::atomic::Ordering::SeqCst), 4);
        until("the last message", || seen.has("d")).await;
        assert_eq!(entry.depth.load(std::sync::atomic::Ordering::SeqCst), 0);
        assert_eq!(entry.bytes.load(std::sync::atomic::Ordering::SeqCst), 0);
        assert!(probe.tell(Poke).is_ok(), "the mailbox has drained");
        until("the poke", || seen.has("poke")).await;
    });
}

#[test]
fn a_mailbox_enforces_its_byte_limit() {
    let cells = CellOptions { mailbox_bytes: 10, ..CellOptions::default() };
    run_with(cells, |env| async move {
        let seen = Seen::default();
        let probe = idle(&env, "probe", &seen).await;
        assert!(probe.tell(Say("0123456789")).is_ok());
        assert!(probe.tell(Poke).is_ok(), "a poke has zero size");
        assert!(probe.tell(Say("0123456789")).is_ok(), "a Must message is always queued");
        assert!(probe.tell(Poke).is_err());
    });
}

/// Regression: an entry that was larger than a follower's mailbox stopped its Region for good.
#[test]
fn an_empty_mailbox_accepts_a_message_of_any_size() {
    let cells = CellOptions { mailbox_bytes: 10, ..CellOptions::default() };
    run_with(cells, |env| async move {
        let probe = idle(&env, "probe", &Seen::default()).await;
        assert!(probe.tell(ProbeMessage::Bulk(11)).is_ok());
        assert!(probe.tell(ProbeMessage::Bulk(1)).is_err());
    });
}

#[test]
fn a_request_whose_deadline_passed_in_the_mailbox_is_not_handled() {
    run(|env| async move {
        let seen = Seen::default();
        let probe = idle(&env, "probe", &seen).await;
        let (late, late_answer) = question();
        let (early, early_answer) = question();
        let now = env.now();
        assert!(probe.tell_by(late, now).is_ok());
        assert!(probe.tell_by(early, now.after(Duration::from_millis(1))).is_ok());
        assert_eq!(late_answer.await, Ok("expired"));
        assert_eq!(early_answer.await, Ok("answer"));
        assert_eq!(seen.take().iter().filter(|what| *what == "question").count(), 1);
    });
}

#[test]
fn traces_propagate_with_one_hop_fewer_and_record_spans() {
    run(|env| async move {
        let (seen_a, seen_b) = (Seen::default(), Seen::default());
        let b = idle(&env, "b", &seen_b).await;
        let mut probe = Probe::new(&seen_a);
        probe.relay = Some(b.port());
        let a = start_essential(&env, ActorId(0), "a".to_owned(), |_| probe);
        trace::with_tags(TraceTags::start(9), || assert!(a.tell(Say("relay")).is_ok()));
        until("the second message", || seen_b.has("relayed")).await;
        let hops = |left: u8| format!("trace 9 with {left} hops left");
        assert!(seen_a.has(&hops(TRACE_HOPS - 1)));
        assert!(seen_b.has(&hops(TRACE_HOPS - 2)));
        let spans = env.traces.trace(9);
        let from = |span: &trace::Span| span.from.clone().map(|from| from.name);
        let ends: Vec<_> = spans.iter().map(|span| (from(span), &*span.to.name)).collect();
        assert_eq!(ends, [(None, "a"), (Some("a".into()), "b")]);
        assert_eq!((&*spans[1].name, spans[1].bytes), ("Say", 7));
        assert_eq!(spans[0].causes.tags()[0].cause, 0);
        assert_eq!(spans[1].causes.tags()[0].cause, spans[0].id);
        // An untraced message records no span.
        assert!(b.tell(Say("plain")).is_ok());
        until("the plain message", || seen_b.has("plain")).await;
        assert_eq!(env.traces.all().len(), 2);
    });
}

#[test]
fn a_hot_actor_yields_to_others_on_its_arbiter() {
    let cells = CellOptions { yield_after_messages: 8, ..CellOptions::default() };
    run_with(cells, |env| async move {
        let (hot_seen, seen) = (Seen::default(), Seen::default());
        let hot = idle(&env, "hot", &hot_seen).await;
        let calm = idle(&env, "calm", &seen).await;
        for _ in 0..10_000 {
            assert!(hot.tell(Say("x")).is_ok());
        }
        assert!(calm.tell(Say("hello")).is_ok());
        while !seen.has("hello") {
            tokio::task::yield_now().await;
        }
        let done = hot_seen.take().len();
        assert!(done < 100, "{done} messages came first");
        until("the rest", || hot.entry().depth.load(std::sync::atomic::Ordering::SeqCst) == 0)
            .await;
    });
}

/// An actor that all others send to.
struct Shared(Seen);

impl ActorBehavior for Shared {
    const KIND: &'static str = "shared";
    const IS_SHARED: bool = true;
    type Message = ProbeMessage;

    fn on(&mut self, _message: ProbeMessage, _cx: &mut Cx<'_, Self>) {
        self.0.note("handled");
    }
}

/// Regression: with thousands of replicas awake, the log writer fell ever further behind.
#[test]
fn a_shared_actor_with_a_long_queue_gets_longer_turns() {
    let cells = CellOptions { yield_after_messages: 8, ..CellOptions::default() };
    run_with(cells, |env| async move {
        let seen = Seen::default();
        let shared = start_essential(&env, ActorId(0), "shared".into(), |_| Shared(seen.clone()));
        (0..10_000).for_each(|_| assert!(shared.tell(Say("x")).is_ok()));
        while !seen.has("handled") {
            tokio::task::yield_now().await;
        }
        let done = seen.take().len();
        assert!((1000..10_000).contains(&done), "{done} messages in the first turn");
    });
}

#[test]
fn a_timer_fires_on_time_with_its_token() {
    run(|env| async move {
        let seen = Seen::default();
        let probe = idle(&env, "probe", &seen).await;
        let asked = env.now();
        assert!(probe.tell(Say("wake")).is_ok());
        until("the wake", || seen.has("wake 7")).await;
        let waited = env.now().since(asked);
        assert!(waited >= Duration::from_millis(10) && waited <= Duration::from_millis(13));
        tokio::time::sleep(Duration::from_millis(2)).await;
        assert_eq!(seen.take(), ["wake", "flush", "wake 7", "flush"]);
    });
}

/// Regression: each short lock wait left the transaction scheduler with one more timer, for as long as
/// any key had a waiter.
#[test]
fn a_token_has_only_its_earliest_timer() {
    run(|env| async move {
        let seen = Seen::default();
        let probe = idle(&env, "probe", &seen).await;
        assert!(probe.tell(Say("one token")).is_ok());
        tokio::time::sleep(Duration::from_millis(15)).await;
        assert_eq!(seen.take(), ["one token", "flush", "wake 7", "flush"]);
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert!(!seen.has("wake 7"));
    });
}

/// Regression: most timers and futures ran only once the mailbox was empty.
#[test]
fn timers_fire_while_the_mailbox_is_never_empty() {
    run(|env| async move {
        let seen = Seen::default();
        let probe = idle(&env, "probe", &seen).await;
        for word in ["many futures", "five timers", "many futures"] {
            assert!(probe.tell(Say(word)).is_ok());
        }
        (0..10_000).for_each(|_| assert!(probe.tell(Say("x")).is_ok()));
        assert!(probe.tell(Say("last")).is_ok());
        while !seen.has("last") {
            tokio::task::yield_now().await;
        }
        let early = seen.take().into_iter().filter(|it| it != "polled").take(1000);
        assert_eq!(early.filter(|it| it.starts_with("wake")).count(), 5);
    });
}

/// Regression: an actor with a future for each neighbour polled all of them for each reply.
#[test]
fn futures_are_polled_only_when_they_are_woken() {
    run(|env| async move {
        let seen = Seen::default();
        let probe = idle(&env, "probe", &seen).await;
        for word in ["many futures", "a", "b"] {
            assert!(probe.tell(Say(word)).is_ok());
            until("the message", || seen.has(word)).await;
        }
        assert_eq!(seen.take().iter().filter(|it| *it == "polled").count(), 100);
    });
}

#[test]
fn an_actor_that_is_down_rejects_all_messages() {
    run(|env| async move {
        let seen = Seen::default();
        let probe = idle(&env, "probe", &seen).await;
        let down = Err(Refused::Down { kind: "probe" });
        for state in [ActorState::BackingOff, ActorState::Quarantined, ActorState::Stopped] {
            probe.entry().set_state(state);
            assert_eq!(probe.tell(Say("a")).map_err(|(refused, _)| refused), down);
        }
    });
}

#[test]
fn the_recorder_keeps_the_last_inputs() {
    let cells = CellOptions { recorder_inputs: 3, ..CellOptions::default() };
    run_with(cells, |env| async move {
        let seen = Seen::default();
        let probe = idle(&env, "probe", &seen).await;
        for word in ["a", "b"] {
            assert!(probe.tell(Say(word)).is_ok());
        }
        assert!(probe.tell(Poke).is_ok());
        until("the flush", || seen.has("flush")).await;
        let lines = probe.entry().recorder.lines();
        let kinds: Vec<_> = lines.iter().map(|line| line.contains("generation 1")).collect();
        assert_eq!(kinds, [true; 3], "{lines:?}");
        for (line, kind) in lines.iter().zip(["Say", "Poke", "flush"]) {
            assert!(line.contains(kind), "{lines:?}");
        }
    });
}
