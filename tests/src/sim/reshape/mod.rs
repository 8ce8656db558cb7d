//! Splits and merges Regions at random moments, at keys that the workloads use.
//!
//! | file | subject |
//! |---|---|
//! | [`mod@self`] | how much a seed splits and merges |
//! | `moves` | the sequences of splits and merges |
//! | `blows` | faults aimed at the moments around a step |
mod blows;
mod moves;

pub use blows::Blow;
pub use moves::Move;

use super::clients::{CROWDED_KEYS, KEYS, crowded_key};
use super::faults::pick;
use super::injector::FaultInjector;
use super::net::millis;
use super::plan::one_of;
use super::txn;
use super::world::World;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{Key, KeyRange};

/// How a world splits and merges its Regions.
#[derive(Clone, Copy, Debug)]
pub struct Reshaping {
    /// What to do in the raw key space. Empty to leave it alone.
    pub raw: &'static [Move],
    /// What to do in the transactional key space.
    pub txn: &'static [Move],
    /// Maximum pause between two moves in one key space.
    pub pause_ms: u64,
    /// Percentage of changes that PD carries out. The others go straight to a leader.
    pub by_pd: u64,
    /// Percentage of slow transactions whose keys change their Region between two commands.
    pub under_commits: u64,
    /// Whether the cluster also splits and merges by itself, with tiny limits.
    pub is_automatic: bool,
    /// Faults to aim at steps. Empty for none.
    pub blows: &'static [Blow],
    /// Maximum pause between two blows.
    pub rest_ms: u64,
    /// How long the only faults are blows. Merges need every replica, so few of them complete once
    /// the random faults have begun.
    pub prelude: Duration,
}

impl Reshaping {
    /// No splits or merges.
    pub const NONE: Self = Self {
        raw: &[],
        txn: &[],
        pause_ms: 1_000,
        by_pd: 0,
        under_commits: 0,
        is_automatic: false,
        blows: &[],
        rest_ms: 2_000,
        prelude: Duration::ZERO,
    };

    /// Draws a seed's settings. One seed in eight keeps its Regions.
    pub(super) fn draw(rng: &mut dyn Rng) -> Self {
        if rng.between(0, 8) == 0 {
            return Self::NONE;
        }
        let one = pick(rng, Blow::ALL.len());
        Self {
            raw: Move::ALL,
            txn: Move::ALL,
            pause_ms: one_of(rng, &[200, 1_000, 1_000, 3_000]),
            by_pd: one_of(rng, &[0, 30, 30, 100]),
            under_commits: one_of(rng, &[0, 20, 50]),
            blows: one_of(rng, &[&[], Blow::ALL, Blow::ALL, &Blow::ALL[one..=one]]),
            rest_ms: one_of(rng, &[2_000, 6_000]),
            prelude: Duration::from_secs(one_of(rng, &[3, 12])),
            is_automatic: rng.between(0, 4) == 0,
        }
    }
}

/// Runs the splits and merges of one world.
pub struct Reshaper {
    world: Rc<World>,
    injector: Rc<FaultInjector>,
    plan: Reshaping,
    next_blow: Cell<Instant>,
    is_over: Cell<bool>,
}

impl Reshaper {
    /// Starts to split and merge as the world's plan says. Blows end when `injector` heals all faults.
    #[must_use]
    pub fn start(world: &Rc<World>, injector: &Rc<FaultInjector>) -> Rc<Self> {
        let plan = world.plan.reshaping;
        let this = Rc::new(Self {
            world: world.clone(),
            injector: injector.clone(),
            plan,
            next_blow: Cell::new(Instant::now()),
            is_over: Cell::new(false),
        });
        let raw = (0..KEYS).chain((0..CROWDED_KEYS).map(crowded_key)).map(World::key).collect();
        for (name, moves, keys) in [("raw", plan.raw, raw), ("txn", plan.txn, txn::busy_keys())] {
            let rng = world.rngs.rng(&format!("moves in the {name} space"));
            actix_rt::spawn(this.clone().keep_moving(moves, keys, rng));
        }
        actix_rt::spawn(this.clone().strike_after_steps());
        actix_rt::spawn(this.clone().check_routes());
        this
    }

    /// Starts no more moves.
    pub fn stop(&self) {
        self.is_over.set(true);
    }

    async fn keep_moving(self: Rc<Self>, moves: &[Move], keys: Vec<Key>, mut rng: Box<dyn Rng>) {
        while !moves.is_empty() && !self.is_over.get() {
            self.make(one_of(&mut *rng, moves), &keys, &mut *rng).await;
            tokio::time::sleep(millis(rng.between(10, self.plan.pause_ms))).await;
        }
    }

    async fn check_routes(self: Rc<Self>) {
        let mut rng = self.world.rngs.rng("routes");
        while !self.is_over.get() {
            let node = one_of(&mut *rng, &self.world.ids());
            let request = PdRequest::Regions { range: KeyRange::default(), limit: 1_000 };
            if let Some(PdReply::Routes(routes)) = self.world.ask_pd(node, request).await {
                let regions: Vec<_> = routes.into_iter().map(|route| route.region).collect();
                self.world.rows.watch().routed(&regions);
            }
            tokio::time::sleep(millis(rng.between(20, 400))).await;
        }
    }
}
