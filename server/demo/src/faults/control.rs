//! Serves the nodes' requests in the demo's process, and keeps every node and link in the state that the
//! active faults add up to.
use super::api::TimelineLane::{self, Supervisor};
use super::api::{
    Conditions, DemoNodeOut, FaultOut, FaultsOut, Order, Refusal, Request, TimelineOut,
};
use super::channel::{Channel, to_value};
use super::core::{Effect, Fault, Faults, Power};
use super::timeline::{STEP_MS, Timeline, event};
use crate::demo::links::Links;
use crate::demo::member::{Member, write_control_file};
use crate::demo::slow_traces::SlowTraces;
use futures::future::join_all;
use serde_json::Value;
use std::cell::{Cell, RefCell};
use std::io;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use troupe_actors::runtime::env::Clock;
use troupe_actors::runtime::real_env::SystemClock;

/// The time that a node gets to send the response to a fault that brings it down.
const LAST_WORDS: Duration = Duration::from_millis(200);
/// A node may have been paused by hand.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before an actor is crashed again, and before a node that it has taken down starts again.
const RESPITE: Duration = Duration::from_secs(1);

/// What the control knows of a node's latest process.
#[derive(Default)]
struct Process {
    /// Held while the process is being changed.
    turn: Mutex<()>,
    channel: RefCell<Option<Channel>>,
    conditions: Cell<Conditions>,
    is_paused: Cell<bool>,
    /// A fault has crashed one of its actors, which may make it abort.
    may_abort: Cell<bool>,
    /// A fault has ended it. One that has exited by itself stays down until a fault restarts it.
    is_held_down: Cell<bool>,
    /// Actors that an ended fault may have left in quarantine, which outlasts the process.
    to_release: RefCell<Vec<String>>,
}

pub(crate) struct Control {
    members: Rc<[Member]>,
    processes: Vec<Process>,
    links: Links,
    certs: Option<PathBuf>,
    control_file: Option<PathBuf>,
    /// In a test, a node's slow traces are saved before it loses them.
    traces: Option<Rc<SlowTraces>>,
    faults: RefCell<Faults>,
    timeline: RefCell<Timeline>,
    is_closed: Cell<bool>,
}

impl Control {
    pub(crate) fn new(
        members: Rc<[Member]>,
        links: Links,
        (certs, control_file): (Option<PathBuf>, Option<PathBuf>),
        traces: Option<Rc<SlowTraces>>,
    ) -> Rc<Self> {
        let processes = members.iter().map(|_| Process::default()).collect();
        let (faults, timeline, is_closed) = Default::default();
        Rc::new(Self {
            members,
            processes,
            links,
            certs,
            control_file,
            traces,
            faults,
            timeline,
            is_closed,
        })
    }

