//! Rotates a running node's keys, rewrites the files that are still plain, and reports on both.
//!
//! All of that blocks, on a command or on the disk, so it has a thread of its own.
use super::super::BootConfig;
use super::super::disks::Disk;
use crate::keys;
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;
use tokio::sync::watch;
use troupe_actors::runtime::env::Clock;
use troupe_actors::runtime::real_env::SystemClock;
use troupe_http_api::{Sample, SampleKind};
use troupe_storage::encryption::{Encryption, KeyError, KeySource, KeyStatus, MasterKeys, Usage};
use troupe_storage::engine::rocks::RocksEngine;
use troupe_types::{Moment, StoreId};

/// A command runs, and a converted directory is surveyed, only in one of this many rounds.
const RARELY: u64 = 30;
/// A survey reads every file's header. A converted directory then rests this many times as long.
const REST_IN_SURVEYS: u32 = 100;
/// A round rewrites files for at most this many times the pause between rounds.
const WORK_IN_PAUSES: u32 = 3;

/// Dropping it ends the thread.
pub(in super::super) struct Keeper {
    _stop: Sender<()>,
    pub report: Report,
}

/// The latest state of each encrypted Store.
#[derive(Clone)]
pub(in super::super) struct Report(watch::Receiver<Vec<State>>);

#[derive(Clone)]
struct State {
    store: StoreId,
    keys: KeyStatus,
    /// Missing until the first survey.
    usage: Option<Usage>,
    /// Why the last check of the keys failed.
    failure: Option<String>,
}

struct Directory {
    folder: PathBuf,
    encryption: Encryption,
    engine: Weak<RocksEngine>,
    rests_until: Moment,
    state: State,
}

struct Work {
    source: KeySource,
    lifetime: Duration,
    pause: Duration,
    directories: Vec<Directory>,
    stop: Receiver<()>,
    report: watch::Sender<Vec<State>>,
}

impl Keeper {
    /// Starts the thread if encryption is on. `stores` are those in `disks`.
    pub(in super::super) fn start(boot: &BootConfig, disks: &[Disk], stores: &[StoreId]) -> Self {
        let directory = |(disk, &store): (&Disk, _)| {
            let (folder, encryption) = (disk.disks.folder.clone(), disk.disks.engine.encryption());
            let state = State { store, keys: encryption.status()?, usage: None, failure: None };
            let (engine, rests_until) = (disk.engine.clone(), SystemClock.now());
            Some(Directory { folder, encryption, engine, rests_until, state })
        };
        let directories: Vec<_> = disks.iter().zip(stores).filter_map(directory).collect();
        let ((stopper, stop), (report, latest)) = (channel(), watch::channel(states(&directories)));
        if let Some(source) = keys::source(&boot.config.encryption) {
            let (lifetime, pause) =
                (boot.config.encryption.data_key_lifetime, boot.poll_interval());
            let work = Work { source, lifetime, pause, directories, stop, report };
            std::thread::spawn(move || work.run());
        }
        Self { _stop: stopper, report: Report(latest) }
    }
}

fn states(directories: &[Directory]) -> Vec<State> {
    directories.iter().map(|directory| directory.state.clone()).collect()
}

impl Work {
    fn run(mut self) {
        for round in 0.. {
            let is_rare = round % RARELY == 0;
            if is_rare || matches!(self.source, KeySource::File(_)) {
                let masters = self.fetch().map_err(|error| error.to_string());
                self.directories.iter_mut().for_each(|it| it.rotate(&masters, self.lifetime));
            }
            self.directories.iter_mut().for_each(|directory| directory.survey(is_rare));
            self.report.send_replace(states(&self.directories));
            self.directories.iter().for_each(|directory| self.convert(directory));
            if !self.wait(self.pause) {
                return;
            }
        }
    }

    /// Returns the master keys. One that is about to replace another has been confirmed.
    fn fetch(&self) -> Result<MasterKeys, KeyError> {
        let masters = self.source.read()?;
        if self.directories.iter().any(|it| it.state.keys.master_key != masters.ids()[0]) {
            self.source.confirm(&masters)?;
        }
        Ok(masters)
    }

