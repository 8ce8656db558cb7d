//! Records the service layer's spans and gathers traces and reports from other nodes.
use super::KvService;
use crate::{CallOptions, ServiceError};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::time::Duration;
use troupe_runtime::observe::{self, Query, Report};
use troupe_runtime::trace;
use troupe_runtime::trace::{OpenSpan, SpanKind, Trace, WireSpan};
use troupe_transport::TransportError;
use troupe_types::pd::NodeInfo;
use troupe_types::version::ClusterVersion;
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

/// How long a node may take to send its spans. Other traces wait meanwhile.
const PATIENCE: Duration = Duration::from_secs(1);

impl KvService {
    /// Gathers trace `id` from all nodes, with at most [`trace::MAX_TRACE_SPANS`] spans from each.
    /// Only a few traces are gathered concurrently.
    ///
    /// # Errors
    /// `SERVER_BUSY` if other traces occupied all slots until the deadline.
    pub async fn trace(&self, id: u64, deadline: Moment) -> Result<Trace, ServiceError> {
        let (spans, silent) = self.gather(id, deadline).await?;
        Ok(trace::assemble(id, spans, silent))
    }

    /// Returns all nodes that this one knows, by id.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeInfo> {
        self.client.directory.load().nodes.values().cloned().collect()
    }

    /// Returns whether `node` has closed its connections to this one, as it does at once when it is killed.
    #[must_use]
    pub fn has_hung_up(&self, node: NodeId) -> bool {
        self.client.directory.has_hung_up(node)
    }

    /// Returns the cluster version, as far as this node knows.
    #[must_use]
    pub fn cluster_version(&self) -> ClusterVersion {
        self.client.directory.cluster_version()
    }

    /// Sends `query` to another node.
    ///
    /// # Errors
    /// Fails if the node is unknown or does not respond.
    pub async fn inspect(
        &self,
        node: NodeId,
        query: Query,
        deadline: Moment,
    ) -> Result<Report, TransportError> {
        self.client.transport.inspect(node, query, deadline).await
    }

    /// Returns the spans of trace `id`, this node's first, and the nodes that did not respond.
    ///
    /// # Errors
    /// See [`KvService::trace`].
    pub async fn gather(
        &self,
        id: u64,
        deadline: Moment,
    ) -> Result<(Vec<WireSpan>, Vec<(NodeId, String)>), ServiceError> {
        let client = &self.client;
        let Some(_permit) = client.env.within(deadline, self.trace_permits.acquire()).await else {
            let detail = "other traces kept the node busy until the deadline";
            return Err(ServiceError::new(Code::ServerBusy, detail));
        };
        let directory = client.directory.load();
        let local = directory.stores.iter().find(|(store, _)| client.local.has_store(**store));
        let here = local.map(|(_, node)| *node).unwrap_or_default();
        let deadline = deadline.min(client.env.now().after(PATIENCE));
        let others = directory.nodes.keys().filter(|node| **node != here);
        let fetch = async |node| (node, self.inspect(node, Query::Trace(id), deadline).await);
        let mut reports = join_all(others.copied().map(fetch)).await;
        reports.push((here, Ok(observe::answer(&client.env, here, &Query::Trace(id)))));
        // A kept trace repeats spans that their own nodes may still have.
        let (mut spans, mut silent) = (BTreeMap::new(), Vec::new());
        for (node, report) in reports {
            match report {
                Ok(Report::Spans(more)) => {
                    spans.extend(more.into_iter().map(|it| (it.span.id, it)))
                }
                Ok(_) => silent.push((node, "unexpected reply".to_owned())),
                Err(error) => silent.push((node, error.to_string())),
            }
        }
        let mut spans: Vec<_> = spans.into_values().collect();
        spans.sort_by_key(|wire| wire.node != here);
        Ok((spans, silent))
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
