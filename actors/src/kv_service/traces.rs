//! Records the service layer's spans and gathers traces from all nodes.
use super::api::{CallOptions, Inner, KvService, ServiceError};
use super::core::Causes;
use crate::trace::{self, OpenSpan, SpanKind, Trace};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::ops::Deref;
use troupe_types::pd::{PdRequest, PdResult};
use troupe_types::{Code, Moment, NodeId, TraceTags};

/// Call options with a span that stays open until they are dropped. Work done with these options is
/// attributed to the span.
pub(super) struct TracedCall {
    options: CallOptions,
    _span: Option<OpenSpan>,
}

impl Deref for TracedCall {
    type Target = CallOptions;

    fn deref(&self) -> &CallOptions {
        &self.options
    }
}

impl KvService {
    /// Gathers trace `id` from all nodes, with at most [`trace::MAX_TRACE_SPANS`] spans from each.
    /// Only a few traces are gathered concurrently.
    ///
    /// # Errors
    /// `SERVER_BUSY` if other traces occupied all slots until the deadline.
    pub async fn trace(&self, id: u64, deadline: Moment) -> Result<Trace, ServiceError> {
        let parts = &self.0.parts;
        let _permit = tokio::select! {
            biased;
            permit = self.0.traces.acquire() => permit,
            () = parts.env.spawner.sleep(deadline.since(parts.env.now())) => {
                let detail = "other traces kept the node busy until the deadline";
                return Err(ServiceError::new(Code::ServerBusy, detail, &Causes::default()));
            }
        };
        let directory = parts.directory.load();
        let is_here = |node: &NodeId| {
            let mut stores = directory.stores.iter().filter(|(_, of)| *of == node);
            stores.any(|(store, _)| parts.local.has_store(*store))
        };
        let here = directory.nodes.keys().find(|node| is_here(node)).copied().unwrap_or_default();
        let local = parts.env.traces.trace(id);
        let mut spans = trace::to_wire(&local, here, parts.env.clock.as_ref());
        let others = directory.nodes.keys().filter(|node| **node != here);
        let fetch = |node: NodeId| async move {
            (node, parts.transport.fetch_trace(node, id, deadline).await)
        };
        let mut asked: FuturesUnordered<_> = others.map(|node| fetch(*node)).collect();
        let mut silent = Vec::new();
        while let Some((node, answer)) = asked.next().await {
            match answer {
                Ok(more) => spans.extend(more),
                Err(error) => silent.push((node, error.to_string())),
            }
        }
        silent.sort();
        Ok(trace::assemble(id, spans, silent))
    }
}

impl Inner {
    /// Opens the span `name` if the call is being traced.
    pub(super) fn traced(&self, name: &'static str, o: &CallOptions) -> TracedCall {
        let span = OpenSpan::begin(&self.parts.env, &o.tags, SpanKind::Call, name, "kv_service");
        TracedCall {
            options: CallOptions { tags: trace::tags_of(span.as_ref()), ..o.clone() },
            _span: span,
        }
    }

    /// Sends `request` to PD, recording a span in the traces active on this thread.
    pub(super) async fn ask_pd(&self, request: PdRequest, deadline: Moment) -> PdResult {
        let span = pd_span(self, &trace::current().tags, &request);
        trace::scoped(trace::tags_of(span.as_ref()), self.parts.pd.call(request, deadline)).await
    }
}

fn pd_span(service: &Inner, causes: &TraceTags, request: &PdRequest) -> Option<OpenSpan> {
    if causes.is_empty() {
        return None;
    }
    let text = format!("{request:?}");
    let name = text.split([' ', '{', '(']).next().unwrap_or_default().to_owned();
    OpenSpan::begin(&service.parts.env, causes, SpanKind::Call, name, "pd")
}
