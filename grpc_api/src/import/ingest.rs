//! `Ingest` and `MultiIngest`. The files are read twice: to check every row, and then to ingest them.
//!
//! | reply | BR | Lightning, `IMPORT INTO` and index builds | the files |
//! |---|---|---|---|
//! | success | goes on | go on | are removed |
//! | `server_is_busy`, or the status `ABORTED` | downloads again | repeat the call | stay |
//! | the status `INVALID_ARGUMENT` | fails | fail; TiDB 8.5 first repeats the call | are removed |
//! | `disk_full` | downloads again | fail; TiDB 8.5 first uploads again | are removed |
//! | any other Region error | downloads again | upload again | are removed |
//!
//! BR makes 16 attempts with pauses of 100 seconds in all, but only four after a status such as `UNKNOWN`.
//! The others make 30 attempts in 13 minutes. None of them limits the time of one call.
use super::staging::{MAX_FILES, Staged};
use super::{Content, Rows, batches, blocking, status_of};
use crate::br;
use crate::call::Call;
use crate::exchange::Exchange;
use crate::framing;
use crate::pd::check_keyspace;
use crate::proto::errorpb;
use crate::proto::import_sstpb::{IngestResponse, SstMeta};
use crate::proto::kvrpcpb::{Context, KeyError};
use crate::tikv::{Access, Failure, RegionCall, invalid, with_api_of};
use crate::view::Space;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use tonic::Status;
use troupe_actors::client::kv_service::{CallOptions, IngestOptions, Ingested, ServiceError};
use troupe_types::ingest::{IngestRow, Precedence};
use troupe_types::key::keyspace_of;
use troupe_types::request::Consistency;
use troupe_types::{Class, Code, Key, KeyRange, Timestamp};

/// The memory of the rows that are read at a time.
const BATCH_BYTES: usize = 16 << 20;

type Result<T, E = ServiceError> = std::result::Result<T, E>;

/// An `IngestRequest` whose files are still encoded, because each can grow a hundredfold.
#[derive(prost::Message)]
struct Request {
    #[prost(message, optional, tag = "1")]
    context: Option<Context>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    ssts: Vec<Bytes>,
}

fn decode_files(ssts: Vec<Bytes>) -> Result<Vec<SstMeta>> {
    if ssts.len() > MAX_FILES {
        let why = format!("a request may name at most {MAX_FILES} files");
        return Err(ServiceError::new(Code::TooLarge, why));
    }
    ssts.iter().map(|it| Ok(framing::decode(it)?.0)).collect()
}

pub(super) async fn serve(exchange: &mut Exchange) -> Result<(), Status> {
    let (Request { context, ssts }, memory) = exchange.request().await?;
    let ssts = decode_files(ssts).map_err(status_of)?;
    let call = exchange.client.begin(Some(memory))?;
    exchange.start_stream();
    // A client that has given up may finish elsewhere, and late rows would overwrite what it writes next.
    let result = tokio::select! {
        biased;
        () = exchange.closed() => return Ok(()),
        result = ingest(call, context.unwrap_or_default(), &ssts) => result,
    };
    let (reply, keeps_files) = match result {
        Ok(()) => (Ok(None), false),
        Err(Failure::Region(error)) => {
            let is_busy = error.server_is_busy.is_some();
            (Ok(Some(*error)), is_busy)
        }
        Err(Failure::Key(error)) => {
            exchange.client.shared.import.refusals.add(&ssts, error.abort.clone());
            (Err(Status::invalid_argument(error.abort)), false)
        }
        Err(Failure::Unknown(why)) => (Err(Status::aborted(why)), true),
    };
    if !keeps_files {
        ssts.iter().for_each(|meta| exchange.client.shared.import.staging.remove(meta));
    }
    exchange.send(&IngestResponse { error: reply? }).await
}

fn upload_again(why: &str) -> Failure {
    let message = format!("{why}; upload it again");
    Failure::Region(errorpb::Error { message, ..Default::default() }.into())
}

