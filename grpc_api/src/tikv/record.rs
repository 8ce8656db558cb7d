//! Adds requests to the node's latencies, traces and list of slow requests, as the JSON gateway does.
use super::Access;
use crate::call::Call;
use std::sync::atomic::Ordering::Relaxed;
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::runtime::observe::requests::RequestRecord;
use troupe_actors::runtime::trace::{OpenSpan, SpanKind, micros, tags_of};
use troupe_types::{Class, Moment, TraceTags};

pub(super) struct Record {
    id: u64,
    method: &'static str,
    began: Moment,
    span: Option<OpenSpan>,
}

impl Record {
    pub(super) fn begin(call: &mut Call, method: &'static str) -> Self {
        let (shared, env) = (call.shared(), call.shared().env());
        let (id, began) = (shared.tikv.next_request_id.fetch_add(1, Relaxed), env.now());
        let sample = u64::from(shared.parts.config.actors.trace_sample);
        let is_traced =
            sample > 0 && (id.is_multiple_of(sample) || env.observer.requests.wants_trace(began));
        let span = is_traced
            .then(|| OpenSpan::begin(env, &TraceTags::start(id), SpanKind::Request, method, "grpc"))
            .flatten();
        call.options.tags = tags_of(span.as_ref());
        Self { id, method, began, span }
    }

    pub(super) fn end(self, call: &Call, access: Access, error: Option<&ServiceError>) {
        self.end_many(1, call, access, error);
    }

    /// Ends a call that has served `requests` requests.
    pub(super) fn end_many(
        self,
        requests: usize,
        call: &Call,
        access: Access,
        error: Option<&ServiceError>,
    ) {
        let (env, now) = (call.shared().env(), call.shared().env().now());
        let (observer, took) = (&env.observer, now.since(self.began));
        let latencies = if access == Access::Write { &observer.writes } else { &observer.reads };
        (0..requests).for_each(|_| latencies.record(took));
        // The list shows HTTP statuses.
        let status = match error.map(|it| it.code.class()) {
            None => 200,
            Some(Class::BadInput) => 400,
            Some(Class::Conflict) => 409,
            Some(Class::Fatal) => 500,
            Some(Class::Retry) => 503,
            Some(Class::Unknown) => 504,
        };
        let trace = self.span.map(|_| self.id);
        let record = || RequestRecord {
            id: self.id,
            at: env.clock.unix(),
            operation: self.method.to_owned(),
            status,
            took_us: micros(took),
            trace,
            delay: None,
        };
        if status >= 500 || took >= call.shared().parts.config.http.slow_request {
            observer.failures.fetch_add((status >= 500).into(), Relaxed);
            observer.requests.add_slow(record(), now);
        } else if trace.is_some() {
            observer.requests.add_traced(record());
        }
    }
}
