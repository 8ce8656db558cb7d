//! Writes a core's steps to its actor's tape.
use super::Event;
use crate::region_peer::core::{Input, LogRead, Output, RegionCore};
use crate::region_peer::{PeerMessage, RegionPeer, Waiter};
use crate::support::SupportView;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use troupe_runtime::cell::recorder::Recorder;
use troupe_runtime::cell::{Cx, Message as _};
use troupe_runtime::env::Env;
use troupe_runtime::registry::ActorEntry;
use troupe_types::StoreId;

/// A checkpoint is due after this many steps, or after inputs of this size.
const CHECKPOINT_STEPS: u32 = 256;
const CHECKPOINT_BYTES: u64 = 256 << 10;
/// No checkpoint is taken while the core holds more entries than this.
const MAX_CHECKPOINT_BYTES: u64 = 2 << 20;
/// Among thousands of replicas, tapes would cost a quarter of each write. So beyond this many on a node, only
/// replicas that have crashed get one.
const MAX_TAPES: usize = 64;

/// Steps a core, and records enough to repeat its last steps.
#[derive(Default)]
pub struct StepRecorder {
    /// False from an event that did not fit on the tape until the next checkpoint.
    is_recording: bool,
    is_in_batch: bool,
    steps_to_checkpoint: u32,
    bytes_since_checkpoint: u64,
    /// The view of support on the tape. It is narrowed to `stores`, because it grows with the cluster.
    view: Option<Arc<SupportView>>,
    stores: Vec<StoreId>,
}

impl StepRecorder {
    /// Calls [`RegionCore::step`] with the current time and an empty `out`.
    pub fn step(
        &mut self,
        core: &mut RegionCore<Waiter>,
        input: PeerMessage,
        out: &mut Vec<Output<Waiter>>,
        cx: &Cx<'_, RegionPeer>,
    ) {
        let (env, tape) = (cx.env(), &cx.entry().recorder);
        self.checkpoint_if_due(core, env, cx.entry());
        self.is_in_batch = !matches!(input, Input::Flush);
        let (now, shared_memory) = (env.now(), core.shared_memory());
        self.write(tape, input.bytes() as u64, &Event::Input { now, shared_memory, input: &input });
        if !self.is_recording {
            return core.step(now, input, out);
        }
        core.replace_log_reads(Some(Vec::new()));
        let stepped = catch_unwind(AssertUnwindSafe(|| core.step(now, input, out)));
        let reads = core.replace_log_reads(None).unwrap_or_default();
        let bytes = reads.iter().map(LogRead::bytes).sum();
        let (support, digest) =
            (self.changed_view(core), stepped.is_ok().then(|| core.digest(out)));
        self.write(tape, bytes, &Event::Outcome { support, reads, digest });
        stepped.unwrap_or_else(|panic| resume_unwind(panic));
    }

    fn checkpoint_if_due(&mut self, core: &RegionCore<Waiter>, env: &Env, actor: &ActorEntry) {
        self.steps_to_checkpoint = self.steps_to_checkpoint.saturating_sub(1);
        let is_large = self.bytes_since_checkpoint >= CHECKPOINT_BYTES;
        let is_due = self.steps_to_checkpoint == 0 || is_large;
        // A core that holds many entries is saved less often, so that it costs no more than its inputs.
        let affordable = self.bytes_since_checkpoint.clamp(CHECKPOINT_BYTES, MAX_CHECKPOINT_BYTES);
        if is_due && !self.is_in_batch && core.can_be_saved(affordable) {
            let may_record =
                self.is_recording || actor.restarts() > 0 || env.observer.tapes() < MAX_TAPES;
            let is_recording = may_record && actor.recorder.checkpoint(env, core);
            *self = Self { is_recording, steps_to_checkpoint: CHECKPOINT_STEPS, ..Self::default() };
            self.note_stores(core);
        }
    }

    /// `bytes` is the size of the keys and values in `event`, which are not copied if they cannot fit.
    fn write(&mut self, tape: &Recorder, bytes: u64, event: &Event<&PeerMessage>) {
        self.bytes_since_checkpoint += bytes;
        self.is_recording = self.is_recording && tape.append(bytes, event);
    }

    fn note_stores(&mut self, core: &RegionCore<Waiter>) {
        for store in core.known_stores() {
            if !self.stores.contains(&store) {
                self.stores.push(store);
                self.view = None;
            }
        }
    }

    fn changed_view(&mut self, core: &RegionCore<Waiter>) -> Option<SupportView> {
        self.note_stores(core);
        let view = core.support_view();
        let is_new = self.view.as_ref().is_none_or(|old| !Arc::ptr_eq(old, view));
        is_new.then(|| self.view.insert(view.clone()).narrowed_to(&self.stores))
    }
}
