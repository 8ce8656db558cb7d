//! A Store's snapshot actor. See `mod.rs` for an overview and `core.rs` for the logic.
use super::core::{Input, Output, SnapshotCore, SnapshotOptions, Ticket};
use super::folders;
use super::folders::FoldersInUse;
use super::generate::{GenerateError, RegionData};
use super::messages::{GenerateSnapshot, NoSnapshot, SendSnapshot, SnapshotMessage};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx, Mailbox, Port};
use troupe_runtime::env::{Env, Worker};
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::{ChildHandle, start_service};
use troupe_storage::engine::KvEngine;
use troupe_storage::error::with_causes;
use troupe_transport::Transport;
use troupe_types::{RegionId, StoreId};

/// Dependencies of a Store's snapshot actor.
#[derive(Clone)]
pub struct SnapshotParts {
    pub env: Env,
    pub store: StoreId,
    pub engine: Arc<dyn KvEngine>,
    /// Generates snapshots; one or two threads.
    pub worker: Arc<dyn Worker>,
    pub transport: Arc<dyn Transport>,
    /// The Store's snapshot directory.
    pub folder: PathBuf,
    pub options: SnapshotOptions,
}

/// A handle to a Store's snapshot actor. It remains valid across restarts.
#[derive(Clone, Debug)]
pub struct SnapshotHandle {
    pub port: Port<SnapshotMessage>,
    /// Received snapshots that cleanup must not remove.
    pub in_use: FoldersInUse,
}

/// Starts a Store's snapshot actor under `parent`, on the caller's arbiter. The Store removes
/// [`folders::left_over`] first.
#[must_use]
pub fn start(parts: SnapshotParts, parent: ActorId) -> (SnapshotHandle, ChildHandle) {
    let slot = MailboxSlot::empty();
    let in_use = FoldersInUse::default();
    let handle = SnapshotHandle { port: slot.port(), in_use: in_use.clone() };
    let (env, name) = (parts.env.clone(), format!("store-{}/snapshot", parts.store));
    let build = move |_| SnapshotActor::new(parts.clone(), in_use.clone());
    (handle, start_service(&env, (parent, name), slot, build))
}

/// Generates, sends and cleans up a Store's snapshots.
pub struct SnapshotActor {
    core: SnapshotCore,
    parts: SnapshotParts,
    in_use: FoldersInUse,
    next: Ticket,
    generates: BTreeMap<Ticket, GenerateSnapshot>,
    sends: BTreeMap<Ticket, SendSnapshot>,
}

impl SnapshotActor {
    fn new(parts: SnapshotParts, in_use: FoldersInUse) -> Self {
        Self {
            core: SnapshotCore::new(parts.options),
            parts,
            in_use,
            next: 0,
            generates: BTreeMap::new(),
            sends: BTreeMap::new(),
        }
    }

    fn step(&mut self, input: Input, cx: &mut Cx<'_, Self>) {
        let mut outputs = Vec::new();
        self.core.step(cx.now(), input, &mut outputs);
        for output in outputs {
            self.perform(output, cx);
        }
    }

    /// Performs the side effect that the core requested.
    fn perform(&mut self, output: Output, cx: &mut Cx<'_, Self>) {
        match output {
            Output::Generate(ticket) => self.generate(ticket, cx),
            Output::Refuse(ticket) => {
                self.generates.remove(&ticket);
            }
            Output::Send(ticket, backoff) => self.send(ticket, backoff, cx),
            Output::Report(ticket, arrived) => {
                if let Some(ask) = self.sends.remove(&ticket) {
                    ask.reply.send(arrived);
                }
            }
            Output::Remove(name) => {
                folders::discard(&self.parts.env, self.parts.folder.join(name));
            }
        }
    }

    fn ticket(&mut self) -> Ticket {
        self.next += 1;
        self.next
    }

    fn generate(&mut self, ticket: Ticket, cx: &mut Cx<'_, Self>) {
        let Some(ask) = self.generates.remove(&ticket) else { return };
        let GenerateSnapshot { region, to, begun, reply } = ask;
        let (engine, folder) = (self.parts.engine.clone(), self.parts.folder.clone());
        let back = CompletionGuard { mailbox: cx.mailbox(), ticket };
        self.parts.worker.run(Box::new(move || {
            let _back = back;
            let made = RegionData::of(engine.as_ref(), region).and_then(|data| {
                data.check_size(engine.as_ref(), to.room)?;
                begun.send(data.index());
                data.export(engine.as_ref(), &folder)
            });
            reply.send(made.map_err(|error| classify_failure(region, &error)));
        }));
    }

