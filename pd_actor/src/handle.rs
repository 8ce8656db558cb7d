//! The handle through which the rest of the node calls PD.
use crate::actor::{PdActor, PdCall, PdParts};
use crate::core::PdOptions;
use crate::oracle::TsoOracle;
use crate::schedulers::Schedulers;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::{Arc, PoisonError, RwLock};
use tokio::sync::watch;
use troupe_actors::node::{LocalPd, RegionService};
use troupe_actors::runtime::cell::{Mailbox, ReplyTo};
use troupe_actors::runtime::env::Env;
use troupe_actors::runtime::registry::ActorId;
use troupe_actors::runtime::supervision::{
    ChildHandle, ChildSpec, Policy, StartFailure, Verdict, supervise,
};
use troupe_types::pd::{MAX_TIMESTAMP_BATCH, PdError, PdReply, PdRequest, PdResult};
use troupe_types::{Generation, Moment, SYSTEM_REGION, Timestamp};

struct Shared {
    env: Env,
    regions: Arc<dyn RegionService>,
    oracle: Arc<TsoOracle>,
    mailbox: RwLock<Option<Mailbox<PdActor>>>,
    options: watch::Sender<PdOptions>,
}

impl Shared {
    fn mailbox(&self) -> Option<Mailbox<PdActor>> {
        self.mailbox.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_mailbox(&self, mailbox: Option<Mailbox<PdActor>>) {
        *self.mailbox.write().unwrap_or_else(PoisonError::into_inner) = mailbox;
    }
}

/// A handle to this node's PD. Cheap to clone, and remains valid when the actor restarts.
#[derive(Clone)]
pub struct PdHandle {
    shared: Arc<Shared>,
    child: Arc<ChildHandle>,
    schedulers: Schedulers,
}

/// Starts PD and its schedulers under `parent` on the caller's arbiter.
#[must_use]
pub fn start(parts: PdParts, parent: ActorId) -> PdHandle {
    let env = parts.env.clone();
    let oracle = Arc::new(TsoOracle::default());
    let options = watch::Sender::new(parts.options.clone());
    let (regions, mailbox) = (parts.regions.clone(), RwLock::new(None));
    let shared = Arc::new(Shared { env: env.clone(), regions, oracle, mailbox, options });
    let schedulers = Schedulers::start(&env, parent);
    let spec = PdSpec { parts, shared: shared.clone(), schedulers: schedulers.clone() };
    let child = Arc::new(supervise(&env, parent, spec));
    PdHandle { shared, child, schedulers }
}

struct PdSpec {
    parts: PdParts,
    shared: Arc<Shared>,
    schedulers: Schedulers,
}

impl ChildSpec for PdSpec {
    type Actor = PdActor;

    fn name(&self) -> String {
        "pd".to_owned()
    }

    /// Allows unlimited restarts, since all state is rebuilt from rows and reports.
    fn policy(&self) -> Policy {
        Policy::endless()
    }

    fn build(&mut self, _generation: Generation) -> Result<PdActor, StartFailure> {
        let Shared { oracle, options, .. } = &*self.shared;
        Ok(PdActor::new(
            self.parts.clone(),
            oracle.clone(),
            self.schedulers.clone(),
            options.subscribe(),
        ))
    }

    fn install(&mut self, mailbox: &Mailbox<PdActor>) {
        self.shared.set_mailbox(Some(mailbox.clone()));
    }

    fn fence(&mut self) {
        self.shared.oracle.revoke();
        self.shared.set_mailbox(None);
    }

    fn ended(&mut self, _verdict: &Verdict) {
        self.shared.set_mailbox(None);
    }
}

fn unavailable<T>(why: impl Into<String>) -> Result<T, PdError> {
    Err(PdError::Unavailable { why: why.into() })
}

fn unknown<T>(why: &str) -> Result<T, PdError> {
    Err(PdError::Unknown { why: why.to_owned() })
}

impl PdHandle {
    /// Stops PD on this node.
    pub fn stop(&self) {
        self.child.stop();
        self.schedulers.stop();
    }

    /// Applies changed settings from the next tick on. The tick must stay the same.
    pub fn configure(&self, options: PdOptions) {
        self.shared.options.send_replace(options);
    }

    /// Takes `count` timestamps without messaging the actor and returns the last. Returns `None` if
    /// this node has no lease or the window is exhausted.
    fn take_timestamps(&self, count: u32) -> Option<Timestamp> {
        if !(1..=MAX_TIMESTAMP_BATCH).contains(&count) {
            return None;
        }
        let Shared { env, regions, oracle, .. } = &*self.shared;
        let now = env.now();
        let (_, term) = regions.leaseholder(SYSTEM_REGION, now)?;
        oracle.take_beside_lanes(count, (now, env.clock.unix()), Some(term)).ok()
    }
}

impl LocalPd for PdHandle {
    fn take_timestamp(&self) -> Option<Timestamp> {
        self.take_timestamps(1)
    }

    fn call(&self, request: PdRequest, deadline: Moment) -> BoxFuture<'static, PdResult> {
        if let PdRequest::Timestamps { count } = request
            && let Some(last) = self.take_timestamps(count)
        {
            return futures::future::ready(Ok(PdReply::Timestamps { last, count })).boxed();
        }
        if let (PdRequest::Clock, Some(clock)) = (&request, self.shared.env.clock.cluster()) {
            let Shared { env, regions, oracle, .. } = &*self.shared;
            let lease = regions.leaseholder(SYSTEM_REGION, env.now());
            let reading = clock.reading(lease.is_some_and(|(_, term)| oracle.is_open(term)));
            return futures::future::ready(Ok(PdReply::Clock(reading))).boxed();
        }
        let (reply, answer) = ReplyTo::channel();
        let Some(mailbox) = self.shared.mailbox() else {
            return futures::future::ready(unavailable("it is not running here")).boxed();
        };
        if let Err((refused, _)) = mailbox.tell_by(PdCall { request, reply }, deadline) {
            return futures::future::ready(unavailable(refused.to_string())).boxed();
        }
        let env = self.shared.env.clone();
        async move {
            let timeout = env.spawner.sleep(deadline.since(env.now()));
            tokio::select! {
                biased;
                answer = answer => answer.unwrap_or_else(|_| unknown("it crashed")),
                () = timeout => unknown("the deadline passed"),
            }
        }
        .boxed()
    }
}
