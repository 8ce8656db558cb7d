//! A node serves etcd's requests in rounds, so that all which wait share one read and one commit.
//!
//! ```text
//! read the log ─► each request runs ─┬─ changes nothing ─► answered
//!       ▲                            └─ joins the batch ─► commit ─┬─► answered
//!       └────────────── another node has committed first ──────────┘
//! ```
//! A request only uses a round that began after it arrived, so reads are linearizable. If the outcome
//! of a commit is unknown, the copy learns it from the log.
//!
//! A distant node would lose every race against a near one. A node that keeps losing therefore takes
//! a ticket, and while there are tickets, only the oldest commits. Safety does not depend on them.
use super::Draft;
use super::batch::Batch;
use super::rows::{Rows, TICKET_TTL_MS, Ticket};
use super::state::{State, capacity};
use super::store::MetaCopy;
use super::wake::announce;
use crate::gateway::unavailable;
use crate::proto::etcdserverpb::ResponseHeader;
use crate::proto::troupe::meta::Change;
use crate::shared::Shared;
use futures::FutureExt;
use futures::channel::oneshot;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::CallOptions;
use troupe_types::{Moment, Timestamp};

const QUEUE_POLL: Duration = Duration::from_millis(5);

type Work<'a> = &'a mut dyn FnMut(&mut Draft<'_>) -> Result<(), Status>;
/// Whether a batch has committed.
type Outcome = futures::future::Shared<oneshot::Receiver<Result<bool, Status>>>;

type Load = futures::future::Shared<oneshot::Receiver<Result<(), Status>>>;

/// What the one task that may update a copy holds.
#[derive(Default)]
pub(super) struct Turn {
    round: Option<Round>,
    has_lost: bool,
    /// Replaces the copy. No round begins until it has ended.
    load: Option<Load>,
}

struct Round {
    began: Moment,
    now: Timestamp,
    capacity: usize,
    queue: Vec<Ticket>,
    batch: Batch,
    /// Set once a commit is waiting for the turn. Only that commit then ends the round.
    outcome: Option<Outcome>,
}

enum Answer {
    Final(Result<(), Status>),
    IfCommitted(Result<(), Status>),
    NextRound,
}

impl Round {
    fn run(&mut self, committed: &State, header: ResponseHeader, work: Work<'_>) -> Answer {
        let mut draft = Draft::new(committed, self.now, header);
        let is_expiry = draft.expire();
        let done = if is_expiry { Ok(()) } else { work(&mut draft) };
        let mut change = match done.and_then(|()| draft.finish(self.capacity)) {
            Ok(Some(change)) => change,
            other => return Answer::Final(other.map(drop)),
        };
        if !self.batch.changes.is_empty() {
            if is_expiry {
                return Answer::NextRound;
            }
            let mut draft = Draft::new(self.batch.state_after(committed), self.now, header);
            change = match work(&mut draft).and_then(|()| draft.finish(self.capacity)) {
                Ok(Some(change)) => change,
                other => return Answer::IfCommitted(other.map(drop)),
            };
        }
        if self.batch.push(change) && !is_expiry {
            Answer::IfCommitted(Ok(()))
        } else {
            Answer::NextRound
        }
    }

    /// A ticket must go back even if its request no longer changes anything.
    fn needs_commit(&self) -> bool {
        !self.batch.changes.is_empty() || self.queue.first().is_some_and(|it| it.is_own)
    }
}

/// One request's part in this node's rounds.
pub(super) struct Rounds<'a> {
    pub(super) shared: &'a Arc<Shared>,
    pub(super) options: &'a CallOptions,
}

