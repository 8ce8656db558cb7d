//! One-shot transactions. A request with an idempotency key is retried through other nodes until
//! it commits or is permanently rejected. It is sometimes resent even then, or sent through two
//! nodes concurrently.
use super::draw::Draw;
use super::{CallOutcome, TxnClients, fate_of, key};
use crate::sim::checkers::txn::once::Attempt;
use crate::workload::txn::Fate;
use bytes::Bytes;
use troupe_actors::client::kv_service::{CallOptions, KvService};
use troupe_types::txn::session::{Idempotency, OneShot, OneShotOutcome, TxnOp};
use troupe_types::{Code, NodeId};

/// Maximum attempts per request.
const ATTEMPTS: u32 = 4;
/// Number of *seats*: keys that clients compete to insert and delete.
const SEATS: u64 = 2;

/// Outcome of one attempt.
struct Sent {
    fate: Fate,
    outcome: Option<OneShotOutcome>,
    /// Rejected because of the stored data. With an idempotency key, this binds all attempts.
    is_refused: bool,
}

impl Sent {
    fn lost(fate: Fate) -> Self {
        Self { fate, outcome: None, is_refused: false }
    }
}

impl TxnClients {
    /// Claims a possibly occupied seat, or vacates one. The idempotency checker catches a claim
    /// that commits despite being permanently rejected.
    pub(super) async fn seat_step(&self, client: u32, draw: &mut Draw) {
        let seat = key("seat", u32::try_from(draw.below(SEATS)).unwrap());
        let invoked = self.book.borrow_mut().tick();
        let mut request = OneShot { settings: self.settings(draw), ..OneShot::default() };
        if draw.percent(50) {
            request.then = vec![TxnOp::Delete { key: seat }];
        } else {
            let value = Bytes::from(client.to_string());
            request.then = vec![TxnOp::Insert { key: seat, value, ttl_ms: None }];
            let key = format!("seat-{client}-{invoked}");
            request.idempotency = Some(Idempotency { key, fingerprint: invoked });
        }
        let (fate, _) = self.send(draw, &request).await;
        self.book.borrow_mut().count(fate);
    }

    /// Sends `request`, with retries if it has an idempotency key.
    pub(super) async fn send(
        &self,
        draw: &mut Draw,
        request: &OneShot,
    ) -> (Fate, Option<OneShotOutcome>) {
        if request.idempotency.is_none() {
            let node = self.node(draw);
            let sent = self.send_through(node, draw, request).await;
            return (sent.fate, sent.outcome);
        }
        let (mut fate, mut known) = (Fate::Failed, None);
        let mut is_refused = false;
        for _ in 0..ATTEMPTS {
            let node = self.node(draw);
            let sent = match draw.percent(10) {
                true => self.send_twice(node, draw, request).await,
                false => {
                    let sent = self.send_through(node, draw, request).await;
                    self.note_attempt(request, &sent);
                    sent
                }
            };
            is_refused |= sent.is_refused;
            fate = match (fate, sent.fate) {
                (Fate::Committed, _) | (_, Fate::Committed) => Fate::Committed,
                // After a permanent rejection, no earlier attempt can commit.
                _ if is_refused => Fate::Failed,
                (Fate::Unknown, _) | (_, Fate::Unknown) => Fate::Unknown,
                (Fate::Failed, Fate::Failed) => Fate::Failed,
            };
            known = known.or(sent.outcome);
            if (fate == Fate::Committed || is_refused) && !draw.percent(30) {
                break;
            }
            tokio::time::sleep(draw.ms(1, 400)).await;
        }
        (fate, known)
    }

    /// Sends `request` through two nodes concurrently. At most one may execute it.
    async fn send_twice(&self, node: NodeId, draw: &mut Draw, request: &OneShot) -> Sent {
        let other = self.node(draw);
        let mut fork = draw.fork();
        let (one, two) = tokio::join!(
            self.send_through(node, draw, request),
            self.send_through(other, &mut fork, request)
        );
        let repeated = |sent: &Sent| sent.outcome.as_ref().is_some_and(|outcome| outcome.repeated);
        // The real order is unknown, but the attempt marked as repeated must have come second.
        let in_order = if repeated(&one) { [two, one] } else { [one, two] };
        if in_order.iter().any(|sent| sent.fate != Fate::Committed) {
            // An attempt that got no reply may have been the first.
            self.note_attempt(request, &Sent::lost(Fate::Unknown));
        }
        in_order.iter().for_each(|sent| self.note_attempt(request, sent));
        let [first, second] = in_order;
        let first_tells = first.fate == Fate::Committed || first.is_refused;
        if first_tells || (second.fate == Fate::Failed && !second.is_refused) {
            first
        } else {
            second
        }
    }

    fn note_attempt(&self, request: &OneShot, sent: &Sent) {
        let Some(idempotency) = &request.idempotency else { return };
        let outcome = sent.outcome.as_ref();
        self.book.borrow_mut().sent(Attempt {
            key: idempotency.key.clone(),
            fate: sent.fate,
            commit_ts: outcome.map(|outcome| outcome.commit_ts),
            succeeded: outcome.is_some_and(|outcome| outcome.succeeded),
            repeated: outcome.is_some_and(|outcome| outcome.repeated),
            is_refused: sent.is_refused,
        });
    }

    async fn send_through(&self, node: NodeId, draw: &mut Draw, request: &OneShot) -> Sent {
        let request = request.clone();
        let is_up = self.world.door(node).is_some();
        let call = |service: KvService, options: CallOptions| async move {
            service.txn_once(request, &options).await
        };
        match self.through(node, draw, call).await {
            CallOutcome::Answer(outcome) => {
                Sent { fate: Fate::Committed, outcome: Some(outcome), is_refused: false }
            }
            CallOutcome::Refused(error) => {
                self.note(node, format_args!("transaction rejected: {error}"));
                let is_refused = matches!(
                    error.code,
                    Code::AlreadyExists
                        | Code::AssertionFailed
                        | Code::NotAnInteger
                        | Code::TooLarge
                );
                Sent { fate: fate_of(&error), outcome: None, is_refused }
            }
            CallOutcome::Lost if is_up => Sent::lost(Fate::Unknown),
            CallOutcome::Lost => Sent::lost(Fate::Failed),
        }
    }
}
