//! The search for the PD leader: which node to try next and how to interpret its response. Pure.
use std::collections::HashSet;
use std::time::Duration;
use troupe_transport::TransportError;
use troupe_types::pd::{PdError, PdReply, PdRequest};

/// A node that may be the PD leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Target {
    Local,
    /// The node with this gRPC address.
    Remote(String),
}

/// What to do after an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send the request to this node.
    Ask(Target),
    /// There is no working cached leader: call [`Search::again`] with all addresses.
    AskAll,
    /// Every node has been tried: back off for about this long, then call [`Search::again`].
    Wait(Duration),
    /// Return this result to the caller.
    Answer(Result<PdReply, PdError>),
}

/// The state of one request's search for the leader.
#[derive(Debug)]
pub struct Search {
    own_address: String,
    /// The cached leader, which was tried before the first round.
    first: Option<Target>,
    /// Targets left in this round, in reverse order.
    left: Vec<Target>,
    /// Hints followed in this round. Limited, in case two nodes point at each other.
    hints: u32,
    rounds: u32,
    is_change: bool,
    /// An earlier attempt may have made the change, or may still make it.
    may_have_happened: bool,
    last: Option<PdError>,
}

/// Maximum number of leader hints to follow per round.
const MAX_HINTS: u32 = 4;
const WAIT_MIN: Duration = Duration::from_millis(10);
const WAIT_MAX: Duration = Duration::from_millis(200);

impl Search {
    /// Creates a search for `request` from the node at `own_address`.
    #[must_use]
    pub fn new(request: &PdRequest, own_address: &str) -> Self {
        Self {
            own_address: own_address.to_owned(),
            first: None,
            left: Vec::new(),
            hints: 0,
            rounds: 0,
            is_change: request.is_change(),
            may_have_happened: false,
            last: None,
        }
    }

    /// Starts with the cached leader. This nearly always succeeds and avoids listing all nodes.
    pub fn begin(&mut self, remembered: Option<Target>) -> Step {
        self.first = remembered.clone();
        remembered.map_or(Step::AskAll, Step::Ask)
    }

    /// Starts a round that tries the cached leader, this node, then all `addresses`.
    pub fn again(&mut self, remembered: Option<&Target>, addresses: &[String]) -> Step {
        self.rounds += 1;
        self.hints = 0;
        let mut order: Vec<Target> = remembered.cloned().into_iter().collect();
        order.push(Target::Local);
        order.extend(addresses.iter().map(|address| self.target(address)));
        let mut seen: HashSet<Target> = self.first.take().into_iter().collect();
        order.retain(|target| seen.insert(target.clone()));
        order.reverse();
        self.left = order;
        self.next()
    }

    fn target(&self, address: &str) -> Target {
        if address == self.own_address { Target::Local } else { Target::Remote(address.to_owned()) }
    }

    fn next(&mut self) -> Step {
        match self.left.pop() {
            Some(target) => Step::Ask(target),
            None if self.rounds == 0 => Step::AskAll,
            None => Step::Wait(WAIT_MIN.saturating_mul(1 << self.rounds.min(10)).min(WAIT_MAX)),
        }
    }

    /// Handles the response from `asked`.
    pub fn answered(&mut self, asked: &Target, answer: Result<PdReply, PdError>) -> Step {
        match answer {
            Err(PdError::NotLeader { leader }) => {
                let hint = leader.as_deref().map(|address| self.target(address));
                self.last = Some(PdError::NotLeader { leader });
                match hint {
                    Some(target) if target != *asked && self.hints < MAX_HINTS => {
                        self.hints += 1;
                        self.left.retain(|other| *other != target);
                        Step::Ask(target)
                    }
                    Some(_) | None => self.next(),
                }
            }
            Err(PdError::Unavailable { .. }) => {
                self.last = answer.err();
                self.next()
            }
            Err(PdError::Unknown { why }) => self.not_answered(why),
            // The earlier attempt may have caused this rejection.
            Err(PdError::Refused { detail, .. }) if self.may_have_happened => {
                let why = format!("the retry was rejected: {detail}");
                Step::Answer(Err(PdError::Unknown { why }))
            }
            Err(PdError::Refused { .. }) | Ok(_) => Step::Answer(answer),
        }
    }

    /// Handles a transport error.
    pub fn failed(&mut self, asked: &Target, error: &TransportError) -> Step {
        let why = match asked {
            Target::Local => error.to_string(),
            Target::Remote(address) => format!("{address}: {error}"),
        };
        match error {
            TransportError::Broken { .. } => self.not_answered(why),
            TransportError::UnknownAddress
            | TransportError::Unreachable { .. }
            | TransportError::Refused { .. } => {
                self.last = Some(PdError::Unavailable { why });
                self.next()
            }
        }
    }

    /// Handles an attempt with an unknown outcome. Every PD request is safe to re-send.
    fn not_answered(&mut self, why: String) -> Step {
        self.may_have_happened = self.is_change;
        self.last = Some(PdError::Unavailable { why });
        self.next()
    }

    /// Returns the error to report once the deadline has passed.
    #[must_use]
    pub fn give_up(self) -> PdError {
        let why = match self.last {
            Some(PdError::Unavailable { why }) => why,
            _ => "no leader responded before the deadline".to_owned(),
        };
        match self.may_have_happened {
            true => PdError::Unknown { why },
            false => PdError::Unavailable { why },
        }
    }
}
