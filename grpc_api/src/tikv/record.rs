//! Adds requests to the node's metrics, traces and lists of slow requests, as the JSON gateway does.
//!
//! A request that is fast, untraced and meets no other transaction only adds to counters. Any other
//! goes on to `Record::list`, which asks the node what the request has waited for.
use super::failure::Failure;
use super::{Access, METHODS, RegionCall};
use crate::call::{Call, Client};
use crate::proto::kvrpcpb::KeyError;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use troupe_actors::runtime::observe::calls::{LockMet, TxnCall};
use troupe_actors::runtime::observe::gather::Traced;
use troupe_actors::runtime::observe::methods::Outcome;
use troupe_actors::runtime::observe::requests::RequestRecord;
use troupe_actors::runtime::observe::waits::{LockWait, kept_key};
use troupe_actors::runtime::trace::path::{Activity, Delay, LOCKS};
use troupe_actors::runtime::trace::traceparent::TraceParent;
use troupe_actors::runtime::trace::{OpenSpan, SpanKind, micros};
use troupe_types::{Class, Key, KeyRange, Moment, Timestamp, TraceTags};

/// What a call is recorded as.
#[derive(Clone, Copy)]
pub(super) struct Subject {
    /// A position in [`METHODS`].
    pub(super) method: usize,
    pub(super) access: Access,
    /// 0 outside a transaction.
    pub(super) start_ts: Timestamp,
    /// How many requests share the call.
    pub(super) requests: u64,
}

impl Subject {
    /// Runs at compile time.
    pub(super) const fn of(name: &str, access: Access) -> Self {
        let mut method = 0;
        while !METHODS[method].eq_ignore_ascii_case(name) {
            method += 1;
        }
        Self { method, access, start_ts: Timestamp::ZERO, requests: 1 }
    }
}

/// How a call has ended.
struct Ending<'a> {
    outcome: Outcome,
    /// The lists show HTTP statuses.
    status: u16,
    error: Option<&'a KeyError>,
    region: u64,
    /// The keys of the Region, unless the call has not reached it.
    keys: Option<&'a KeyRange>,
}

impl Ending<'_> {
    /// Says how another transaction has stopped the call, if one has.
    fn obstacle(&self) -> Option<&'static str> {
        match self.error? {
            KeyError { locked: Some(_), .. } => Some("locked"),
            KeyError { conflict: Some(_), .. } => Some("write_conflict"),
            KeyError { deadlock: Some(_), .. } => Some("deadlock"),
            _ => None,
        }
    }
}

fn outcome_of(failure: &Failure) -> (Outcome, Option<&KeyError>) {
    match failure {
        Failure::Region(_) => (Outcome::RegionError, None),
        Failure::Key(error) => (Outcome::KeyError, Some(error)),
        Failure::Unknown(_) => (Outcome::Unknown, None),
    }
}

pub(super) struct Record {
    id: u64,
    subject: Subject,
    began: Moment,
    client: Rc<Client>,
    /// Boxed, because every request copies its record several times.
    trace: Option<Box<(TraceParent, OpenSpan)>>,
}

impl Record {
    pub(super) fn begin(call: &mut Call, subject: Subject) -> Self {
        let client = call.client.clone();
        let (shared, env) = (&client.shared, client.shared.env());
        let (id, began) = (shared.tikv.next_request_id.fetch_add(1, Relaxed), env.now());
        let sample = u64::from(shared.parts.config.actors.trace_sample);
        let is_sampled = || {
            sample > 0 && (id.is_multiple_of(sample) || env.observer.requests.wants_trace(began))
        };
        // A call's spans are numbered from its own, so calls that share a trace must lie far apart.
        let span = id.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let context =
            client.continue_trace(span).or_else(|| is_sampled().then(|| TraceParent::root(id)));
        let trace = context.and_then(|context| {
            let (causes, method) = (TraceTags::start(context.id()), METHODS[subject.method]);
            let mut open = OpenSpan::begin(env, &causes, SpanKind::Request, method, "grpc")?;
            (open.span.sent, open.span.began) = (began, began);
            if subject.start_ts != Timestamp::ZERO {
                open.span.about = format!("transaction {}", subject.start_ts.get()).into();
            }
            call.options.tags = open.tags();
            Some(Box::new((context, open)))
        });
        Self { id, subject, began, client, trace }
    }