impl Rounds<'_> {
    pub(super) async fn transact(
        &self,
        copy: &Arc<MetaCopy>,
        work: Work<'_>,
    ) -> Result<(), Status> {
        let (env, deadline) = (self.shared.env(), self.options.deadline);
        let arrived = env.now();
        while env.now() < deadline
            && let Some(mut turn) = env.within(deadline, copy.turn.lock()).await
        {
            let (round, is_fresh) = match turn.round.take() {
                Some(round) if round.began > arrived => (round, true),
                Some(round) if round.outcome.is_some() => (round, false),
                _ => (self.begin_round(copy, &mut turn).await?, true),
            };
            let round = turn.round.insert(round);
            let answer = if is_fresh {
                round.run(&copy.state.read(), self.shared.etcd_header(0), work)
            } else {
                Answer::NextRound
            };
            if round.outcome.is_none() && round.needs_commit() {
                round.outcome = Some(self.start_commit(copy.clone()));
            }
            let outcome = round.outcome.clone();
            drop(turn);
            let outcome = async {
                let outcome = outcome.expect("invariant: a batch with changes has a commit");
                outcome.await.map_err(|_| unavailable())
            };
            match answer {
                Answer::Final(result) => return result,
                Answer::IfCommitted(result) => {
                    if outcome.await?? {
                        return result;
                    }
                }
                Answer::NextRound => {
                    // An expiry that cannot commit would otherwise be repeated until the deadline.
                    if let Some(Err(error)) = env.within(deadline, outcome).await.transpose()?
                        && is_fresh
                    {
                        return Err(error);
                    }
                }
            }
        }
        Err(timed_out())
    }

    fn rows(&self, copy: &MetaCopy) -> Rows {
        let (service, node) = (self.shared.parts.service.clone(), self.shared.parts.node);
        let memory = service.memory().own_share();
        let options = CallOptions { caller: Caller::Trusted, memory, ..self.options.clone() };
        Rows { service, options, keyspace: copy.keyspace, node }
    }

    /// Brings the copy up to a fresh timestamp.
    async fn begin_round(&self, copy: &Arc<MetaCopy>, turn: &mut Turn) -> Result<Round, Status> {
        let env = self.shared.env();
        loop {
            if let Some(load) = turn.load.clone() {
                let loaded = env.within(self.options.deadline, load).await.ok_or_else(timed_out)?;
                turn.load = None;
                loaded.map_err(|_| unavailable())??;
            }
            let (began, next) = (env.now(), copy.state.read().next_change().number);
            let Some(news) = self.rows(copy).read(next).await? else {
                turn.load = Some(self.start_load(copy.clone()));
                continue;
            };
            copy.apply(None, news.log);
            return Ok(Round {
                began,
                now: news.now,
                capacity: capacity(self.shared.parts.service.cluster_version()),
                queue: news.queue,
                batch: Batch::default(),
                outcome: None,
            });
        }
    }

    /// Loads the whole state. That outlives its callers, or those with short deadlines would never get a large one.
    fn start_load(&self, copy: Arc<MetaCopy>) -> Load {
        let ((sender, receiver), mut rows) = (oneshot::channel(), self.rows(&copy));
        let env = self.shared.env();
        rows.options.deadline = env.now().after(self.shared.parts.config.limits.deadline_max);
        env.spawner.spawn_local(Box::pin(async move {
            let loaded = rows.load().await;
            let _ = sender.send(loaded.map(|state| _ = copy.apply(Some(state), Vec::new())));
        }));
        receiver.shared()
    }

    /// Commits the batch after the requests that already wait for the turn have joined it. The commit
    /// outlives its callers and their deadlines: one that stops half way can leave `head` locked.
    fn start_commit(&self, copy: Arc<MetaCopy>) -> Outcome {
        let (sender, receiver) = oneshot::channel();
        let (shared, mut rows) = (self.shared.clone(), self.rows(&copy));
        let deadline = shared.env().now().after(shared.parts.config.limits.deadline_default);
        rows.options.deadline = rows.options.deadline.max(deadline);
        self.shared.env().spawner.spawn_local(Box::pin(async move {
            let mut turn = copy.turn.lock().await;
            let round = turn.round.take().expect("invariant: only its commit ends this round");
            if round.batch.changes.iter().any(Change::is_bulky) {
                rows.options.deadline =
                    shared.env().now().after(shared.parts.config.limits.deadline_max);
            }
            let outcome = commit(&round, &copy, &rows, turn.has_lost).await;
            turn.has_lost = matches!(outcome, Ok(false));
            if matches!(outcome, Ok(true)) && copy.apply(None, round.batch.into_changes()) {
                announce(&shared);
            }
            let _ = sender.send(outcome);
        }));
        receiver.shared()
    }
}

fn timed_out() -> Status {
    Status::unavailable("etcdserver: request timed out")
}

/// Commits the round's batch, or keeps this node's place in the queue and returns false.
async fn commit(
    round: &Round,
    copy: &MetaCopy,
    rows: &Rows,
    has_lost: bool,
) -> Result<bool, Status> {
    let own = round.queue.iter().find(|it| it.is_own);
    let is_first = round.queue.first() == own;
    let next = copy.state.read().next_change();
    if is_first && rows.append(&next, &round.batch.changes, own.is_some()).await? {
        return Ok(true);
    }
    match own {
        None if is_first && !has_lost => {}
        None => rows.queue_up(round.now).await?,
        Some(it) if round.now.physical_ms() > it.renewed.physical_ms() + TICKET_TTL_MS / 3 => {
            rows.queue_up(it.since).await?;
        }
        Some(_) => rows.service.env().spawner.sleep(QUEUE_POLL).await,
    }
    Ok(false)
}
