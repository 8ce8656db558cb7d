//! Plans the steps of an operator, and defines what each step does and when it is complete.
use super::tally::{Figures, Tally};
use troupe_types::pd::{OperatorRequest, RegionReport};
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::{Merge, Peer, PeerId, PeerRole, Region, RegionId, StoreId};

/// A step of an operator. It is re-sent on every leader report until a report shows it done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Add a replica that only receives the log.
    AddLearner(Peer),
    /// Wait until the replica has caught up.
    CatchUp(Peer),
    /// Turn a learner into a voter.
    Promote(Peer),
    /// Transfer leadership to any other healthy voter.
    LeaveLead(Peer),
    /// Transfer leadership to this voter.
    Lead(Peer),
    /// Promote the first peer and demote the second in one joint change.
    Swap(Peer, Peer),
    /// Turn a voter into a learner.
    Demote(Peer),
    Remove(Peer),
    /// Wait until the joint configuration is over. A new leader proposes its end again, so this
    /// leader makes way.
    LeaveJoint(Peer),
    /// Split off this many children. Carried out by [`super::splits`].
    Split(usize),
    /// Move the replicas of a source to the target's Stores. Carried out by [`super::merges`], like
    /// the next step.
    Gather(RegionId),
    Absorb(RegionId),
}

fn role(region: &Region, peer: Peer) -> Option<PeerRole> {
    region.peer(peer.id).map(|peer| peer.role)
}

impl Step {
    /// Returns whether `report` shows the step as complete.
    #[must_use]
    pub fn is_done(&self, report: &RegionReport) -> bool {
        let region = &report.region;
        match self {
            Self::AddLearner(peer) => role(region, *peer).is_some(),
            Self::CatchUp(peer) => {
                role(region, *peer).is_some()
                    && !report.pending.contains(&peer.id)
                    && !report.down.contains(&peer.id)
            }
            Self::Promote(peer) => {
                role(region, *peer) == Some(PeerRole::Voter) && !region.is_joint()
            }
            Self::LeaveLead(peer) => report.leader.id != peer.id,
            Self::Lead(peer) => report.leader.id == peer.id,
            Self::Swap(new, old) => {
                role(region, *new) == Some(PeerRole::Voter)
                    && role(region, *old) == Some(PeerRole::Learner)
                    && !region.is_joint()
            }
            Self::Demote(peer) => {
                role(region, *peer) == Some(PeerRole::Learner) && !region.is_joint()
            }
            Self::Remove(peer) => role(region, *peer).is_none() && !region.is_joint(),
            Self::LeaveJoint(_) => !region.is_joint(),
            Self::Split(_) | Self::Gather(_) | Self::Absorb(_) => false,
        }
    }

    /// Returns the leader's next command, or `None` to wait. A leader that is about to be demoted
    /// first transfers leadership to another healthy voter, if there is one.
    #[must_use]
    pub fn command(
        &self,
        report: &RegionReport,
        leader_cost: &dyn Fn(StoreId) -> LeaderCost,
    ) -> Option<AdminCommand> {
        if check_settled(&report.region).is_err() && !matches!(self, Self::LeaveJoint(_)) {
            return None;
        }
        let change = |changes: Vec<PeerChange>| Some(AdminCommand::ChangePeers { changes });
        let away = |old: &Peer| {
            let to = (report.leader.id == old.id)
                .then(|| next_leader(report, *old, leader_cost))
                .flatten();
            to.map(|to| AdminCommand::TransferLeader { to })
        };
        match self {
            Self::AddLearner(peer) => change(vec![PeerChange::AddLearner(*peer)]),
            Self::CatchUp(_) | Self::Split(_) | Self::Gather(_) | Self::Absorb(_) => None,
            Self::Promote(peer) => change(vec![PeerChange::AddVoter(voter(*peer))]),
            Self::LeaveLead(peer) | Self::LeaveJoint(peer) => away(peer),
            Self::Lead(peer) => Some(AdminCommand::TransferLeader { to: *peer }),
            Self::Swap(new, old) => away(old).or_else(|| {
                let out = PeerChange::AddLearner(learner(*old));
                change(vec![PeerChange::AddVoter(voter(*new)), out])
            }),
            // Other voters may have died since the operator was planned.
            Self::Demote(peer) if healthy_without(report, *peer) < quorum_without_one(report) => {
                None
            }
            Self::Demote(peer) => {
                away(peer).or_else(|| change(vec![PeerChange::AddLearner(learner(*peer))]))
            }
            Self::Remove(peer) => change(vec![PeerChange::Remove(learner(*peer))]),
        }
    }

