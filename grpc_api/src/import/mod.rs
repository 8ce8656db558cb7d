//! The service `import_sstpb.ImportSST`, with which TiDB builds indexes and imports tables.
//!
//! ```text
//! client ── Write ──► each replica's node     the leader's node stages a file; the others keep nothing
//!        ── Ingest ─► the leader's node       checks all rows, then passes them to KvService::ingest
//! ```
//! In TiKV, each replica ingests its own copy. Here the rows travel in the Raft log, so a staged file
//! is never needed for recovery. If it is lost, `Ingest` says so, and the client sends it again.
//!
//! | file | subject |
//! |---|---|
//! | this one | the table of methods, and the switches |
//! | `receive` | the streams that bring rows and files |
//! | `staging` | the files that wait for `Ingest`, and their limits |
//! | `batches` | how the rows of `Write` are checked and staged |
//! | `ingest` | makes staged rows visible |
//! | `refusals` | remembers why an ingestion has failed for good |
//! | `duplicates` | finds the keys that an import has written twice |
mod batches;
mod duplicates;
mod ingest;
mod receive;
mod refusals;
mod staging;

pub(crate) use staging::{Content, StagedFile, Upload};

use crate::br;
use crate::call::Call;
use crate::exchange::Exchange;
use crate::gateway::unimplemented;
use crate::proto::import_sstpb::{Mode, SuspendRequest, SuspendResponse, SwitchMode};
use crate::proto::kvrpcpb::Ignored;
use crate::shared::Shared;
use crate::view::Space;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::runtime::env::{Priority, Worker};
use troupe_types::ingest::IngestRow;
use troupe_types::{Class, Code, Moment};

const THREADS: usize = 4;
/// Each holds one batch of rows in memory. Further ones wait in order of arrival.
const MAX_INGESTIONS: usize = 4;
/// As in TiKV, clients have to renew the import mode.
const IMPORT_MODE_LENGTH: Duration = Duration::from_secs(600);
const MAX_SUSPENSION_SECONDS: u64 = 3600;

/// Rows with stored keys, in ascending order. Reading them blocks on the disk.
pub(crate) type Rows = Box<dyn Iterator<Item = Result<IngestRow, ServiceError>> + Send>;

/// What the service keeps on this node between requests. None of it survives a restart.
pub(crate) struct ImportState {
    staging: Arc<staging::Staging>,
    ingestions: Semaphore,
    refusals: refusals::Refusals,
    worker: OnceLock<Arc<dyn Worker>>,
    import_mode_until: Mutex<Moment>,
    suspended_until: Mutex<Moment>,
}

impl ImportState {
    pub(crate) fn new(config: &troupe_config::Config) -> Self {
        Self {
            staging: staging::Staging::new(config).into(),
            ingestions: Semaphore::new(MAX_INGESTIONS),
            refusals: refusals::Refusals::default(),
            worker: OnceLock::new(),
            import_mode_until: Mutex::default(),
            suspended_until: Mutex::default(),
        }
    }
}

pub(crate) async fn serve(method: &str, exchange: &mut Exchange) -> Result<(), Status> {
    exchange.client.check_admin()?;
    exchange.allow_user_data();
    match method {
        "Write" => receive::rows(exchange, Space::Txn).await,
        "RawWrite" => receive::rows(exchange, Space::Raw).await,
        "Upload" => receive::table(exchange).await,
        "Download" | "BatchDownload" => exchange.unary(br::download).await,
        "Apply" => br::log::apply(exchange).await,
        "ClearFiles" => exchange.unary(br::log::check_complete).await,
        "SetDownloadSpeedLimit" => exchange.unary(br::set_speed_limit).await,
        "Ingest" | "MultiIngest" => ingest::serve(exchange).await,
        "DuplicateDetect" => duplicates::serve(exchange).await,
        "SuspendImportRPC" => exchange.unary(suspend).await,
        "SwitchMode" => exchange.unary(switch_mode).await,
        "GetMode" => exchange.unary(mode).await,
        // These are only hints for compactions.
        "AddForcePartitionRange" | "RemoveForcePartitionRange" => {
            exchange.unary(async |_, Ignored {}| Ok(Ignored {})).await
        }
        _ => Err(unimplemented()),
    }
}

/// Runs `work` on a thread with low priority.
pub(crate) async fn blocking<T: Send + 'static>(
    shared: &Shared,
    work: impl FnOnce() -> Result<T, ServiceError> + Send + 'static,
) -> Result<T, ServiceError> {
    let start = || shared.env().spawner.worker_at(Priority::Low, "import", THREADS);
    let (reply, result) = oneshot::channel();
    shared.import.worker.get_or_init(start).run(Box::new(move || {
        if !reply.is_closed() {
            let _ = reply.send(work());
        }
    }));
    result.await.map_err(|_| ServiceError::new(Code::Internal, "a step of an import panicked"))?
}

/// Returns a status that TiDB retries only if that can help.
fn status_of(error: ServiceError) -> Status {
    match error.code {
        // TiDB matches this text.
        Code::DiskFull => Status::unknown(format!("DiskSpaceNotEnough: {error}")),
        Code::TooLarge => Status::invalid_argument(error.to_string()),
        // An upload has no effect, and TiDB does not retry `INTERNAL`.
        code if code.class() == Class::Fatal => Status::aborted(error.to_string()),
        _ => error.into(),
    }
}

/// The mode is only reported. In TiKV it lifts write stalls; here, bulk work slows down before one begins.
async fn switch_mode(call: &Call, request: Mode) -> Result<Ignored, Status> {
    let length = match request.mode() {
        SwitchMode::Import => IMPORT_MODE_LENGTH,
        SwitchMode::Normal => Duration::ZERO,
    };
    *call.shared().import.import_mode_until.lock() = call.shared().env().now().after(length);
    Ok(Ignored {})
}

async fn mode(call: &Call, _: Ignored) -> Result<Mode, Status> {
    let is_importing = call.shared().env().now() < *call.shared().import.import_mode_until.lock();
    Ok(Mode { mode: if is_importing { SwitchMode::Import } else { SwitchMode::Normal }.into() })
}

async fn suspend(call: &Call, request: SuspendRequest) -> Result<SuspendResponse, Status> {
    call.administer()?;
    let seconds = if request.should_suspend_imports { request.duration_in_secs } else { 0 };
    if seconds > MAX_SUSPENSION_SECONDS {
        return Err(Status::invalid_argument(format!(
            "imports can be suspended for at most {MAX_SUSPENSION_SECONDS} seconds"
        )));
    }
    let (now, mut until) = (call.shared().env().now(), call.shared().import.suspended_until.lock());
    let before = std::mem::replace(&mut *until, now.after(Duration::from_secs(seconds)));
    Ok(SuspendResponse { already_suspended: now < before })
}
