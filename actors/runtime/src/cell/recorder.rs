//! The flight recorder: keeps an actor's most recent inputs for crash reports.
use super::tape::{Replayable, Tape};
use crate::env::Env;
use parking_lot::Mutex;
use serde::Serialize;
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

/// The names of an actor's recent inputs, and its tape if it writes one.
pub struct Recorder {
    capacity: usize,
    /// Boxed, because every sleeping actor has an empty recorder.
    content: Mutex<Option<Box<Content>>>,
}

#[derive(Default)]
struct Content {
    inputs: VecDeque<Recorded>,
    tape: Option<Tape>,
}

impl Recorder {
    /// Creates a recorder that keeps `capacity` inputs; 0 disables it.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { capacity, content: Mutex::default() }
    }

    /// Records an input, evicting the oldest if the buffer is full.
    #[inline]
    pub fn push(&self, recorded: Recorded) {
        if self.capacity == 0 {
            return;
        }
        let mut content = self.content.lock();
        let inputs = &mut content.get_or_insert_default().inputs;
        if inputs.len() == self.capacity {
            inputs.pop_front();
        }
        inputs.push_back(recorded);
    }

    /// Saves the state of the actor's core on the tape. Discards the tape and returns `false` if it
    /// does not fit.
    pub fn checkpoint(&self, env: &Env, core: &impl Serialize) -> bool {
        let mut content = self.content.lock();
        let tape = &mut content.get_or_insert_default().tape;
        tape.get_or_insert_with(|| {
            Tape::new(env.observer.tape_bytes.clone(), env.cells.recorder_bytes)
        });
        tape.take_if(|tape| !tape.checkpoint(core)).is_none()
    }

    /// Like [`Recorder::checkpoint`], for an event of at least `bytes` that follows one.
    pub fn append(&self, bytes: u64, event: &impl Serialize) -> bool {
        self.content.lock().as_mut().is_some_and(|content| {
            content.tape.take_if(|tape| !tape.append(bytes, event));
            content.tape.is_some()
        })
    }

    /// Returns a copy of the tape.
    #[must_use]
    pub fn replayable(&self) -> Option<Replayable> {
        self.content.lock().as_ref()?.tape.as_ref().map(Tape::content)
    }

    /// Discards the tape, which another incarnation cannot continue.
    pub fn discard_tape(&self) {
        self.content.lock().iter_mut().for_each(|content| content.tape = None);
    }

    /// Forgets all inputs and frees their memory.
    pub fn clear(&self) {
        *self.content.lock() = None;
    }

    /// Returns one line per input, oldest first.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let inputs = self.content.lock().as_ref().map(|it| it.inputs.clone());
        let line = |r: Recorded| {
            let ([a, b], millis) = (r.detail, r.at.since(Moment(0)).as_secs_f64() * 1e3);
            format!("{millis:>14.3} ms  generation {}  {} {a} {b}", r.generation, r.input)
        };
        inputs.unwrap_or_default().into_iter().map(line).collect()
    }
}