    /// Returns a human-readable description.
    #[must_use]
    pub fn text(&self) -> String {
        match self {
            Self::AddLearner(p) => format!("add a learner on Store {}", p.store),
            Self::CatchUp(p) => {
                format!("wait until the learner on Store {} has caught up", p.store)
            }
            Self::Promote(p) => format!("make the learner on Store {} a voter", p.store),
            Self::LeaveLead(p) => format!("move leadership away from Store {}", p.store),
            Self::Lead(p) => format!("move leadership to Store {}", p.store),
            Self::Swap(new, old) => format!(
                "promote the replica on Store {} and demote the one on Store {}",
                new.store, old.store
            ),
            Self::Demote(p) => format!("make the voter on Store {} a learner", p.store),
            Self::Remove(p) => format!("remove the replica on Store {}", p.store),
            Self::LeaveJoint(_) => "leave the joint configuration".to_owned(),
            Self::Split(children) => format!("split into {} Regions", children + 1),
            Self::Gather(source) => format!("move Region {source} to the same Stores"),
            Self::Absorb(source) => format!("absorb Region {source}"),
        }
    }
}

fn voter(peer: Peer) -> Peer {
    Peer::voter(peer.id, peer.store)
}

fn learner(peer: Peer) -> Peer {
    Peer::learner(peer.id, peer.store)
}

/// Returns the voters that are neither down nor lagging.
pub(super) fn healthy(report: &RegionReport) -> impl Iterator<Item = Peer> {
    let voters = report.region.peers.iter().copied().filter(|p| p.role == PeerRole::Voter);
    voters.filter(|p| !report.down.contains(&p.id) && !report.pending.contains(&p.id))
}

/// The cost of placing a Region's leader on a Store. Fields are compared in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderCost {
    /// The Store is silent or cannot write, so a transfer would fail.
    pub is_unavailable: bool,
    /// The Store should lead nothing.
    pub is_shunned: bool,
    /// The disk is full or nearly full.
    pub is_full: bool,
    /// There is no space to create a snapshot of the Region.
    pub lacks_room: bool,
    /// The Region's rule, or distance, wants its leader elsewhere.
    pub is_second_choice: bool,
    /// A transfer to the Store has just failed, or balancing has just taken the leader from it.
    pub is_cooling_down: bool,
    /// How many Regions the Store leads.
    pub leaders: i64,
}

/// Returns the successor to `old`: the healthy voter whose Store has the lowest cost.
pub(super) fn next_leader(
    report: &RegionReport,
    old: Peer,
    leader_cost: &dyn Fn(StoreId) -> LeaderCost,
) -> Option<Peer> {
    let others = healthy(report).filter(|peer| peer.id != old.id);
    others.min_by_key(|peer| (leader_cost(peer.store), peer.store))
}