    /// Rewrites plain files until the round's time is up, the disk is short of space or the node stops.
    fn convert(&self, directory: &Directory) {
        let end = SystemClock.now().after(self.pause * WORK_IN_PAUSES);
        for file in directory.state.usage.iter().flat_map(|usage| &usage.plain_files) {
            if SystemClock.now() >= end || !self.wait(Duration::ZERO) {
                return;
            }
            match directory.rewrite(file) {
                Ok(true) => {}
                Ok(false) => return,
                Err(why) => tracing::warn!(why, file = %file.display(), "cannot encrypt a file"),
            }
        }
    }

    /// Returns `false` if the node has stopped.
    fn wait(&self, time: Duration) -> bool {
        self.stop.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    }
}

impl Directory {
    fn rotate(&mut self, masters: &Result<MasterKeys, String>, lifetime: Duration) {
        let (store, now) = (self.state.store, SystemClock.unix());
        let failure = match masters {
            Ok(keys) => self.encryption.rotate(keys, now, lifetime).err().map(|it| it.to_string()),
            Err(why) => Some(why.clone()),
        };
        if let Some(why) = failure.as_ref().filter(|_| failure != self.state.failure) {
            tracing::error!(%store, why, "cannot check or rotate the keys; the next start may fail");
        }
        self.state.failure = failure;
    }

    fn survey(&mut self, is_due: bool) {
        let State { store, keys, usage, .. } = &mut self.state;
        let rotated = self.encryption.status().filter(|it| it != keys);
        let (plain, start) = (usage.as_ref().map(|it| it.plain_bytes), SystemClock.now());
        if (is_due && start >= self.rests_until) || plain != Some(0) || rotated.is_some() {
            let found = usage.insert(self.encryption.usage(&self.folder));
            self.rests_until = start.after(SystemClock.now().since(start) * REST_IN_SURVEYS);
            if plain > Some(0) && found.plain_bytes == 0 {
                tracing::info!(%store, "all of the Store's data is encrypted");
            }
        }
        if let Some(rotated) = rotated {
            tracing::info!(%store, master_key = rotated.master_key, "rotated the keys");
            *keys = rotated;
        }
    }

    /// Returns `false` if the disk is short of space. A plain snapshot needs nothing: it is soon
    /// installed or removed.
    fn rewrite(&self, file: &Path) -> Result<bool, String> {
        match self.engine.upgrade().filter(|_| file.exists()) {
            None => Ok(true),
            Some(_) if file.starts_with(self.folder.join("recordings")) => {
                self.encryption.encrypt_file(file).map(|()| true).map_err(|it| it.to_string())
            }
            Some(engine) => engine.rewrite_table(file).map_err(|it| it.to_string()),
        }
    }
}

impl Report {
    /// Returns the metrics, from which `troupe ctl encryption` reads too.
    pub(in super::super) fn samples(&self) -> Vec<Sample> {
        let mut samples = Vec::new();
        for State { store, keys, usage, failure } in self.0.borrow().iter() {
            let mut add = |(name, help), label: Option<(&'static str, &str)>, value: u64| {
                let mut labels = vec![("store", store.to_string())];
                labels.extend(label.map(|(name, value)| (name, value.to_owned())));
                #[expect(
                    clippy::cast_precision_loss,
                    reason = "a metric is a floating point number"
                )]
                let value = value as f64;
                samples.push(Sample { name, help, kind: SampleKind::Gauge, labels, value });
            };
            let bytes =
                ("troupe_encryption_bytes", "Size of the files with users' data, by their key.");
            if let Some(usage) = usage {
                add(bytes, Some(("key", "none")), usage.plain_bytes);
                add(bytes, Some(("key", "earlier")), usage.earlier_key_bytes);
                add(bytes, Some(("key", "current")), usage.current_key_bytes);
            }
            let help =
                "When the Store's data key was created, as Unix time, and its master key's id.";
            let master = Some(("master_key", &*keys.master_key));
            add(("troupe_encryption_rotated_seconds", help), master, keys.rotated_at.get() / 1000);
            let help = "Whether the last check or rotation of the Store's keys failed.";
            add(("troupe_encryption_failed", help), None, failure.is_some().into());
        }
        samples
    }
}
