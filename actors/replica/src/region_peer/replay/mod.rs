//! Records a replica's last steps, and repeats them with the same core in another process.
//!
//! ```text
//!  tape:  checkpoint │ Input Outcome │ Input Outcome │ …
//!             │          │      └─ what the step read (log, support), and a digest of what it did
//!             │          └─ written before the step, which may never return
//!             └─ the whole core, including raft-rs
//! ```
//! A field added to the core is saved with it. Anything new that the core reads from outside must be
//! added to [`Event`]; `tests/simulated/replay.rs` fails otherwise.
mod describe;
mod record;

pub use record::StepRecorder;

use super::core::{Input, LogRead, RegionCore};
use crate::support::SupportView;
use describe::Transcript;
use serde::{Deserialize, Serialize};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use troupe_runtime::cell::tape::Replayable;
use troupe_runtime::supervision::life::panic_message;
use troupe_types::Moment;
use troupe_types::codec::{self, CodecError};

#[derive(Serialize, Deserialize)]
enum Event<I> {
    Input {
        now: Moment,
        shared_memory: u64,
        input: I,
    },
    Outcome {
        /// `None` if it has not changed.
        support: Option<SupportView>,
        reads: Vec<LogRead>,
        /// `None` if the step panicked.
        digest: Option<u64>,
    },
}

/// How a replay ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Every step did what it had done when it was recorded.
    Complete,
    /// The last step panicked with this message.
    Panicked(String),
    /// The last step had panicked when it was recorded, but did not now.
    Survived,
    /// The last step did something else than when it was recorded.
    Diverged,
    /// The last step was still running when the recording was saved, and was not repeated.
    Unfinished,
}

/// The result of a replay.
#[derive(Debug)]
pub struct Replay {
    /// The initial state, then each input with the changes and outputs that it caused.
    pub lines: Vec<String>,
    pub steps: usize,
    pub ending: Ending,
}

/// Steps a restored core through `tape`. The lines have no keys or values unless `shows_data`.
///
/// # Errors
/// Fails if the tape was written by a build with a different core.
pub fn replay(tape: &Replayable, shows_data: bool) -> Result<Replay, CodecError> {
    let mut core: RegionCore<()> = codec::take(&mut &tape.checkpoint[..])?;
    let mut transcript = Transcript::new(&core, shows_data);
    let mut events = &tape.events[..];
    let mut next = || -> Result<Option<Event<Input<()>>>, CodecError> {
        (!events.is_empty()).then(|| codec::take(&mut events)).transpose()
    };
    let ending = loop {
        let Some(Event::Input { now, shared_memory, input }) = next()? else {
            break Ending::Complete;
        };
        transcript.input(now, &input);
        let Some(Event::Outcome { support, reads, digest }) = next()? else {
            break Ending::Unfinished;
        };
        support.into_iter().for_each(|view| core.set_support_view(&Arc::new(view)));
        core.assume_shared_memory(shared_memory);
        core.replace_log_reads(Some(reads));
        let mut out = Vec::new();
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| core.step(now, input, &mut out))) {
            break Ending::Panicked(panic_message(panic.as_ref()));
        }
        transcript.outcome(&core, &out);
        match digest {
            None => break Ending::Survived,
            Some(recorded) if recorded != core.digest(&out) => break Ending::Diverged,
            Some(_) => {}
        }
    };
    Ok(Replay { lines: transcript.lines, steps: transcript.steps, ending })
}
