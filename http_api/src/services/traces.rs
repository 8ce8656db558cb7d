//! Gathers the traces of finished requests from all nodes, to keep or to export them.
use super::trace_view::otlp::to_otlp;
use crate::state::HttpState;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use troupe_actors::runtime::observe::gather::Traced;
use troupe_actors::runtime::trace::assemble;
use troupe_actors::runtime::trace::assemble::retain_effects;
use troupe_actors::runtime::trace::path::{critical_path, longest_delay};

/// Followers apply a write after its response, and their spans belong to the trace too.
const SETTLE: Duration = Duration::from_millis(500);
/// Gathering a trace costs every node a search, so there is a pause after each: this long per node.
const PAUSE: Duration = Duration::from_millis(30);
/// While a node is silent, gathering is slow. Newer traces then say more than those that have waited.
const MAX_AGE: Duration = Duration::from_secs(5);
const MAX_EXPORTED_SPANS: usize = 1000;
const GATHER_TIMEOUT: Duration = Duration::from_secs(1);

/// Gathers a trace from all nodes, to keep or to export it. Returns `None` if it is lost.
async fn gather(state: &HttpState, traced: Traced) -> Option<()> {
    let (env, service) = (&state.parts.env, &state.parts.service);
    let Traced { request, context, root, at, is_slow } = traced;
    env.spawner.sleep(at.after(SETTLE).since(env.now())).await;
    let gathered = service.gather(context.id(), env.now().after(GATHER_TIMEOUT)).await;
    let (mut spans, silent) = gathered.ok()?;
    retain_effects(&mut spans, context.id(), root);
    let trace = assemble(context.id(), spans.clone(), silent);
    if is_slow {
        let delay = longest_delay(&trace, &critical_path(&trace));
        if let Some(delay) = &delay {
            env.observer.calls.explain(request, delay.clone());
        }
        env.observer.requests.keep(request, spans, delay);
    }
    let Some(export) = &state.parts.exporter else { return Some(()) };
    (trace.spans.len() <= MAX_EXPORTED_SPANS && export(to_otlp(context, &trace))).then_some(())
}

/// Handles the traces of both gateways, for as long as the server runs.
pub async fn gather_traces(state: Arc<HttpState>) {
    let (env, service) = (&state.parts.env, &state.parts.service);
    let queue = &env.observer.to_gather;
    loop {
        let traced = queue.next().await;
        let is_recent = env.now().since(traced.at) <= MAX_AGE;
        if !is_recent || gather(&state, traced).await.is_none() {
            queue.skipped.fetch_add(1, Ordering::Relaxed);
        }
        if is_recent {
            env.spawner.sleep(PAUSE * u32::try_from(service.nodes().len()).unwrap_or(1)).await;
        }
    }
}