fn refuse(abort: String) -> Failure {
    Failure::Key(KeyError { abort, ..Default::default() }.into())
}

async fn ingest(mut call: Call, context: Context, metas: &[SstMeta]) -> Result<(), Failure> {
    let shared = call.client.shared.clone();
    if shared.env().now() < *shared.import.suspended_until.lock() {
        return Err(ServiceError::new(Code::ServerBusy, "imports are suspended").into());
    }
    // Clients ask with an empty request whether a node is busy.
    if metas.is_empty() {
        return Ok(());
    }
    call.administer()?;
    let files: Option<Vec<_>> = metas.iter().map(|it| shared.import.staging.get(it)).collect();
    if files.is_none()
        && let Some(abort) = shared.import.refusals.get(metas)
    {
        return Err(refuse(abort));
    }
    let space = match &files {
        Some(files) => {
            // A node that has lost the leadership since the upload sends the rows to the new leader.
            call.options.consistency = Consistency::Follower;
            files[0].space
        }
        None => call.view().main_space(),
    };
    let context = with_api_of(call.view(), context);
    let call = RegionCall::enter(call, context, (space, Access::Query)).await?;
    let mut files = files.ok_or_else(|| upload_again("a file is not staged on this node"))?;
    let check = async {
        for (file, meta) in files.iter_mut().zip(metas) {
            if let (Content::Table(download), Space::Raw) = (&mut file.content, file.space) {
                download.set_raw_format(meta)?;
            }
        }
        let keyspaces = check_all(&call, &files).await?;
        let fresh = call.client.begin(None)?;
        for keyspace in keyspaces {
            check_keyspace(&fresh, keyspace).await?;
        }
        Ok(())
    };
    check.await.map_err(|error| failure(error, false))?;
    let mut has_written = false;
    write_all(&call, &files, &mut has_written).await.map_err(|error| failure(error, has_written))
}

/// Returns the options for one step. The whole call takes as long as its files need.
fn step_options(call: &Call) -> CallOptions {
    let deadline = call.shared().env().now().after(call.shared().parts.config.limits.deadline_max);
    CallOptions { deadline, consistency: Consistency::Leader, ..call.options.clone() }
}

/// Returns the sorted runs of rows in `files`.
fn open(call: &Call, files: &[Staged]) -> Result<Vec<(Rows, Precedence)>> {
    let (now, mut runs, mut tables) = (call.shared().env().clock.unix(), Vec::new(), Vec::new());
    for Staged { file, content, space } in files.iter().cloned() {
        match content {
            Content::Batches(view) => {
                runs.push((batches::rows(file, view, space, now), Precedence::ByTimestamp))
            }
            Content::Table(download) => tables.push((file, *download)),
        }
    }
    if !tables.is_empty() {
        // Their timestamps may be those of another cluster.
        runs.push((br::rows(tables)?, Precedence::Overwrite));
    }
    Ok(runs)
}

/// Returns the next rows, or none at the end.
fn next_batch(rows: &mut Rows) -> Result<Vec<IngestRow>> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while bytes < BATCH_BYTES {
        let Some(row) = rows.next().transpose()? else { break };
        bytes +=
            size_of::<IngestRow>() + row.key.len() + row.value.as_ref().map_or(0, |it| it.len());
        batch.push(row);
    }
    Ok(batch)
}

/// What each row of a run must meet, apart from the checks of any ingestion.
struct RunCheck {
    /// The keys of the Region that the client may use.
    allowed: Option<KeyRange>,
    now: Timestamp,
    last: Key,
    keyspaces: BTreeSet<u32>,
}

