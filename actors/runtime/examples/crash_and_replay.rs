//! A supervised actor crashes and is restarted. Its recording then reproduces the crash.
//!
//! Run it with `cargo run -p troupe-runtime --example crash_and_replay`. It prints the same panic
//! twice: once from the actor, and once from the replay.
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::tape::Replayable;
use troupe_runtime::cell::{ActorBehavior, Cx, Delivery, Message, ReplyTo};
use troupe_runtime::env::{CellOptions, Env};
use troupe_runtime::observe::Observer;
use troupe_runtime::observe::recording::{Archive, Recording};
use troupe_runtime::real_env::real_env;
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::start_service;
use troupe_types::codec;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The core makes all decisions. It is pure, so the same inputs always have the same effect.
#[derive(Serialize, Deserialize)]
struct Core {
    value: u64,
}

impl Core {
    /// Has a bug: nothing checks for zero.
    fn divide(&mut self, by: u64) -> u64 {
        self.value /= by;
        self.value
    }
}

struct Divide {
    by: u64,
    reply: ReplyTo<u64>,
}

impl Message for Divide {
    fn label(&self) -> (&'static str, Delivery) {
        ("Divide", Delivery::Ask)
    }
}

/// The actor only records its inputs and passes them to the core.
struct Divider(Core);

impl ActorBehavior for Divider {
    const KIND: &'static str = "divider";
    type Message = Divide;

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        cx.entry().recorder.checkpoint(cx.env(), &self.0);
    }

    fn on(&mut self, Divide { by, reply }: Divide, cx: &mut Cx<'_, Self>) {
        // Record first, so that the tape includes an input that crashes the core.
        cx.entry().recorder.append(0, &by);
        reply.send(self.0.divide(by));
    }
}

/// Gets a recording from the supervisor after each crash. A node writes them to its data directory.
struct Crashes(mpsc::Sender<Recording>);

impl Archive for Crashes {
    fn save(&self, _: Recording) -> std::io::Result<PathBuf> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    fn save_later(&self, recording: Recording) {
        let _ = self.0.send(recording);
    }
}

async fn run(env: Env, mut say: impl FnMut(String)) -> Result<()> {
    let (crashes, recordings) = mpsc::channel();
    let observer = Observer::new(Arc::default(), Some(Arc::new(Crashes(crashes))));
    let env = env.with(|it| it.observer = Arc::new(observer));

    // Every incarnation is built anew. A replica would read its state from disk here.
    let build = |_| Divider(Core { value: 100 });
    let slot = MailboxSlot::empty();
    let child = start_service(&env, (ActorId(0), "divider".to_owned()), slot.clone(), build);
    for by in [2, 5, 0, 4] {
        let mailbox = slot.wait(&env).await.ok_or("the actor is down")?;
        let generation = mailbox.entry().generation();
        let (reply, answer) = ReplyTo::channel();
        mailbox.tell(Divide { by, reply }).map_err(|(refused, _)| refused)?;
        say(match answer.await {
            Ok(value) => format!("generation {generation} divides by {by}: {value}"),
            Err(_) => format!("generation {generation} divides by {by} and crashes"),
        });
    }
    child.stop();
    replay(&recordings.try_recv()?.tape.ok_or("the recording has no tape")?, say)
}

/// Needs only the core: no actor, clock or thread.
fn replay(tape: &Replayable, mut say: impl FnMut(String)) -> Result<()> {
    let mut core: Core = codec::take(&mut &tape.checkpoint[..])?;
    let mut events = &tape.events[..];
    while !events.is_empty() {
        let by = codec::take(&mut events)?;
        say(match std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| core.divide(by))) {
            Ok(value) => format!("the replay divides by {by}: {value}"),
            Err(_) => format!("the replay divides by {by} and crashes"),
        });
    }
    Ok(())
}

fn main() -> Result<()> {
    let env = real_env(CellOptions::default(), 1024);
    actix_rt::System::new().block_on(run(env, |line| println!("{line}")))
}

#[test]
fn the_actor_restarts_and_the_replay_crashes_at_the_same_input() {
    actix_rt::System::new().block_on(async {
        tokio::time::pause();
        let mut lines = Vec::new();
        run(real_env(CellOptions::default(), 1024), |line| lines.push(line)).await.unwrap();
        let expected = [
            "generation 1 divides by 2: 50",
            "generation 1 divides by 5: 10",
            "generation 1 divides by 0 and crashes",
            "generation 2 divides by 4: 25",
            "the replay divides by 2: 50",
            "the replay divides by 5: 10",
            "the replay divides by 0 and crashes",
        ];
        assert_eq!(lines, expected);
    });
}