    /// Counts a call that its method has not admitted.
    pub(super) fn refuse(&self) {
        self.client.shared.env().observer.methods.refused.fetch_add(1, Relaxed);
    }

    /// Returns whether the call's requests are sent again one by one, and counted then.
    fn is_repeated(&self, failure: &Failure) -> bool {
        self.subject.requests > 1 && failure.may_concern_one_key()
    }

    /// Ends a call that has not reached its Region. Mostly its client had an old route, which is no failure.
    pub(super) fn turn_away(self, region: u64, failure: &Failure) {
        if self.is_repeated(failure) {
            return;
        }
        let (outcome, error) = outcome_of(failure);
        let status = match failure {
            Failure::Region(_) => 307,
            Failure::Key(_) => 400,
            Failure::Unknown(_) => 504,
        };
        self.finish(&Ending { outcome, status, error, region, keys: None });
    }

    /// Ends a call whose method has failed with `class`, or has built a response that may hold an error.
    pub(super) fn end(
        self,
        call: &RegionCall,
        class: Option<Class>,
        result: Result<Option<&KeyError>, &Failure>,
    ) {
        let (outcome, error) = match result {
            Ok(None) => (Outcome::Ok, None),
            Ok(error) => (Outcome::KeyError, error),
            Err(failure) if self.is_repeated(failure) => return,
            Err(failure) => outcome_of(failure),
        };
        let status = match class {
            // The client asks the leader instead, as after an old route.
            _ if matches!(result, Err(Failure::Region(it)) if it.data_is_not_ready.is_some()) => {
                307
            }
            None if error.is_none() => 200,
            Some(Class::BadInput) => 400,
            None | Some(Class::Conflict) => 409,
            Some(Class::Fatal) => 500,
            Some(Class::Retry) => 503,
            Some(Class::Unknown) => 504,
        };
        let (region, keys) = (call.context.region_id, Some(&call.region));
        self.finish(&Ending { outcome, status, error, region, keys });
    }

    /// Ends a call that has answered `requests` gets of its own method, and `others` of another.
    pub(super) fn end_gets(mut self, call: &RegionCall, requests: u64, others: Subject) {
        if others.requests > 0 {
            self.count(others, call.shared().env().now().since(self.began), Outcome::Ok, true);
        }
        if requests > 0 {
            self.subject.requests = requests;
            self.end(call, None, Ok(None));
        }
    }

    fn count(&self, subject: Subject, took: Duration, outcome: Outcome, was_served: bool) {
        let (shared, observer) = (&self.client.shared, &self.client.shared.env().observer);
        shared.tikv.counters[subject.method].record(subject.requests, took, outcome);
        if was_served {
            let all =
                if subject.access == Access::Write { &observer.writes } else { &observer.reads };
            all.record_many(subject.requests, took);
        }
    }

    fn finish(self, ending: &Ending<'_>) {
        let (shared, Subject { access, start_ts, .. }) = (&self.client.shared, self.subject);
        let now = shared.env().now();
        let took = now.since(self.began);
        self.count(self.subject, took, ending.outcome, ending.keys.is_some());
        let is_slow = ending.status >= 500 || took >= shared.parts.config.http.slow_request;
        let is_telling = start_ts != Timestamp::ZERO
            && (is_slow
                || ending.obstacle().is_some()
                || (access == Access::Write && shared.env().observer.calls.is_watched(start_ts)));
        if is_slow || is_telling || self.trace.is_some() {
            self.list(ending, now, is_slow, is_telling);
        }
    }