impl RunCheck {
    fn add(&mut self, row: &IngestRow) -> Result<()> {
        if !self.allowed.as_ref().is_some_and(|it| it.contains(&row.key)) {
            let key = hex::encode(&row.key);
            let detail =
                format!("the key {key:.200} lies outside the Region; nothing was ingested");
            return Err(ServiceError::new(Code::BadRange, detail));
        } else if row.key <= self.last {
            return Err(invalid("the keys of a file must be in strictly ascending order"));
        } else if row.ts > self.now {
            return Err(invalid(format!("the commit timestamp {} is in the future", row.ts.get())));
        }
        self.last = row.key.clone();
        self.keyspaces
            .insert(keyspace_of(&row.key).ok_or_else(|| invalid("a key has no keyspace"))?);
        Ok(())
    }
}

/// Reads and checks all rows. Returns their keyspaces.
async fn check_all(call: &RegionCall, files: &[Staged]) -> Result<BTreeSet<u32>> {
    let _turn = call.shared().import.ingestions.acquire().await;
    let (now, mut keyspaces) =
        (call.service().timestamp(&step_options(call)).await?, BTreeSet::new());
    for (mut rows, _) in open(call, files)? {
        let mut check = RunCheck { allowed: call.whole_region(), now, last: Key::new(), keyspaces };
        let mut is_done = false;
        // Uploads share the threads, so each batch is a job of its own.
        while !is_done {
            let (service, options) = (call.service().clone(), step_options(call));
            let step = move || {
                let batch = next_batch(&mut rows)?;
                batch.iter().try_for_each(|row| check.add(row))?;
                service.check_ingest(&batch, &options)?;
                Ok((batch.is_empty(), rows, check))
            };
            (is_done, rows, check) = blocking(call.shared(), step).await?;
        }
        keyspaces = check.keyspaces;
    }
    Ok(keyspaces)
}

async fn write_all(call: &Call, files: &[Staged], has_written: &mut bool) -> Result<()> {
    let _turn = call.shared().import.ingestions.acquire().await;
    for (mut rows, precedence) in open(call, files)? {
        loop {
            let batch;
            (batch, rows) =
                blocking(call.shared(), move || Ok((next_batch(&mut rows)?, rows))).await?;
            if batch.is_empty() {
                break;
            }
            let how = IngestOptions { precedence, not_after: None };
            write_batch(call, batch.into(), how, has_written).await?;
        }
    }
    Ok(())
}

/// Waits out a pause for compactions. A client would start again from its first row, which adds to their
/// work, and would run out of attempts.
async fn write_batch(
    call: &Call,
    mut rows: Arc<[IngestRow]>,
    how: IngestOptions,
    has_written: &mut bool,
) -> Result<()> {
    let env = call.shared().env();
    let give_up = env.now().after(call.shared().import.staging.lifetime);
    loop {
        let options = step_options(call);
        let (written, outcome) = call.service().ingest_counted(rows.clone(), how, &options).await;
        *has_written |= !written.is_empty();
        match outcome.and_then(Ingested::or_refuse) {
            Err(error) if error.is_bulk_pause() && env.now() < give_up => {}
            outcome => return outcome,
        }
        let mut is_left = vec![true; rows.len()];
        written.into_iter().for_each(|run| is_left[run].fill(false));
        rows = rows.iter().zip(is_left).filter(|(_, it)| *it).map(|(row, _)| row.clone()).collect();
    }
}

/// Chooses the reply by whether another attempt can succeed. Ingesting a row twice does no harm.
fn failure(mut error: ServiceError, has_written: bool) -> Failure {
    if has_written {
        error.detail = format!("only some rows were ingested: {}", error.detail);
    }
    match (error.code, error.code.class()) {
        (Code::DiskFull | Code::RegionNotFound, _) => error.into(),
        (Code::ServerBusy, _) if !has_written => error.into(),
        (Code::Corruption, _) => upload_again(&error.to_string()),
        (_, Class::BadInput) => refuse(error.to_string()),
        // The files are still good after a lock or an election.
        (_, Class::Retry | Class::Conflict) if !has_written => {
            ServiceError::new(Code::ServerBusy, error.to_string()).into()
        }
        (_, Class::Retry | Class::Conflict | Class::Unknown | Class::Fatal) => {
            Failure::Unknown(error.to_string())
        }
    }
}
