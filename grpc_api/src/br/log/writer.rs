//! Follows a task's changes from its checkpoint on, and stores them.
//!
//! One reader returns the changes of all Regions in commit order, so its position is the checkpoint, and
//! splits, merges and elections need no care here. A flush stores the data, then the metadata that
//! names it, and only then the checkpoint.
use super::pack::{self, Flush, Row};
use super::task::Task;
use super::{Result, check_api, invalid, master_key_unsupported, may_pass};
use crate::br::cipher;
use crate::br::location::check_upload_options;
use crate::br::storage::Object;
use crate::call::{Call, Client};
use crate::import::blocking;
use crate::pd;
use crate::proto::backup::{CipherInfo, StorageBackend};
use crate::view::View;
use bytes::Bytes;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;
use troupe_actors::client::kv_service::{ChangeReader, ServiceError};
use troupe_actors::runtime::env::Env;
use troupe_types::changes::ChangeId;
use troupe_types::key::{encode_ordered, txn_range};
use troupe_types::{Code, RangeSet, Timestamp};

/// A flush is due after this long, or once the rows take this much memory.
const FLUSH_INTERVAL: Duration = Duration::from_secs(30);
const FLUSH_BYTES: usize = 32 << 20;
/// The writer stays this far behind, where it meets few locks and pushes few commits.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// After failing for this long, the writer reports its error and makes way for another node.
const PATIENCE: Duration = Duration::from_secs(60);
const REGIONS_AT_ONCE: i32 = 128;

/// Starts a step. A task runs for years, so each has its own deadline and check of permissions.
pub(super) fn begin(client: &Rc<Client>) -> Result<Call> {
    client.check_admin()?;
    client.begin(None)
}

struct Writer<'a> {
    client: &'a Rc<Client>,
    task: &'a Task,
    store: u64,
    view: View,
    backend: StorageBackend,
    cipher: Option<CipherInfo>,
    reader: ChangeReader,
    /// How far to read.
    upto: Timestamp,
    /// Read, but not yet stored.
    rows: Vec<Row>,
    bytes: usize,
    checkpoint: u64,
}

/// Runs until an error that a short wait does not cure.
pub(super) async fn run(client: &Rc<Client>, task: &Task, store: u64) -> Result<Infallible> {
    let (mut writer, env) = (Writer::new(client, task, store)?, client.shared.env());
    // The first flush comes early, so that a wrong location shows at once.
    let (mut flush_at, mut worked_at) = (env.now().after(READ_INTERVAL * 2), env.now());
    loop {
        match writer.read().await {
            Ok(()) => worked_at = env.now(),
            Err(error) if may_pass(&error) && env.now().since(worked_at) < PATIENCE => {
                env.spawner.sleep(READ_INTERVAL).await
            }
            Err(error) => return Err(error),
        }
        if writer.bytes >= FLUSH_BYTES || env.now() >= flush_at {
            flush_at = env.now().after(FLUSH_INTERVAL);
            writer.flush().await?;
        }
    }
}

impl<'a> Writer<'a> {
    fn new(client: &'a Rc<Client>, task: &'a Task, store: u64) -> Result<Self> {
        let view = client.view();
        check_api(view)?;
        let info = task.info.clone().filter(|_| !task.ranges.is_empty());
        let info = info.ok_or_else(|| invalid("the task's records in etcd are malformed"))?;
        let (backend, security) =
            (info.storage.unwrap_or_default(), info.security_config.unwrap_or_default());
        check_upload_options(&backend)?;
        if security.master_key_config.is_some() {
            return Err(master_key_unsupported());
        }
        let ranges = task.ranges.iter().map(|it| txn_range(view.keyspace, &it.start, &it.end));
        let ranges = RangeSet::new(ranges).iter().cloned().collect();
        let upto = Timestamp(task.checkpoint);
        let reader = client.shared.parts.service.changes(ranges, ChangeId::after(upto), false);
        Ok(Self {
            client,
            task,
            store,
            view,
            backend,
            cipher: security.plaintext_data_key.filter(cipher::is_enabled),
            // TiDB drops a table's rows long after the table, and a restore does the same.
            reader: reader.ignoring_drops(),
            upto,
            rows: Vec::new(),
            bytes: 0,
            checkpoint: task.checkpoint,
        })
    }

