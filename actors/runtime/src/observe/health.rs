//! What a Store says about its health. Other Stores compare themselves with it, and the gateways
//! repeat its verdict.
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use troupe_types::StoreId;

/// The part of a Store that holds it up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Symptom {
    /// The node's threads are not given a processor.
    Cpu,
    /// Syncs of the Raft log.
    Log,
    /// Writes to the engine.
    Engine,
    /// Writes to the engine, which holds them back because its compactions are behind.
    Compactions,
    /// Reads that miss the engine's cache.
    Reads,
    /// Its answers to other Stores are late or lost.
    Network,
    /// Other Stores keep losing it and finding it again.
    Flapping,
    /// The node rejects writes for lack of memory.
    Memory,
}

impl Symptom {
    /// Returns its name in responses and logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Log => "log",
            Self::Engine => "engine",
            Self::Compactions => "compactions",
            Self::Reads => "reads",
            Self::Network => "network",
            Self::Flapping => "flapping",
            Self::Memory => "memory",
        }
    }
}

/// Why a Store should lead nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sickness {
    pub symptom: Symptom,
    /// The delay that it has had for some seconds, and that of its peers. Zero for a flapping Store.
    pub delay: Duration,
    pub normal: Duration,
    /// The symptom is gone, but it has come back before, so the Store is not trusted yet.
    pub is_past: bool,
}

impl fmt::Display for Sickness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_past {
            let cause = self.symptom.name();
            return write!(
                f,
                "it seems well again, but waits in case of another relapse ({cause})"
            );
        }
        let what = match self.symptom {
            Symptom::Cpu => "its threads wait for a processor for",
            Symptom::Log => "a sync of its Raft log takes",
            Symptom::Engine => "a write to its engine takes",
            Symptom::Compactions => "its compactions are behind, so a write to its engine takes",
            Symptom::Reads => "a read from its disk takes",
            Symptom::Network => "its answers to other nodes are lost, or late by",
            Symptom::Flapping => return f.write_str("it keeps going away and coming back"),
            Symptom::Memory => return f.write_str("it rejects writes for lack of memory"),
        };
        let [delay, normal] = [self.delay, self.normal].map(|it| it.as_secs_f64() * 1000.0);
        write!(f, "{what} {delay:.0} ms, where {normal:.1} ms is normal")
    }
}

/// How one Store's answers reach another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reception {
    /// How much later than usual they have been for some seconds.
    pub delay: Duration,
    /// One of them has recently been late or lost.
    pub is_in_doubt: bool,
    pub is_flapping: bool,
}

/// A Store's verdict on itself, and the figures that its peers need for theirs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthNote {
    /// Differs after a restart.
    pub life: u64,
    pub sickness: Option<Sickness>,
    /// The delays that it has recently had itself, which are therefore no sign of sickness in others.
    pub delays: BTreeMap<Symptom, Duration>,
    /// The Stores that it watches.
    pub watched: BTreeMap<StoreId, Reception>,
}

/// The latest notes of a node's Stores.
#[derive(Debug, Default)]
pub struct HealthBoard(Mutex<BTreeMap<StoreId, HealthNote>>);

impl HealthBoard {
    /// Replaces the note of `store`.
    pub fn post(&self, store: StoreId, note: HealthNote) {
        self.0.lock().insert(store, note);
    }

    /// Returns all notes.
    #[must_use]
    pub fn notes(&self) -> BTreeMap<StoreId, HealthNote> {
        self.0.lock().clone()
    }

    /// Returns the Stores that are sick.
    #[must_use]
    pub fn sick(&self) -> BTreeMap<StoreId, Sickness> {
        self.0.lock().iter().filter_map(|(store, note)| Some((*store, note.sickness?))).collect()
    }
}
