//! Records the service layer's spans and gathers traces from all nodes.
use super::KvService;
use crate::client::kv_service::{CallOptions, ServiceError};
use crate::runtime::trace;
use crate::runtime::trace::{OpenSpan, SpanKind, Trace};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::ops::Deref;
use troupe_types::{Code, Moment, NodeId};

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
        let client = &self.client;
        let _permit = tokio::select! {
            biased;
            permit = self.trace_permits.acquire() => permit,
            () = client.env.spawner.sleep(deadline.since(client.env.now())) => {
                let detail = "other traces kept the node busy until the deadline";
                return Err(ServiceError::new(Code::ServerBusy, detail));
            }
        };
        let directory = client.directory.load();
        let is_here = |node: &NodeId| {
            let mut stores = directory.stores.iter().filter(|(_, of)| *of == node);
            stores.any(|(store, _)| client.local.has_store(*store))
        };
        let here = directory.nodes.keys().find(|node| is_here(node)).copied().unwrap_or_default();
        let local = client.env.traces.trace(id);
        let mut spans = trace::to_wire(&local, here, client.env.clock.as_ref());
        let others = directory.nodes.keys().filter(|node| **node != here);
        let fetch = |node: NodeId| async move {
            (node, client.transport.fetch_trace(node, id, deadline).await)
        };
        let mut replies: FuturesUnordered<_> = others.map(|node| fetch(*node)).collect();
        let mut silent = Vec::new();
        while let Some((node, answer)) = replies.next().await {
            match answer {
                Ok(more) => spans.extend(more),
                Err(error) => silent.push((node, error.to_string())),
            }
        }
        silent.sort();
        Ok(trace::assemble(id, spans, silent))
    }

    /// Opens the span `name` if the call is being traced.
    pub(super) fn traced(&self, name: &'static str, options: &CallOptions) -> TracedCall {
        let span =
            OpenSpan::begin(&self.client.env, &options.tags, SpanKind::Call, name, "kv_service");
        TracedCall {
            options: CallOptions { tags: trace::tags_of(span.as_ref()), ..options.clone() },
            _span: span,
        }
    }
}