    fn env(&self) -> &Env {
        self.client.shared.env()
    }

    /// Reads one page of changes, or chooses how far to read next.
    async fn read(&mut self) -> Result<()> {
        let call = begin(self.client)?;
        if self.reader.position().resolved() >= self.upto {
            self.upto = call.service().start_of_changes(&call.options).await?;
            drop(call);
            self.env().spawner.sleep(READ_INTERVAL).await;
            return Ok(());
        }
        for change in self.reader.read(self.upto, &call.options).await? {
            if change.new.as_ref().is_some_and(|it| it.expires_at.is_some()) {
                return Err(invalid("BR's files cannot hold a time to live; use `troupe backup`"));
            }
            let (key, value) = (self.view.shown(change.id.key), change.new.map(|it| it.value));
            self.bytes += 2 * size_of::<Row>() + key.len() + value.as_ref().map_or(0, Bytes::len);
            self.rows.push(Row { key, ts: change.id.ts.get(), value, region: 0 });
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        let checkpoint = self.reader.position().resolved().get();
        if !self.rows.is_empty() {
            self.store_rows(checkpoint).await?;
        }
        if checkpoint > self.checkpoint {
            let name = format!("v1/global_checkpoint/{}.ts", self.store);
            self.upload(&name, checkpoint.to_le_bytes().into()).await?;
            self.patiently(async |call| {
                let saved =
                    call.with_meta(|it| self.task.advance(it, self.store, checkpoint)).await;
                saved.map_err(|it| ServiceError::new(Code::PdUnavailable, it.message()))
            })
            .await?;
            self.checkpoint = checkpoint;
        }
        Ok(())
    }

    async fn store_rows(&mut self, checkpoint: u64) -> Result<()> {
        let (shared, mut rows) = (&self.client.shared, std::mem::take(&mut self.rows));
        self.bytes = 0;
        let sort = move || {
            pack::sort(&mut rows);
            Ok(rows)
        };
        let mut rows = blocking(shared, sort).await?;
        let mut rest = &mut rows[..];
        while !rest.is_empty() {
            let start = encode_ordered(&rest[0].key);
            let regions = self.patiently(async |call| {
                pd::scan_regions(call, start.clone(), &Bytes::new(), REGIONS_AT_ONCE).await
            });
            let regions = regions.await?.into_iter().filter_map(|it| it.region);
            rest = pack::assign_regions(rest, regions);
        }
        let ts = self.patiently(async |call| call.service().timestamp(&call.options).await).await?;
        let flush =
            Flush { store: self.store, ts: ts.get(), checkpoint, cipher: self.cipher.clone() };
        for (name, content) in blocking(shared, move || flush.files(&rows)).await? {
            self.upload(&name, content).await?;
        }
        Ok(())
    }

    /// Repeats `step` through an election, which would otherwise cost all rows since the last flush.
    async fn patiently<T>(&self, step: impl AsyncFn(&Call) -> Result<T>) -> Result<T> {
        let give_up = self.env().now().after(PATIENCE);
        loop {
            match async { step(&begin(self.client)?).await }.await {
                Err(error) if may_pass(&error) && self.env().now() < give_up => {
                    self.env().spawner.sleep(READ_INTERVAL).await
                }
                result => return result,
            }
        }
    }

    async fn upload(&self, name: &str, content: Vec<u8>) -> Result<()> {
        let object = Object::open(&self.client.shared, &self.backend, name).await?;
        object.write(content.into(), async |time| self.env().spawner.sleep(time).await).await
    }
}
