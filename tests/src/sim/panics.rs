//! Tells the panics of the code under test from injected ones, and keeps and checks recordings.
use super::world::World;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind, set_hook, take_hook};
use std::path::PathBuf;
use std::sync::Once;
use troupe_actors::replica::region_peer::replay::{Ending, replay};
use troupe_actors::runtime::observe::recording::{Archive, Recording};
use troupe_actors::runtime::supervision::life::panic_message;

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
    /// Location of this thread's last panic.
    static LAST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    /// The first panic on this thread that the simulator did not cause. Supervision would hide it.
    pub(super) static OWN_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    /// The recording of the actor that crashed from that panic, as the content of a file.
    pub(super) static RECORDING: RefCell<Option<Vec<u8>>> = const { RefCell::new(None) };
}

/// Runs `work`, and returns the message if it panics. Meanwhile, this thread's panics are noted but
/// not printed, because many are injected as faults.
pub fn catch_quietly<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = take_hook();
        set_hook(Box::new(move |info| if IS_QUIET.get() { note(info) } else { print(info) }));
    });
    let was_quiet = IS_QUIET.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_QUIET.set(was_quiet);
    result.map_err(|panic| panic_message(panic.as_ref()))
}

fn note(info: &PanicHookInfo<'_>) {
    LAST_PANIC.set(info.location().map(ToString::to_string));
    if info.location().is_some_and(|place| !place.file().starts_with("tests/")) {
        OWN_PANIC.set(OWN_PANIC.take().or_else(|| Some(info.to_string())));
    }
}

pub(super) fn verdict_of(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic_message(panic);
    LAST_PANIC.take().map_or_else(|| text.clone(), |place| format!("{text} ({place})"))
}

/// Keeps the first recording that follows a panic which the simulator did not cause.
pub(super) struct FirstCrash;

impl Archive for FirstCrash {
    fn save(&self, recording: Recording) -> std::io::Result<PathBuf> {
        self.save_later(recording);
        Ok(PathBuf::new())
    }

    fn save_later(&self, recording: Recording) {
        if OWN_PANIC.with_borrow(Option::is_some) {
            RECORDING.with_borrow_mut(|first| _ = first.get_or_insert_with(|| recording.encode()));
        }
    }
}

/// Checks that the tape of every replica replays exactly. Returns the number of steps.
pub(super) fn check_replays(world: &World) -> usize {
    let of_node = |node| world.with_life(node, |life| life.env.registry.list(0));
    let mut steps = 0;
    for actor in world.up().into_iter().filter_map(of_node).flatten() {
        let Some(tape) = actor.recorder.replayable() else { continue };
        let replayed = replay(&tape, false).expect("a tape can be read");
        let last = replayed.lines[replayed.lines.len().saturating_sub(30)..].join("\n");
        assert_eq!(replayed.ending, Ending::Complete, "{} replays exactly:\n{last}", actor.name);
        steps += replayed.steps;
    }
    steps
}