    fn send(&mut self, ticket: Ticket, backoff: Duration, cx: &mut Cx<'_, Self>) {
        let Some(ask) = self.sends.get(&ticket) else { return };
        let (to, snapshot) = (ask.to, ask.snapshot.clone());
        let (env, transport) = (self.parts.env.clone(), self.parts.transport.clone());
        let sending = async move {
            if !backoff.is_zero() {
                env.spawner.sleep(backoff).await;
            }
            transport.send_snapshot(to, snapshot).await
        };
        cx.spawn(sending, move |actor, result, cx| {
            if let Err(error) = &result {
                tracing::warn!(store = %to, %error, "failed to send a snapshot");
            }
            actor.step(Input::Sent { ticket, arrived: result.is_ok() }, cx);
        });
    }
}

fn classify_failure(region: RegionId, error: &GenerateError) -> NoSnapshot {
    if let GenerateError::TooLarge { bytes } = error {
        // Debug level only: this may last for days, and the PD leader and `/v1/regions` report it.
        tracing::debug!(%region, %error, "skipped generating a snapshot");
        return NoSnapshot::TooLarge { bytes: *bytes };
    }
    tracing::warn!(%region, error = with_causes(error), "failed to generate a snapshot");
    let lacks_room = matches!(error, GenerateError::NoRoom { .. });
    if lacks_room { NoSnapshot::NoRoom } else { NoSnapshot::Failed }
}

/// Notifies the actor on drop that a job has finished, even if the job panics.
struct CompletionGuard {
    mailbox: Mailbox<SnapshotActor>,
    ticket: Ticket,
}

impl Drop for CompletionGuard {
    fn drop(&mut self) {
        // This fails only if this incarnation of the actor has stopped.
        let _ = self.mailbox.tell(SnapshotMessage::Core(Input::Generated(self.ticket)));
    }
}

/// Token of the only timer, which triggers a cleanup scan.
const CLEAN: u64 = 0;

impl ActorBehavior for SnapshotActor {
    const KIND: &'static str = "snapshot";
    type Message = SnapshotMessage;

    fn on(&mut self, message: SnapshotMessage, cx: &mut Cx<'_, Self>) {
        match message {
            SnapshotMessage::GenerateSnapshot(request) => {
                let (ticket, to) = (self.ticket(), request.to.clone());
                self.generates.insert(ticket, request);
                self.step(Input::Generate { ticket, to }, cx);
            }
            SnapshotMessage::SendSnapshot(request) => {
                let (ticket, to, is_donation) = (self.ticket(), request.to, request.is_donation);
                let name = request.snapshot.folder.file_name().unwrap_or_default();
                let folder = name.to_string_lossy().into_owned();
                self.sends.insert(ticket, *request);
                self.step(Input::Send { ticket, to, folder, is_donation }, cx);
            }
            SnapshotMessage::Core(listed @ Input::Listed { .. }) => {
                self.step(listed, cx);
                cx.wake_after(self.parts.options.cleanup_interval, CLEAN);
            }
            SnapshotMessage::Core(input) => self.step(input, cx),
        }
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        cx.wake_after(self.parts.options.cleanup_interval, CLEAN);
    }

    fn wake(&mut self, _token: u64, cx: &mut Cx<'_, Self>) {
        let (engine, folder) = (self.parts.engine.clone(), self.parts.folder.clone());
        let (mailbox, in_use) = (cx.mailbox(), self.in_use.clone());
        let may_remove = self.core.has_old_folder(cx.now());
        self.parts.worker.run(Box::new(move || {
            let listed = scan_directories(engine.as_ref(), &folder, &in_use, may_remove)
                .unwrap_or_else(|error| {
                    tracing::warn!(error, "cannot scan the snapshot directory");
                    Input::Listed { folders: Vec::new(), needed: BTreeSet::new() }
                });
            let _ = mailbox.tell(SnapshotMessage::Core(listed));
        }));
    }
}

fn scan_directories(
    engine: &dyn KvEngine,
    parent: &Path,
    in_use: &FoldersInUse,
    may_remove: bool,
) -> Result<Input, String> {
    // List the names first, so that a directory created in the meantime is never removed.
    let names = folders::list(parent).map_err(|error| error.to_string())?;
    let folders = names.iter().map(|it| (it.clone(), folders::bytes(&parent.join(it)))).collect();
    if !may_remove {
        // Finding out which directories are needed reads the state of every replica.
        return Ok(Input::Listed { folders, needed: names.into_iter().collect() });
    }
    // Order matters: a directory is released only after no row refers to it.
    let mut needed = in_use.list();
    needed.extend(folders::needed(engine).map_err(|error| with_causes(&error))?);
    Ok(Input::Listed { folders, needed })
}
