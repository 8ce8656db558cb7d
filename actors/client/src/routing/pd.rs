//! Sends requests to the PD leader.
use super::RegionClient;
use super::core::causes::Causes;
use crate::ServiceError;
use troupe_runtime::env::Env;
use troupe_runtime::trace;
use troupe_runtime::trace::{OpenSpan, SpanKind};
use troupe_types::pd::{PdError, PdReply, PdRequest, PdResult};
use troupe_types::{Code, Moment, TraceTags};

impl RegionClient {
    /// Sends `request` to the PD leader and converts its error.
    pub(crate) async fn call_pd(
        &self,
        request: PdRequest,
        deadline: Moment,
    ) -> Result<PdReply, ServiceError> {
        self.send_to_pd(request, deadline).await.map_err(|error| match error {
            PdError::Refused { code, detail } => ServiceError::new(code, detail),
            PdError::Unknown { .. } => ServiceError::new(Code::OutcomeUnknown, error.to_string()),
            error @ (PdError::NotLeader { .. } | PdError::Unavailable { .. }) => {
                let mut causes = Causes::default();
                causes.pd_error(&error);
                ServiceError::with_causes(Code::PdUnavailable, error.to_string(), &causes)
            }
        })
    }

    /// Sends `request` to PD, recording a span in the traces active on this thread.
    pub(super) async fn send_to_pd(&self, request: PdRequest, deadline: Moment) -> PdResult {
        let span = pd_span(&self.env, &trace::current().tags, &request);
        trace::scoped(trace::tags_of(span.as_ref()), self.pd.call(request, deadline)).await
    }
}

fn pd_span(env: &Env, tags: &TraceTags, request: &PdRequest) -> Option<OpenSpan> {
    if tags.is_empty() {
        return None;
    }
    let text = format!("{request:?}");
    let name = text.split([' ', '{', '(']).next().unwrap_or_default().to_owned();
    OpenSpan::begin(env, tags, SpanKind::Call, name, "pd")
}
