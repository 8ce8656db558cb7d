//! Sends requests to the PD leader, retrying until the deadline.
use super::core::{Search, Step, Target};
use super::merge::{Merger, Pipeline};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_runtime::env::{Env, Rng};
use troupe_transport::node::{LocalPd, PdCaller, SharedDirectory};
use troupe_transport::{Transport, TransportError};
use troupe_types::Moment;
use troupe_types::pd::{PdError, PdReply, PdRequest, PdResult};

/// The PD client's dependencies.
pub struct PdClientParts {
    pub env: Env,
    pub transport: Arc<dyn Transport>,
    pub local: Arc<dyn LocalPd>,
    pub directory: SharedDirectory,
    /// gRPC addresses to try before the directory is known.
    pub bootstrap: Vec<String>,
    /// This node's advertised gRPC address.
    pub own_address: String,
}

/// A [`PdCaller`] that caches the leader and merges timestamp requests. Cheap to clone.
#[derive(Clone)]
pub struct PdClient {
    inner: Arc<Inner>,
    merger: Merger,
}

struct Inner {
    parts: PdClientParts,
    leader: Mutex<Option<Target>>,
    jitter: Mutex<Box<dyn Rng>>,
}

/// Timeout for a single attempt, since another node may have become leader in the meantime.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The most nodes that host PD. The directory lists them first.
const MAX_PD_NODES: usize = 7;

/// Extra time after the deadline for a merged request to report why it failed.
const GRACE: Duration = Duration::from_millis(10);

impl PdClient {
    /// Creates a client with no known leader. Must be called on the main thread.
    #[must_use]
    pub fn new(parts: PdClientParts) -> Self {
        let spawner = parts.env.spawner.clone();
        let jitter = Mutex::new(parts.env.rngs.rng("pd_client"));
        let inner = Arc::new(Inner { parts, leader: Mutex::default(), jitter });
        let (asker, gauge) = (inner.clone(), inner.clone());
        let pipeline = Pipeline { spawner, distance: Box::new(move || gauge.distance()) };
        let ask = move |request, deadline| asker.clone().search(request, deadline).boxed();
        Self { inner, merger: Merger::start_beside_main(pipeline, ask) }
    }

    /// Returns the deadline that is `timeout` from now on the node's clock.
    #[cfg(test)]
    pub(super) fn deadline_in(&self, timeout: Duration) -> Moment {
        self.inner.parts.env.now().after(timeout)
    }
}

impl PdCaller for PdClient {
    fn call(&self, request: PdRequest, deadline: Moment) -> BoxFuture<'static, PdResult> {
        let inner = self.inner.clone();
        // Larger requests are not merged, because they would fill batches and delay other callers.
        if !matches!(request, PdRequest::Timestamps { count: 1 }) {
            return inner.search(request, deadline).boxed();
        }
        match inner.parts.local.take_timestamp() {
            Some(last) => ready(Ok(PdReply::Timestamps { last, count: 1 })).boxed(),
            None => inner.merged(self.merger.ask(deadline), deadline).boxed(),
        }
    }

    fn distance(&self) -> Option<Duration> {
        self.inner.distance()
    }
}

impl Inner {
    fn distance(&self) -> Option<Duration> {
        match &*self.leader.lock() {
            Some(Target::Remote(address)) => self.parts.directory.distance_to_address(address),
            Some(Target::Local) | None => None,
        }
    }

    async fn merged(
        self: Arc<Self>,
        answer: oneshot::Receiver<PdResult>,
        deadline: Moment,
    ) -> PdResult {
        let env = &self.parts.env;
        let unavailable = |why: &str| Err(PdError::Unavailable { why: why.to_owned() });
        tokio::select! {
            biased;
            answer = answer => {
                answer.unwrap_or_else(|_| unavailable("too many pending timestamp requests"))
            }
            () = env.spawner.sleep(deadline.after(GRACE).since(env.now())) => {
                unavailable("timed out waiting for a timestamp")
            }
        }
    }

