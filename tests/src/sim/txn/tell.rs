//! Sends commands directly to a key's leader. Bypassing the service layer lets the caller control
//! the timing between commands.
use super::TxnClients;
use super::draw::Draw;
use crate::sim::checkers::order::Claim;
use crate::sim::log::Place;
use crate::sim::net::millis;
use std::time::Duration;
use troupe_actors::node::RegionService;
use troupe_types::error::RegionError;
use troupe_types::request::{AdminCommand, RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::txn::{TxnCommand, TxnReply, TxnResult};
use troupe_types::{Class, Key, NodeId, Peer, Region, StoreId, Term};

/// How a command ended.
pub(super) enum CommandOutcome {
    Answer(TxnResult),
    /// The command had no effect.
    NotDone,
    Unsure,
}

impl TxnClients {
    /// Sends `command` with a long backoff between attempts.
    pub(super) async fn send_with_backoff(
        &self,
        key: &Key,
        command: &TxnCommand,
        tries: u32,
    ) -> CommandOutcome {
        self.send_with_retries(key, command, (tries, millis(150))).await
    }

    /// Sends `command` to the leader for `key`, up to `tries` times until it gets a reply.
    pub(super) async fn send_with_retries(
        &self,
        key: &Key,
        command: &TxnCommand,
        (tries, pause): (u32, Duration),
    ) -> CommandOutcome {
        let mut may_have_arrived = false;
        for _ in 0..tries {
            match self.send_to_leader(key, command.clone()).await {
                Some(Ok(answer)) => {
                    let (name, at) = (command.name(), command.start_ts().unwrap_or_default());
                    let line = format_args!("{name} of {at} at {key:?}: {answer:?}");
                    self.world.log.note(Place::World, line);
                    // An earlier attempt may still be queued, and could run against a different state.
                    let is_open = may_have_arrived && matches!(command, TxnCommand::Prewrite(_));
                    return match answer {
                        Ok(TxnReply::Prewritten { .. }) => CommandOutcome::Answer(answer),
                        _ if is_open => CommandOutcome::Unsure,
                        _ => CommandOutcome::Answer(answer),
                    };
                }
                Some(Err(error)) => may_have_arrived |= error.class() != Class::Retry,
                None => may_have_arrived = true,
            }
            tokio::time::sleep(pause).await;
        }
        if may_have_arrived { CommandOutcome::Unsure } else { CommandOutcome::NotDone }
    }

    /// Sends `command` once. Returns `None` if the node crashes or times out.
    async fn send_to_leader(
        &self,
        key: &Key,
        command: TxnCommand,
    ) -> Option<Result<TxnResult, RegionError>> {
        const TIMEOUT: Duration = Duration::from_secs(2);
        let nobody = Some(Err(RegionError::StaleCommand));
        let Some(led) = self.newest_leader(key) else { return nobody };
        let Some((_, gate)) = self.world.door(led.node) else { return nobody };
        let request = led.request(RegionBody::Txn(Box::new(command)));
        let life = self.world.with_life(led.node, |life| {
            (life.stores.clone(), life.env.power.clone(), life.env.now().after(TIMEOUT))
        });
        let (stores, power, deadline) = life?;
        tokio::select! {
            biased;
            () = power.until_cut() => None,
            answer = gate.gated(async move { stores.serve(request, deadline).await }) => {
                Some(answer.map(|reply| match reply {
                    RegionReply::Txn(answer) => *answer,
                    other => panic!("unexpected command reply: {other:?}"),
                }))
            }
            () = tokio::time::sleep(TIMEOUT * 2) => None,
        }
    }

    /// Requests a leader transfer without waiting for the result.
    pub(super) fn order_transfer(&self, draw: &mut Draw, led: &RegionLeader) {
        let voters = led.shape.peers.iter().copied();
        let others: Vec<Peer> =
            voters.filter(|peer| peer.store != StoreId(led.node.get())).collect();
        if others.is_empty() {
            return;
        }
        let to = draw.one_of(&others);
        let life = self.world.with_life(led.node, |life| {
            (life.stores.clone(), life.gate.clone(), life.env.now().after(Duration::from_secs(2)))
        });
        let Some((stores, gate, deadline)) = life else { return };
        let request = led.request(RegionBody::Admin(AdminCommand::TransferLeader { to }));
        actix_rt::spawn(async move {
            let _ = gate.gated(async move { stores.serve(request, deadline).await }).await;
        });
    }

    /// Returns the leaseholder of the Region that contains `key`.
    pub(super) fn leader(&self, key: &Key) -> Option<RegionLeader> {
        self.led_by(key, |claim| claim.has_lease)
    }

    /// Returns the leader with the highest term, with or without a lease.
    pub(super) fn newest_leader(&self, key: &Key) -> Option<RegionLeader> {
        self.led_by(key, |claim| claim.leads)
    }

    fn led_by(&self, key: &Key, is_it: impl Fn(&Claim) -> bool) -> Option<RegionLeader> {
        let shape = self.world.shape_of(key)?;
        let claims = self.world.claims().into_iter();
        let claim = claims.filter(|claim| claim.region == shape.id && is_it(claim));
        let claim = claim.max_by_key(|claim| claim.term)?;
        Some(RegionLeader { node: NodeId(claim.store.get()), shape, term: claim.term })
    }
}

/// A Region's leader.
pub(super) struct RegionLeader {
    pub(super) node: NodeId,
    shape: Region,
    pub(super) term: Term,
}

impl RegionLeader {
    fn request(&self, body: RegionBody) -> RegionRequest {
        let target = RegionTarget { region: self.shape.id, epoch: self.shape.epoch };
        let store = StoreId(self.node.get());
        RegionRequest { store, target, body }
    }
}