/// Why a request cannot be planned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The Region is in a joint configuration.
    #[error("the Region has a membership change in progress")]
    Joint,
    #[error("the Region has a merge in progress")]
    Merging,
    /// The Store has no replica to remove or move.
    #[error("the Region has no replica on Store {0}")]
    NoReplica(StoreId),
    /// Two replicas must not share a Store.
    #[error("the Region already has a replica on Store {0}")]
    HasReplica(StoreId),
    /// Only a healthy voter can lead.
    #[error("the replica on Store {0} is down, lagging or not a voter")]
    NotHealthy(StoreId),
    /// The remaining voters could not survive another failure.
    #[error("{healthy} healthy voters would remain; {needed} are needed to survive a failure")]
    BelowQuorum {
        /// Healthy voters that would remain.
        healthy: usize,
        needed: usize,
    },
}

/// Returns the steps for `request`. `new_peer` is the id to use if a replica is added, and `voters`
/// is the number that the Region's rule asks for.
pub fn plan(
    request: &OperatorRequest,
    report: &RegionReport,
    new_peer: PeerId,
    voters: usize,
) -> Result<Vec<Step>, PlanError> {
    let region = &report.region;
    if *request != OperatorRequest::FinishJoint {
        check_settled(region)?;
    }
    let demote = |old: Peer| {
        // With fewer than three voters, a rule accepts that a failure stops the Region.
        let all = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count();
        if all <= voters || healthy_without(report, old) + 1 < all {
            check_quorum(report, old)?;
        }
        Ok(vec![Step::LeaveLead(old), Step::Demote(old)])
    };
    match request {
        OperatorRequest::FinishJoint => Ok(vec![Step::LeaveJoint(report.leader)]),
        OperatorRequest::AddLearner { store } => match region.peer_on(*store) {
            Some(old) if old.role == PeerRole::Voter => demote(old),
            Some(_) => Err(PlanError::HasReplica(*store)),
            None => plan_add(region, *store, new_peer).map(|(steps, _)| steps),
        },
        OperatorRequest::AddPeer { store } => {
            let (mut steps, new) = plan_add(region, *store, new_peer)?;
            steps.push(Step::Promote(new));
            Ok(steps)
        }
        OperatorRequest::RemovePeer { store } => {
            let old = region.peer_on(*store).ok_or(PlanError::NoReplica(*store))?;
            if old.role == PeerRole::Learner {
                return Ok(vec![Step::Remove(old)]);
            }
            Ok([demote(old)?, vec![Step::Remove(old)]].concat())
        }
        OperatorRequest::MovePeer { from, to } => plan_move(report, *from, (*to, new_peer)),
        OperatorRequest::TransferLeader { store } => {
            let peer = region.peer_on(*store).ok_or(PlanError::NoReplica(*store))?;
            let is_healthy = healthy(report).any(|other| other.id == peer.id);
            let done = Ok(vec![Step::Lead(peer)]);
            if is_healthy { done } else { Err(PlanError::NotHealthy(*store)) }
        }
        OperatorRequest::Split { keys, .. } => Ok(vec![Step::Split(keys.len())]),
        OperatorRequest::Merge { source } => Ok(vec![Step::Gather(*source), Step::Absorb(*source)]),
    }
}

/// What an operator has yet to add to, or take from, each Store.
pub type Influence = Vec<(StoreId, Tally)>;

/// Returns the influence of `steps` after the first `done`, on a Region with `figures` that is led
/// from `leader`. Only an operator that `is_limited` counts towards the Stores' limits.
#[must_use]
pub fn influence(
    (steps, done): (&[Step], usize),
    leader: StoreId,
    figures: Figures,
    is_limited: bool,
) -> Influence {
    let (none, one) = (Tally::default(), i64::from(is_limited));
    let arrival = steps.iter().find_map(|step| match step {
        Step::CatchUp(peer) => Some((peer.store, Tally { arriving: 1, ..none })),
        _ => None,
    });
    let change = Tally { changes: if arrival.is_some() { 0 } else { one }, ..none };
    let of_step = |step: &Step| match *step {
        Step::AddLearner(new) => vec![(new.store, figures.replica())],
        Step::CatchUp(new) => {
            vec![
                (new.store, Tally { receiving: one, ..none }),
                (leader, Tally { sending: one, ..none }),
            ]
        }
        Step::Lead(next) if next.store != leader => {
            vec![(next.store, figures.leader() + change), (leader, -figures.leader() + change)]
        }
        Step::LeaveLead(old) if old.store == leader => vec![(leader, -figures.leader())],
        Step::Remove(old) => vec![(old.store, -figures.replica() + change)],
        _ => Vec::new(),
    };
    steps[done..].iter().flat_map(of_step).chain(arrival).collect()
}