    async fn search(self: Arc<Self>, request: PdRequest, deadline: Moment) -> PdResult {
        let env = &self.parts.env;
        let mut search = Search::new(&request, &self.parts.own_address);
        let mut step = search.begin(self.remembered());
        // While PD's nodes elect a leader, a walk over all others would only delay finding it.
        let ask_all_at = env.now().after(deadline.since(env.now()) / 2);
        let addresses =
            || self.addresses(if env.now() < ask_all_at { MAX_PD_NODES } else { usize::MAX });
        loop {
            step = match step {
                // Even past the deadline: giving up would report a change as having had no effect.
                Step::Answer(answer) => return answer,
                _ if env.now() >= deadline => return Err(search.give_up()),
                Step::Ask(target) => self.attempt(&mut search, target, &request, deadline).await,
                Step::AskAll => search.again(self.remembered().as_ref(), &addresses()),
                Step::Wait(wait) => {
                    env.spawner.sleep(self.spread(wait).min(deadline.since(env.now()))).await;
                    search.again(self.remembered().as_ref(), &addresses())
                }
            };
        }
    }

    async fn attempt(
        &self,
        search: &mut Search,
        target: Target,
        request: &PdRequest,
        deadline: Moment,
    ) -> Step {
        let until = deadline.min(self.parts.env.now().after(ATTEMPT_TIMEOUT));
        let answer = self.ask(&target, request.clone(), until).await;
        // An older build rejects these requests. That is no reason to look for another leader, unless
        // an earlier attempt may have changed something.
        if let (
            PdRequest::AuditReplicas { .. } | PdRequest::Schedule(_) | PdRequest::Access(_),
            Err(TransportError::Refused { why }),
        ) = (request, &answer)
            && !request.is_change()
        {
            return Step::Answer(Err(PdError::Unavailable { why: why.clone() }));
        }
        let is_from_leader = match &answer {
            Ok(Ok(_) | Err(PdError::Refused { .. })) => true,
            Ok(Err(
                PdError::NotLeader { .. } | PdError::Unavailable { .. } | PdError::Unknown { .. },
            ))
            | Err(_) => false,
        };
        self.remember(&target, is_from_leader);
        match answer {
            Ok(answer) => search.answered(&target, answer),
            Err(error) => search.failed(&target, &error),
        }
    }

    async fn ask(
        &self,
        target: &Target,
        request: PdRequest,
        until: Moment,
    ) -> Result<PdResult, TransportError> {
        let env = &self.parts.env;
        let answer = match target {
            Target::Local => self.parts.local.call(request, until).map(Ok).boxed(),
            Target::Remote(address) => self.parts.transport.call_pd(address, request, until),
        };
        // The target should honour the deadline, but an unresponsive one must not stall the search.
        let grace = until.since(env.now()) + Duration::from_millis(100);
        let timed_out = || Err(TransportError::Broken { why: "the request timed out".to_owned() });
        env.timeout(grace, answer).await.unwrap_or_else(timed_out)
    }

    /// Returns the addresses of the first `nodes` nodes and of the bootstrap nodes, in the order to try
    /// them. Each dead node may cost [`ATTEMPT_TIMEOUT`].
    fn addresses(&self, nodes: usize) -> Vec<String> {
        let directory = self.parts.directory.load();
        let known = directory.in_order().take(nodes).map(|node| node.grpc_address.clone());
        known.chain(self.parts.bootstrap.iter().cloned()).collect()
    }

    fn remembered(&self) -> Option<Target> {
        self.leader.lock().clone()
    }

    fn remember(&self, target: &Target, leads: bool) {
        let mut leader = self.leader.lock();
        if leads {
            if leader.as_ref() != Some(target) {
                *leader = Some(target.clone());
            }
        } else if leader.as_ref() == Some(target) {
            *leader = None;
        }
    }

    /// Returns a random 50–100% of `wait`, so callers do not all retry at the same time.
    fn spread(&self, wait: Duration) -> Duration {
        let mut jitter = self.jitter.lock();
        let nanos = u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX).max(2);
        Duration::from_nanos(jitter.between(nanos / 2, nanos))
    }
}
