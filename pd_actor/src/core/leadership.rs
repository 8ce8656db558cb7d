//! Decides whether this node leads PD.
//!
//! A node tries to lead while its replica of the system Region leads under a valid lease. It reads
//! the claim row, writes the next claim on condition that the row is unchanged, and only then
//! loads all rows. An in-flight write from the previous leader either lands before the claim and
//! is loaded, or lands after it and is rejected. Every later write is conditional on the claim.
//! If the state becomes uncertain (a write with an unknown outcome, a new Raft term), the node
//! steps down and starts again from the stored rows.
use super::bootstrap::BootstrapPlan;
use super::rows::{self, Claim, LEADER, State};
use super::serving::Serving;
use super::standby::Standby;
use super::tso::Tso;
use super::view::View;
use super::writer::Writer;
use super::{EffectId, Input, Output, PdOptions, RequestId, Turn, WriteOutcome};
use crate::oracle::TsoOracle;
use bytes::Bytes;
use std::sync::Arc;
use troupe_types::codec;
use troupe_types::pd::{NodeInfo, PdError, PdReply, PdRequest};
use troupe_types::{Key, KeyRange, Moment, StoreId, Term};

/// The status of the system Region's replica on a local Store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalStatus {
    pub store: StoreId,
    /// If the replica is the leader: its term.
    pub leads: Option<Term>,
    /// gRPC address of the leader's node, if another replica is known to lead.
    pub leader: Option<String>,
}

/// A leadership term, or an attempt to start one.
#[derive(Debug)]
struct Tenure {
    store: StoreId,
    term: Term,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    ReadClaim { id: EffectId },
    WriteClaim { id: EffectId, claim: Claim },
    Load { id: EffectId, claim: Claim },
    Serving(Box<Serving>),
}

/// The Placement Driver of one node.
#[derive(Debug)]
pub struct Core {
    node: NodeInfo,
    options: PdOptions,
    plan: Option<BootstrapPlan>,
    oracle: Arc<TsoOracle>,
    tenure: Option<Tenure>,
    standby: Standby,
    leader: Option<String>,
    next_effect: EffectId,
    /// Set on stepping down; delays the next attempt until the next tick.
    is_backing_off: bool,
}

impl Core {
    /// Creates a follower. `plan` is set only on the first node of a new cluster.
    #[must_use]
    pub fn new(
        node: NodeInfo,
        options: PdOptions,
        plan: Option<BootstrapPlan>,
        oracle: Arc<TsoOracle>,
    ) -> Self {
        oracle.revoke();
        Self {
            node,
            options,
            plan,
            oracle,
            tenure: None,
            standby: Standby::default(),
            leader: None,
            next_effect: 1,
            is_backing_off: false,
        }
    }

    /// Returns whether this node leads PD and is serving requests.
    #[cfg(test)]
    #[must_use]
    pub fn is_serving(&self) -> bool {
        matches!(self.tenure, Some(Tenure { stage: Stage::Serving(_), .. }))
    }