    /// Adds the call to the lists of requests, and to its transaction's calls if it `is_telling`.
    #[cold]
    fn list(mut self, ending: &Ending<'_>, now: Moment, is_slow: bool, is_telling: bool) {
        let (client, took) = (self.client.clone(), now.since(self.began));
        let (env, start_ts) = (client.shared.env(), self.subject.start_ts);
        let (observer, mut waits) = (&env.observer, Vec::new());
        if start_ts != Timestamp::ZERO {
            waits = observer.waits.of_txn(start_ts, self.began);
            // The transaction may have been waiting in other Regions too.
            waits.retain(|wait| ending.keys.is_some_and(|keys| keys.contains(&wait.key)));
        }
        // Dropping the span ends it.
        let traced = self.trace.take().map(|trace| {
            let (context, open) = *trace;
            Traced { request: self.id, context, root: open.span.id, at: now, is_slow }
        });
        let request = RequestRecord {
            id: self.id,
            at: env.clock.unix(),
            operation: METHODS[self.subject.method].to_owned(),
            status: ending.status,
            took_us: micros(took),
            trace: traced.map(|it| it.context.id()),
            delay: is_slow.then(|| self.delay(&waits, took)).flatten(),
        };
        if is_telling {
            let lock = self.longest_wait(&waits).or_else(|| self.returned_lock(ending.error?));
            lock.iter().for_each(|lock| observer.calls.watch(lock.holder));
            let outcome = ending.obstacle().unwrap_or(ending.outcome.name()).to_owned();
            let region = crate::view::region_id(ending.region);
            let call = TxnCall { request: request.clone(), start_ts, region, outcome, lock };
            observer.calls.add(call, is_slow);
        }
        if is_slow {
            let failed = if ending.status >= 500 { self.subject.requests } else { 0 };
            observer.failures.fetch_add(failed, Relaxed);
            observer.requests.add_slow(request, now);
        } else if traced.is_some() {
            observer.requests.add_traced(request);
        }
        if let Some(traced) = traced {
            observer.to_gather.offer(traced);
        }
    }

    /// Returns the locks or the disk, if either accounts for half of the call's time. Syncs serve many
    /// writes, so only a trace can tell for certain whether this one has waited for them.
    fn delay(&self, waits: &[LockWait], took: Duration) -> Option<Delay> {
        let (shared, locked) = (&self.client.shared, waits.iter().map(LockWait::took).sum());
        let (activity, place, time) = match waits.first() {
            Some(wait) if locked >= took / 2 => (Activity::Queue, locks_of(wait), locked),
            _ if self.subject.access != Access::Write => return None,
            last => {
                let since = last.map_or(self.began, |it| it.ended);
                let (store, time) = shared.env().observer.waits.slowest_disk(since)?;
                (Activity::Disk, format!("{store}/raft_log"), time)
            }
        };
        let node = Some(shared.parts.node.get());
        (time >= took / 2).then(|| Delay { activity, node, place, us: micros(time) })
    }

    fn longest_wait(&self, waits: &[LockWait]) -> Option<LockMet> {
        let wait = waits.iter().max_by_key(|it| it.took())?;
        Some(LockMet {
            holder: wait.holder,
            key: wait.key.clone(),
            primary: wait.primary.clone(),
            after_us: micros(wait.began.since(self.began)),
            waited_us: micros(wait.took()),
        })
    }

    fn returned_lock(&self, error: &KeyError) -> Option<LockMet> {
        let (holder, key, primary) = match error {
            KeyError { locked: Some(it), .. } => (it.lock_version, &it.key, Some(&it.primary_lock)),
            KeyError { deadlock: Some(it), .. } => (it.lock_ts, &it.lock_key, None),
            _ => return None,
        };
        let stored = |key: &Key| self.client.view().stored(kept_key(key));
        let (holder, key, primary) = (Timestamp(holder), stored(key), primary.map(stored));
        Some(LockMet { holder, key, primary, after_us: 0, waited_us: 0 })
    }
}

fn locks_of(wait: &LockWait) -> String {
    format!("store-{}/{LOCKS}", wait.store)
}
