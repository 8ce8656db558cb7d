//! The flight recorder: keeps an actor's most recent inputs for crash reports.
use parking_lot::Mutex;
use std::collections::VecDeque;
use troupe_types::{Generation, Moment};

/// An input that the actor handled.
#[derive(Clone, Copy, Debug)]
pub struct Recorded {
    pub at: Moment,
    pub generation: Generation,
    /// The message name, `flush` or `wake`.
    pub input: &'static str,
    /// See [`super::Message::detail`].
    pub detail: [u64; 2],
}

/// A ring buffer of recent inputs.
pub struct Recorder {
    capacity: usize,
    #[expect(clippy::box_collection, reason = "every sleeping actor has an empty recorder")]
    inputs: Mutex<Option<Box<VecDeque<Recorded>>>>,
}

impl Recorder {
    /// Creates a recorder that keeps `capacity` inputs; 0 disables it.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { capacity, inputs: Mutex::default() }
    }

    /// Records an input, evicting the oldest if the buffer is full.
    pub fn push(&self, recorded: Recorded) {
        if self.capacity == 0 {
            return;
        }
        let mut inputs = self.inputs.lock();
        let inputs = inputs.get_or_insert_default();
        if inputs.len() == self.capacity {
            inputs.pop_front();
        }
        inputs.push_back(recorded);
    }

    /// Forgets all inputs and frees their memory.
    pub fn clear(&self) {
        *self.inputs.lock() = None;
    }

    /// Returns one line per input, oldest first.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let inputs = self.inputs.lock().clone();
        let line = |r: Recorded| {
            let [a, b] = r.detail;
            format!("{:>14} ns  generation {}  {} {a} {b}", r.at.0, r.generation, r.input)
        };
        inputs.unwrap_or_default().into_iter().map(line).collect()
    }
}