    /// Returns the cluster as of `now`, if this node leads PD.
    #[must_use]
    pub fn view(&self, now: Moment) -> Option<View<'_>> {
        let Stage::Serving(serving) = &self.tenure.as_ref()?.stage else { return None };
        Some(serving.view(now))
    }

    fn serving(&mut self) -> Option<&mut Serving> {
        let Stage::Serving(serving) = &mut self.tenure.as_mut()?.stage else { return None };
        Some(serving)
    }

    /// Handles one input and appends the resulting outputs to `turn.out`.
    pub fn step(&mut self, input: Input, mut turn: Turn<'_>) {
        self.is_backing_off &= !matches!(input, Input::Tick);
        self.follow_lease(&mut turn);
        match input {
            Input::Tick => self.on_tick(&mut turn),
            Input::LocalStatus(status) => self.on_status(status, &mut turn),
            Input::RowsLoaded { id, rows } => self.on_rows(id, rows, &mut turn),
            Input::WriteDone { id, outcome } => self.on_write_done(id, outcome, &mut turn),
            Input::Reporting { store, asked } => {
                if let Some(serving) = self.serving() {
                    serving.on_reporting(store, asked);
                }
            }
            Input::Planned(plans) => {
                if let Some(serving) = self.serving() {
                    serving.on_planned(plans, &mut turn);
                }
            }
            Input::Configure(options) => {
                self.options = PdOptions::clone(&options);
                if let Some(serving) = self.serving() {
                    serving.configure(*options);
                }
            }
            Input::Request { id, request } => self.on_request(id, request, &mut turn),
        }
        if let Some(serving) = self.serving() {
            serving.finish(&mut turn);
        }
    }

    fn on_tick(&mut self, turn: &mut Turn<'_>) {
        let is_replaced = self.serving().is_some_and(|serving| serving.knows_all_routes());
        self.standby.on_tick(is_replaced, turn.now);
        if let Some(serving) = self.serving() {
            serving.on_tick(turn);
        }
    }

    fn follow_lease(&mut self, turn: &mut Turn<'_>) {
        let Some((store, term)) = turn.lease else { return };
        match &self.tenure {
            // Another node may have led in between.
            Some(tenure) if tenure.term != term => {
                self.step_down(true, turn);
                self.begin(store, term, turn);
            }
            None if !self.is_backing_off => self.begin(store, term, turn),
            Some(_) | None => {}
        }
    }

    fn on_status(&mut self, status: LocalStatus, turn: &mut Turn<'_>) {
        // The lease was read later than the status.
        if turn.lease.is_some() {
            return;
        }
        if status.leader.is_some() {
            self.leader = status.leader;
        }
        let is_over = |it: &Tenure| it.store == status.store && status.leads != Some(it.term);
        if self.tenure.as_ref().is_some_and(is_over) {
            self.step_down(true, turn);
        }
    }

    fn effect(&mut self) -> EffectId {
        self.next_effect += 1;
        self.next_effect - 1
    }

    fn begin(&mut self, store: StoreId, term: Term, turn: &mut Turn<'_>) {
        let id = self.effect();
        self.tenure = Some(Tenure { store, term, stage: Stage::ReadClaim { id } });
        turn.out.push(Output::LoadRows { id, store, range: rows::leader_range() });
    }

    fn on_rows(
        &mut self,
        id: EffectId,
        rows: Result<Vec<(Key, Bytes)>, String>,
        turn: &mut Turn<'_>,
    ) {
        let Some(tenure) = &self.tenure else { return };
        match (&tenure.stage, rows) {
            (Stage::ReadClaim { id: mine } | Stage::Load { id: mine, .. }, _) if *mine != id => {}
            (Stage::ReadClaim { .. } | Stage::Load { .. }, Err(why)) => {
                turn.note(format!("failed to load PD's rows: {why}"));
                self.step_down(false, turn);
            }
            (Stage::ReadClaim { .. }, Ok(rows)) => self.write_claim(&rows, turn),
            (Stage::Load { claim, .. }, Ok(rows)) => self.serve(*claim, &rows, turn),
            (Stage::WriteClaim { .. } | Stage::Serving(_), _) => {}
        }
    }

    fn write_claim(&mut self, rows: &[(Key, Bytes)], turn: &mut Turn<'_>) {
        let before = match rows::claim_of(rows) {
            Ok(before) => before,
            Err(bad) => {
                turn.note(format!("{bad}: {}", bad.source));
                return self.step_down(false, turn);
            }
        };
        let id = self.effect();
        let Some(tenure) = &mut self.tenure else { return };
        let number = before.as_ref().map_or(0, |(claim, _)| claim.number) + 1;
        let claim = Claim { node: self.node.id, number };
        turn.out.push(Output::WriteRows {
            id,
            store: tenure.store,
            expect: vec![(LEADER.into(), before.as_ref().map(|(_, row)| row.clone()))],
            rows: vec![rows::put(LEADER, &claim)],
        });
        tenure.stage = Stage::WriteClaim { id, claim };
    }

    fn on_write_done(&mut self, id: EffectId, outcome: WriteOutcome, turn: &mut Turn<'_>) {
        let Some(tenure) = &mut self.tenure else { return };
        match &mut tenure.stage {
            Stage::ReadClaim { .. } | Stage::Load { .. } => {}
            Stage::WriteClaim { id: mine, claim } => {
                if *mine == id {
                    let claim = *claim;
                    match outcome {
                        WriteOutcome::Done => self.load(claim, turn),
                        WriteOutcome::Rejected
                        | WriteOutcome::TryAgain
                        | WriteOutcome::Unknown { .. } => self.step_down(false, turn),
                    }
                }
            }
            Stage::Serving(serving) => {
                if !serving.awaits(id) {
                    return;
                }
                match outcome {
                    WriteOutcome::Done => serving.on_durable(turn),
                    WriteOutcome::TryAgain => serving.on_try_again(),
                    WriteOutcome::Rejected => self.step_down(false, turn),
                    WriteOutcome::Unknown { why } => {
                        turn.note(format!("the outcome of a write to PD's rows is unknown: {why}"));
                        self.step_down(true, turn);
                    }
                }
            }
        }
    }

    /// Loads all rows once the claim has committed, which invalidates every earlier claim.
    fn load(&mut self, claim: Claim, turn: &mut Turn<'_>) {
        let id = self.effect();
        let Some(tenure) = &mut self.tenure else { return };
        let store = tenure.store;
        tenure.stage = Stage::Load { id, claim };
        turn.out.push(Output::LoadRows { id, store, range: KeyRange::system() });
    }

    fn serve(&mut self, claim: Claim, rows: &[(Key, Bytes)], turn: &mut Turn<'_>) {
        let state = match State::load(rows) {
            Ok(state) => state,
            Err(bad) => {
                turn.note(format!("{bad}: {}", bad.source));
                return self.step_down(false, turn);
            }
        };
        let first_effect = self.next_effect;
        let Some(tenure) = &mut self.tenure else { return };
        let writer = Writer::new(tenure.store, codec::encode(&claim).into(), first_effect);
        let tso = Tso::new(
            self.oracle.clone(),
            tenure.term,
            &state,
            &self.options,
            (turn.now, turn.unix),
        );
        let mut serving = Serving::new(&self.node, self.options.clone(), state, writer, tso);
        serving.patrol.is_paced = self.standby.is_complete();
        serving.start(self.plan.as_ref(), turn);
        tenure.stage = Stage::Serving(Box::new(serving));
        self.leader = Some(self.node.grpc_address.clone());
        turn.note(format!("this node leads the Placement Driver (claim {})", claim.number));
    }

    fn on_request(&mut self, id: RequestId, request: PdRequest, turn: &mut Turn<'_>) {
        match (self.tenure.as_mut().map(|tenure| &mut tenure.stage), request) {
            (Some(Stage::Serving(serving)), request) => {
                serving.on_request(id, request, &self.standby, turn)
            }
            (_, PdRequest::CopyRoutes { regions }) => {
                self.standby.add(&regions, turn.now);
                turn.reply(id, Ok(PdReply::Done));
            }
            (Some(Stage::ReadClaim { .. } | Stage::WriteClaim { .. } | Stage::Load { .. }), _) => {
                let why = "this node is still taking over as leader".to_owned();
                turn.reply(id, Err(PdError::Unavailable { why }));
            }
            (None, _) => {
                turn.reply(id, Err(PdError::NotLeader { leader: self.leader.clone() }));
            }
        }
    }

    /// Stops leading or trying to lead. `is_unknown` means an in-flight write may still take effect.
    fn step_down(&mut self, is_unknown: bool, turn: &mut Turn<'_>) {
        self.is_backing_off = true;
        self.oracle.revoke();
        if self.leader.as_ref() == Some(&self.node.grpc_address) {
            self.leader = None;
        }
        let refusal = PdError::NotLeader { leader: self.leader.clone() };
        if let Some(Tenure { stage: Stage::Serving(serving), .. }) = self.tenure.take() {
            self.next_effect = serving.next_effect();
            turn.note("this node no longer leads the Placement Driver");
            let needs_standby = serving.needs_standby();
            let routes = serving.abandon(&refusal, is_unknown, turn);
            if needs_standby {
                self.standby.keep(routes, turn.now);
            }
        }
    }
}
