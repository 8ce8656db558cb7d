//! Records finished requests: their latency, the slow log, and the traces to keep or export.
use crate::operation::Operation;
use crate::state::HttpState;
use actix_web::http::StatusCode;
use std::sync::atomic::Ordering;
use std::time::Duration;
use troupe_actors::runtime::observe::gather::Traced;
use troupe_actors::runtime::observe::requests::RequestRecord;
use troupe_actors::runtime::trace::micros;
use troupe_actors::runtime::trace::traceparent::TraceParent;
use troupe_types::Moment;

/// A request that has its response.
pub struct Finished {
    pub id: u64,
    pub operation: &'static Operation,
    pub status: StatusCode,
    /// Zero if the request was not admitted.
    pub took: Duration,
    pub at: Moment,
    /// Its trace, and the id of its own span within the cluster.
    pub trace: Option<(TraceParent, u64)>,
}

impl Finished {
    fn is_slow(&self, state: &HttpState) -> bool {
        let is_late = self.took >= state.parts.config.http.slow_request;
        self.operation.data && (is_late || self.status.is_server_error())
    }

    /// Adds the request to the node's figures and lists.
    pub fn record(self, state: &HttpState) {
        let (env, is_slow) = (&state.parts.env, self.is_slow(state));
        let observer = &env.observer;
        if !self.operation.data {
            return;
        }
        if !self.took.is_zero() {
            if self.operation.writes { &observer.writes } else { &observer.reads }
                .record(self.took);
        }
        if self.status.is_server_error() {
            observer.failures.fetch_add(1, Ordering::Relaxed);
        }
        if !is_slow && self.trace.is_none() {
            return;
        }
        let record = RequestRecord {
            id: self.id,
            at: env.clock.unix(),
            operation: self.operation.name.to_owned(),
            status: self.status.as_u16(),
            took_us: micros(self.took),
            trace: self.trace.map(|(trace, _)| trace.id()),
            delay: None,
        };
        if is_slow {
            observer.requests.add_slow(record, self.at);
        } else {
            observer.requests.add_traced(record);
        }
        if let Some((context, root)) = self.trace {
            observer.to_gather.offer(Traced {
                request: self.id,
                context,
                root,
                at: self.at,
                is_slow,
            });
        }
    }
}
