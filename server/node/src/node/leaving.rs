//! Delays a graceful stop while Regions need this node, and replicas elsewhere are catching up.
use std::time::Duration;
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::{CallOptions, KvService};
use troupe_actors::client::stop_check::{Outlook, StopCheck};
use troupe_actors::replica::store::inbox::LocalStores;
use troupe_types::request::Consistency;
use troupe_types::{NodeId, TraceTags};

/// The longest wait. `TimeoutStopSec` in server/dist/troupe.service must allow for it.
pub const MAX_WAIT: Duration = Duration::from_secs(120);
/// The longest wait for elections, and for a node that has just started to be heard.
const SETTLE_WITHIN: Duration = Duration::from_secs(5);
/// A wait outlasts bad news for this long, because one reply may just have been late.
const DOUBT_FOR: Duration = Duration::from_secs(3);
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_PAUSE: Duration = Duration::from_millis(200);

/// Tells other nodes that `node` is stopping, and returns once it is not needed, waiting cannot help,
/// or [`MAX_WAIT`] has passed. Calls `on_wait` whenever it goes on waiting for a replica.
pub async fn wait_while_needed(
    node: NodeId,
    (service, stores): (&KvService, &LocalStores),
    on_wait: impl Fn(),
) {
    // First, so that of two nodes that stop together, at least one knows of the other.
    stores.announce_stop();
    if service.nodes().len() < 2 {
        return;
    }
    let env = service.env();
    let (began, mut last_hope) = (env.now(), None);
    loop {
        let asked = env.now();
        let options = CallOptions {
            deadline: asked.after(CHECK_TIMEOUT),
            consistency: Consistency::Leader,
            tags: TraceTags::NONE,
            memory: service.memory().own_share(),
            caller: Caller::Trusted,
        };
        // A node that has been removed is not found, and not needed either.
        let Ok(check) = service.check_stop(node, &options).await else { return };
        let now = env.now();
        if check.is_safe() {
            if last_hope.is_some() {
                tracing::info!(
                    after_seconds = now.since(began).as_secs(),
                    "this node is no longer needed"
                );
            }
            return;
        }
        if check.outlook == Outlook::CatchingUp && last_hope.replace(now).is_none() {
            tracing::warn!(
                why = reasons(&check),
                "this node is still needed, so it keeps serving for up to {} s (repeat the signal to stop now)",
                MAX_WAIT.as_secs()
            );
        }
        let until = match (check.outlook, last_hope) {
            (Outlook::Lasting, None) => began,
            (Outlook::Lasting, Some(hope)) => hope.after(DOUBT_FOR),
            (Outlook::Settling | Outlook::CatchingUp, hope) => {
                hope.unwrap_or(began).after(SETTLE_WITHIN)
            }
        };
        let left = until.min(began.after(MAX_WAIT)).since(now);
        if left.is_zero() {
            return tracing::warn!(
                why = reasons(&check),
                "stopping, although Regions may need this node"
            );
        }
        if last_hope.is_some() {
            on_wait();
        }
        // During an upgrade, a check of many Regions keeps PD busy.
        env.spawner.sleep((now.since(asked) * 2).max(MIN_PAUSE).min(left)).await;
    }
}

fn reasons(check: &StopCheck) -> String {
    let obstacles = check.obstacles.iter().take(3).map(ToString::to_string);
    obstacles.chain(check.unknown.clone()).collect::<Vec<_>>().join(" ")
}