/// Checks that no change is under way that would make the leader refuse another.
pub fn check_settled(region: &Region) -> Result<(), PlanError> {
    match region.merge {
        _ if region.is_joint() => Err(PlanError::Joint),
        Merge::None | Merge::Fenced(_) => Ok(()),
        _ => Err(PlanError::Merging),
    }
}

/// Plans adding a replica to `store`, reusing any learner left there by an earlier operator.
fn plan_add(
    region: &Region,
    store: StoreId,
    new_peer: PeerId,
) -> Result<(Vec<Step>, Peer), PlanError> {
    match region.peer_on(store) {
        Some(left) if left.role == PeerRole::Learner => Ok((vec![Step::CatchUp(left)], left)),
        Some(_) => Err(PlanError::HasReplica(store)),
        None => {
            let new = Peer::learner(new_peer, store);
            Ok((vec![Step::AddLearner(new), Step::CatchUp(new)], new))
        }
    }
}

fn plan_move(
    report: &RegionReport,
    from: StoreId,
    (to, new_peer): (StoreId, PeerId),
) -> Result<Vec<Step>, PlanError> {
    let old = report.region.peer_on(from).ok_or(PlanError::NoReplica(from))?;
    if from == to {
        return plan_rebuild(report, old, new_peer);
    }
    let (mut steps, new) = plan_add(&report.region, to, new_peer)?;
    let voters = report.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count();
    match (old.role, voters) {
        (PeerRole::Learner, _) => {}
        // The sole voter is the leader, so promote the new replica before transferring leadership.
        (_, 1) => {
            steps.extend([Step::Promote(new), Step::LeaveLead(old), Step::Demote(old)]);
        }
        _ => steps.extend([Step::LeaveLead(old), Step::Swap(new, old)]),
    }
    steps.push(Step::Remove(old));
    Ok(steps)
}

/// Plans an in-place rebuild. A Store holds one replica per Region, so `old` is removed first.
fn plan_rebuild(
    report: &RegionReport,
    old: Peer,
    new_peer: PeerId,
) -> Result<Vec<Step>, PlanError> {
    let new = Peer::learner(new_peer, old.store);
    let arrival = [Step::Remove(old), Step::AddLearner(new), Step::CatchUp(new)];
    if old.role == PeerRole::Learner {
        return Ok(arrival.to_vec());
    }
    check_quorum(report, old)?;
    let mut steps = vec![Step::LeaveLead(old), Step::Demote(old)];
    steps.extend(arrival);
    steps.push(Step::Promote(new));
    Ok(steps)
}

/// Checks that the healthy voters other than `old` could survive another failure. If `old` is
/// itself unhealthy, they only need to form a quorum.
fn check_quorum(report: &RegionReport, old: Peer) -> Result<(), PlanError> {
    let is_healthy = healthy(report).any(|peer| peer.id == old.id);
    let needed = quorum_without_one(report) + usize::from(is_healthy);
    let healthy = healthy_without(report, old);
    if healthy < needed { Err(PlanError::BelowQuorum { healthy, needed }) } else { Ok(()) }
}

/// Counts the healthy voters other than `old`.
fn healthy_without(report: &RegionReport, old: Peer) -> usize {
    healthy(report).filter(|peer| peer.id != old.id).count()
}

/// Returns the quorum size after removing one voter.
fn quorum_without_one(report: &RegionReport) -> usize {
    let voters = report.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count();
    voters.saturating_sub(1) / 2 + 1
}