    /// Call before stopping the nodes, so that none is started again.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        self.links.set(|_, _| Default::default());
    }

    pub(crate) fn timeline_as_text(&self) -> String {
        self.timeline.borrow().as_text()
    }

    fn node(&self, number: u32) -> (&Member, &Process) {
        (&self.members[number as usize - 1], &self.processes[number as usize - 1])
    }

    fn note(&self, lane: TimelineLane, trouble: bool, text: String) {
        self.timeline.borrow_mut().add(event(lane, trouble, text), SystemClock.unix());
    }

    /// Starts a process for `member`, and serves it until it ends.
    pub(crate) fn launch(self: &Rc<Self>, member: &Member) -> io::Result<()> {
        let ((ours, theirs), (channel, outbox)) = (UnixStream::pair()?, Channel::new());
        member.start(Some(theirs))?;
        let (number, (_, process)) = (member.number, self.node(member.number));
        let (_, conditions) = self.faults.borrow().of_node(number);
        drop(channel.call::<_, bool>(Order::Suffer(conditions)));
        process.channel.replace(Some(channel));
        process.conditions.set(conditions);
        for flag in [&process.is_paused, &process.may_abort, &process.is_held_down] {
            flag.set(false);
        }
        let (this, pid) = (self.clone(), member.pid());
        actix_rt::spawn(async move {
            // A task of its own, because a request may outlive the node that has sent it.
            let serve = |request| {
                let answer = actix_rt::spawn(this.clone().answer(number, request));
                async { answer.await.unwrap_or_default() }
            };
            let _ = outbox.run(ours, serve).await;
            this.on_exit(number, pid).await;
        });
        Ok(())
    }

    async fn on_exit(self: &Rc<Self>, number: u32, pid: Option<u32>) {
        let (member, process) = self.node(number);
        let turn = process.turn.lock().await;
        if member.pid() != pid || process.is_held_down.get() || self.is_closed.get() {
            return;
        }
        member.until_exit().await;
        let Some(status) = member.exit() else { return };
        if !(process.may_abort.get() && status.signal() == Some(libc::SIGABRT)) {
            eprintln!("node {number} exited: {status}; the fault `restart` starts it again");
            return self.note(Supervisor, true, format!("Node {number} has exited: {status}"));
        }
        self.note(Supervisor, true, format!("Node {number} has aborted after an actor's crash"));
        // After three such ends, the node would refuse to start.
        let _ = troupe_storage::failure::clear_marks(&member.data);
        process.is_held_down.set(true);
        sleep(RESPITE).await;
        drop(turn);
        self.converge(number).await;
    }

    async fn answer(self: Rc<Self>, from: u32, request: Request) -> Value {
        let list = |items| Ok(to_value(FaultsOut { items }));
        let result = match request {
            Request::Add(body) => match Fault::new(*body, self.members.len() as u32) {
                Ok(fault) => self.add(from, fault).await.map(to_value),
                Err(refusal) => Err(refusal),
            },
            Request::List => list(self.list()),
            Request::End(id) => {
                let missing = || Refusal::NotFound(format!("there is no active fault {id}"));
                self.end(&[id]).await.pop().map(to_value).ok_or_else(missing)
            }
            Request::EndAll => list(self.end_all().await),
            Request::Timeline => Ok(to_value(self.view())),
            Request::Committed => Ok(self.loses_reply(from).into()),
            Request::Report(events, point) => {
                let (mut timeline, now) = (self.timeline.borrow_mut(), SystemClock.unix());
                events.into_iter().for_each(|event| timeline.add(event, now));
                timeline.count(point, now);
                Ok(Value::Null)
            }
        };
        to_value(result)
    }

    fn list(&self) -> Vec<FaultOut> {
        self.faults.borrow().list(SystemClock.now())
    }

    fn view(&self) -> TimelineOut {
        let node = |(member, process): (&Member, &Process)| {
            let alive = if process.is_paused.get() { "paused" } else { "running" };
            let state = if member.is_running() { alive } else { "down" }.to_owned();
            DemoNodeOut { id: member.number, http: member.url.clone(), state }
        };
        let (now, nodes) = (SystemClock.unix(), self.members.iter().zip(&self.processes));
        let (events, points) = self.timeline.borrow().recent(now);
        let (nodes, faults) = (nodes.map(node).collect(), self.list());
        TimelineOut { now_ms: now.get(), step_ms: STEP_MS, nodes, faults, events, points }
    }

    /// Returns whether the node's process is the demo's own, or will be once its faults end.
    fn owns(&self, number: u32) -> bool {
        let (member, process) = self.node(number);
        member.is_running() || process.is_held_down.get()
    }

    /// Refuses a fault that would have no effect.
    async fn check_target(&self, fault: &Fault) -> Result<(), Refusal> {
        let Some(node) = fault.body.node else { return Ok(()) };
        let refuse = |why| Err(Refusal::Invalid("node".to_owned(), format!("node {node} {why}")));
        match &fault.effect {
            Effect::Link(_) | Effect::Power(Power::Stopped) => Ok(()),
            _ if !self.owns(node) => refuse("has exited; the fault `restart` starts it again"),
            Effect::Crash(_) if self.faults.borrow().of_node(node).0 != Power::Running => {
                refuse("is paused or down, so none of its actors can crash")
            }
            Effect::Crash(actor) if !self.order(node, Order::Find(actor.clone())).await => {
                let why = format!("no such actor is running on node {node}; see its /v1/actors");
                Err(Refusal::NotFound(why))
            }
            _ => Ok(()),
        }
    }

    async fn add(self: &Rc<Self>, from: u32, fault: Fault) -> Result<FaultOut, Refusal> {
        self.check_target(&fault).await?;
        let alive = Vec::from_iter((1..=self.members.len() as u32).filter(|it| self.owns(*it)));
        let id = self.faults.borrow_mut().add(fault.clone(), &alive)?;
        self.note(TimelineLane::Fault, true, fault.about.clone());
        let (this, begun) = (self.clone(), fault.clone());
        let may_silence = matches!(fault.effect, Effect::Crash(_) | Effect::Power(_));
        if may_silence && fault.body.node == Some(from) {
            actix_rt::spawn(async move {
                sleep(LAST_WORDS).await;
                this.begin(id, begun).await;
            });
        } else {
            this.begin(id, begun).await;
        }
        let active = self.faults.borrow().get(id).map(|it| it.shown(id, Some(SystemClock.now())));
        Ok(active.unwrap_or_else(|| fault.shown(id, None)))
    }

    /// Puts a fault into effect, and sees to its end.
    async fn begin(self: Rc<Self>, id: u64, fault: Fault) {
        self.converge_all(std::slice::from_ref(&fault)).await;
        self.crash(id).await;
        if fault.is_momentary() {
            self.faults.borrow_mut().remove(id);
            return self.converge_all(&[fault]).await;
        }
        let Some(duration) = fault.duration else { return };
        self.faults.borrow_mut().start_timer(id, SystemClock.now());
        actix_rt::spawn(async move {
            let while_active = async {
                while self.faults.borrow().get(id).is_some() {
                    sleep(RESPITE).await;
                    self.crash(id).await;
                }
            };
            let _ = timeout(duration, while_active).await;
            self.end(&[id]).await;
        });
    }

    /// Crashes the actor of fault `id`, if it is active and has one.
    async fn crash(&self, id: u64) {
        let fault = self.faults.borrow().get(id).map(|it| (it.effect.clone(), it.body.node));
        if let Some((Effect::Crash(actor), Some(node))) = fault {
            self.node(node).1.may_abort.set(true);
            self.order(node, Order::Crash(actor)).await;
        }
    }

    fn loses_reply(self: &Rc<Self>, node: u32) -> bool {
        let Some((id, is_used_up)) = self.faults.borrow_mut().lose_reply(node) else {
            return false;
        };
        self.note(TimelineLane::Fault, true, format!("Node {node} loses the reply to a commit"));
        if is_used_up {
            let (this, ended) = (self.clone(), Vec::from_iter(self.faults.borrow_mut().remove(id)));
            actix_rt::spawn(async move { this.converge_all(&ended).await });
        }
        true
    }

    pub(crate) async fn end_all(self: &Rc<Self>) -> Vec<FaultOut> {
        self.end(&Vec::from_iter(self.list().iter().map(|it| it.id))).await
    }

    /// Ends the faults that would leave a quarantine in the nodes' data.
    pub(crate) async fn end_crashes(self: &Rc<Self>) {
        let is_crash = |id: &u64| {
            self.faults.borrow().get(*id).is_some_and(|it| matches!(it.effect, Effect::Crash(_)))
        };
        self.end(&Vec::from_iter(self.list().iter().map(|it| it.id).filter(is_crash))).await;
    }

    /// Ends those of `ids` that are active, and returns them.
    async fn end(self: &Rc<Self>, ids: &[u64]) -> Vec<FaultOut> {
        let (mut ended, mut shown) = (Vec::new(), Vec::new());
        for &id in ids {
            let Some(fault) = self.faults.borrow_mut().remove(id) else { continue };
            self.note(TimelineLane::Fault, false, format!("Ended: {}", fault.about));
            if let (Effect::Crash(actor), Some(node)) = (&fault.effect, fault.body.node) {
                self.node(node).1.to_release.borrow_mut().push(actor.clone());
            }
            shown.push(fault.shown(id, None));
            ended.push(fault);
        }
        self.converge_all(&ended).await;
        shown
    }

    /// Updates the links, and the nodes that the `changed` faults concern.
    async fn converge_all(self: &Rc<Self>, changed: &[Fault]) {
        if !self.is_closed.get() {
            self.links.set(|a, b| self.faults.borrow().of_link(a, b));
        }
        let is_concerned = |node: &u32| {
            changed.iter().any(|it| it.concerns(*node) && !matches!(it.effect, Effect::Link(_)))
        };
        let nodes = self.members.iter().map(|it| it.number).filter(is_concerned);
        join_all(nodes.map(|node| self.converge(node))).await;
    }

    async fn converge(self: &Rc<Self>, number: u32) {
        let (member, process) = self.node(number);
        let _turn = process.turn.lock().await;
        let (power, conditions) = self.faults.borrow().of_node(number);
        if self.is_closed.get() {
            return;
        }
        if power >= Power::Stopped {
            process.is_held_down.set(true);
            if let Some(traces) = self.traces.as_ref().filter(|_| !process.is_paused.get()) {
                traces.gather_from(member).await;
            }
            return if power == Power::Killed { member.kill().await } else { member.stop().await };
        }
        if process.is_held_down.get() {
            self.relaunch(member).await;
        }
        let is_paused = power == Power::Paused;
        if process.is_paused.replace(is_paused) != is_paused {
            member.signal(if is_paused { libc::SIGSTOP } else { libc::SIGCONT });
        }
        if !is_paused && process.conditions.replace(conditions) != conditions {
            self.order(number, Order::Suffer(conditions)).await;
        }
        for actor in process.to_release.take() {
            if !self.order(number, Order::Release(actor.clone())).await {
                process.to_release.borrow_mut().push(actor);
            }
        }
    }

    async fn relaunch(self: &Rc<Self>, member: &Member) {
        let number = member.number;
        if let Err(error) = self.launch(member) {
            return self.note(Supervisor, true, format!("Node {number} cannot start: {error}"));
        }
        self.note(Supervisor, false, format!("Node {number} starts again"));
        if let Some(Err(error)) =
            self.control_file.as_ref().map(|path| write_control_file(path, &self.members))
        {
            eprintln!("troupe: {error}");
        }
        // If it exits instead, `on_exit` reports that.
        let _ = member.until_listening(self.certs.as_deref()).await;
    }

    /// Returns whether the node has carried out `order`.
    async fn order(&self, number: u32, order: Order) -> bool {
        let (_, process) = self.node(number);
        let channel = process.channel.borrow().clone().filter(|_| !process.is_paused.get());
        let Some(channel) = channel else { return false };
        timeout(ANSWER_TIMEOUT, channel.call(order)).await == Ok(Some(true))
    }
}
