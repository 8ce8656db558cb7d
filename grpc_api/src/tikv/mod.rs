//! The service `tikvpb.Tikv`.
//!
//! | file | subject |
//! |---|---|
//! | this one | the table of methods |
//! | `state` | what the node keeps between requests |
//! | `batch` | `BatchCommands`, which carries most of them on one stream |
//! | `puts`, `gets` | combine puts, and gets, that arrive together |
//! | `health` | tells clients how slow this node is |
//! | `context` | checks the Region and the keys of a request |
//! | `failure` | errors in the form that clients expect |
//! | `record` | metrics, traces, slow requests and what they waited for |
//! | `raw`, `read`, `write`, `locks`, `flashback`, `store` | the methods |
//! | `coprocessor` | TiDB's pushed-down requests |
mod batch;
mod context;
mod coprocessor;
mod failure;
mod flashback;
mod gets;
mod health;
mod locks;
mod puts;
mod raw;
mod read;
mod record;
mod state;
mod store;
mod write;

pub(crate) use context::{RegionCall, check_api, invalid, with_api_of};
pub(crate) use failure::Failure;
pub(crate) use puts::serve_unary as serve_puts;
pub(crate) use raw::expiry_after;
pub(crate) use state::TikvState;

use crate::call::Call;
use crate::exchange::Exchange;
use crate::proto::kvrpcpb::*;
use crate::proto::tikvpb::batch_commands_request::request::Cmd as Request;
use crate::proto::tikvpb::batch_commands_response::response::Cmd as Response;
use crate::view::Space;
use failure::Fallible;
use futures::future::LocalBoxFuture;
use prost::Message;
use record::{Record, Subject};
use std::sync::Arc;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::client::memory::MemoryShare;
use troupe_types::Timestamp;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    /// A read that may take as long as any request can.
    Query,
    Write,
}

/// Each line has a method, its name in a batch if it has one, its request with the field that names
/// the transaction, and how it is served. A method that has limits of its own also names the function
/// that admits it, and one whose key space depends on the request the function that chooses it.
macro_rules! methods {
    ($($name:literal $($arm:ident)? ($request:ty $(, $start_ts:ident)?) => $space:ident $access:ident $serve:path $(| $admit:path)? $(; $space_of:path)?,)*) => {
        const METHODS: &[&str] = &[$($name),*];

        $(impl Method for $request {
            const SUBJECT: Subject = Subject::of($name, Access::$access);
            const KIND: (Space, Access) = (Space::$space, Access::$access);

            fn take_context(&mut self) -> Context {
                self.context.take().unwrap_or_default()
            }

            $(fn subject(&self) -> Subject {
                Subject { start_ts: Timestamp(self.$start_ts), ..Self::SUBJECT }
            })?

            $(fn admit(&self, call: &mut Call) -> Result<Option<Arc<MemoryShare>>, ServiceError> {
                $admit(call, self)
            })?

            $(fn space(&self, call: &Call) -> Space {
                $space_of(call, self)
            })?
        })*

        pub(crate) fn serve<'a>(method: &'a str, exchange: &'a mut Exchange) -> LocalBoxFuture<'a, Result<(), Status>> {
            exchange.allow_user_data();
            if method == "RawScan" {
                return Box::pin(unary_raw_scan(exchange));
            }
            match method {
                $($name => Box::pin(unary(exchange, $serve)),)*
                "CoprocessorStream" => Box::pin(coprocessor::stream(exchange)),
                "BatchCommands" => Box::pin(batch::serve(exchange)),
                "GetHealthFeedback" => Box::pin(exchange.unary(health::get)),
                _ => Box::pin(store::serve(method, exchange)),
            }
        }

        /// Starts one request of a batch.
        fn start(call: Result<Call, ServiceError>, request: Request) -> LocalBoxFuture<'static, Result<Response, Status>> {
            match request {
                $($(Request::$arm(request) => Box::pin(async {
                    run(call, request, $serve).await.or_else(Failure::into_response).map(Response::$arm)
                }),)?)*
                other => Box::pin(std::future::ready(store::answer(other))),
            }
        }
    };
}

methods! {
    "RawGet" RawGet (RawGetRequest) => Raw Read raw::get,
    "RawBatchGet" RawBatchGet (RawBatchGetRequest) => Raw Read raw::batch_get,
    "RawGetKeyTTL" (RawGetKeyTtlRequest) => Raw Read raw::get_ttl,
    "RawScan" RawScan (RawScanRequest) => Raw Read raw::scan,
    "RawBatchScan" RawBatchScan (RawBatchScanRequest) => Raw Read raw::batch_scan,
    "RawChecksum" (RawChecksumRequest) => Raw Read raw::checksum,
    "RawPut" RawPut (RawPutRequest) => Raw Write raw::put,
    "RawBatchPut" RawBatchPut (RawBatchPutRequest) => Raw Write raw::batch_put; crate::br::log::space_of_put,
    "RawDelete" RawDelete (RawDeleteRequest) => Raw Write raw::delete,
    "RawBatchDelete" RawBatchDelete (RawBatchDeleteRequest) => Raw Write raw::batch_delete,
    "RawDeleteRange" RawDeleteRange (RawDeleteRangeRequest) => Raw Write raw::delete_range,
    "RawCompareAndSwap" (RawCasRequest) => Raw Write raw::compare_and_swap,
    "KvGet" Get (GetRequest, version) => Txn Read read::get,
    "KvBatchGet" BatchGet (BatchGetRequest, version) => Txn Read read::batch_get,
    "KvScan" Scan (ScanRequest, version) => Txn Read read::scan,
    "KvBufferBatchGet" BufferBatchGet (BufferBatchGetRequest, version) => Txn Read read::buffer_get,
    "MvccGetByKey" (MvccGetByKeyRequest) => Txn Read read::history,
    "MvccGetByStartTs" (MvccGetByStartTsRequest) => Txn Read read::history_by_start,
    "KvPrewrite" Prewrite (PrewriteRequest, start_version) => Txn Write write::prewrite,
    "KvFlush" Flush (FlushRequest, start_ts) => Txn Write write::flush,
    "KvCommit" Commit (CommitRequest, start_version) => Txn Write write::commit,
    "KvBatchRollback" BatchRollback (BatchRollbackRequest, start_version) => Txn Write write::roll_back,
    "KvDeleteRange" DeleteRange (DeleteRangeRequest) => Txn Write write::delete_range,
    "KvPessimisticLock" PessimisticLock (PessimisticLockRequest, start_version) => Txn Write locks::acquire,
    "KVPessimisticRollback" PessimisticRollback (PessimisticRollbackRequest, start_version) => Txn Write locks::release,
    "KvTxnHeartBeat" TxnHeartBeat (TxnHeartBeatRequest, start_version) => Txn Write locks::keep_alive,
    "KvCheckTxnStatus" CheckTxnStatus (CheckTxnStatusRequest, caller_start_ts) => Txn Write locks::check_status,
    "KvCheckSecondaryLocks" CheckSecondaryLocks (CheckSecondaryLocksRequest) => Txn Write locks::check_secondaries,
    "KvCleanup" Cleanup (CleanupRequest) => Txn Write locks::clean_up,
    "KvResolveLock" ResolveLock (ResolveLockRequest) => Txn Write locks::resolve,
    "KvScanLock" ScanLock (ScanLockRequest) => Txn Read locks::scan,
    "KvPrepareFlashbackToVersion" PrepareFlashbackToVersion (PrepareFlashbackToVersionRequest, start_ts) => Txn Write flashback::prepare,
    "KvFlashbackToVersion" FlashbackToVersion (FlashbackToVersionRequest, start_ts) => Txn Write flashback::commit,
    "Coprocessor" Coprocessor (crate::proto::coprocessor::Request, start_ts) => Txn Query coprocessor::unary | coprocessor::backlog::admit,
}

/// A request to one Region.
trait Method: Message + Default {
    const SUBJECT: Subject;
    const KIND: (Space, Access);

    fn take_context(&mut self) -> Context;

    fn subject(&self) -> Subject {
        Self::SUBJECT
    }

    fn space(&self, _call: &Call) -> Space {
        Self::KIND.0
    }

    /// Returns the request's place within the method's own limits, if it has any.
    fn admit(&self, _call: &mut Call) -> Result<Option<Arc<MemoryShare>>, ServiceError> {
        Ok(None)
    }
}

async fn unary<Q: Method, R: Fallible + Message>(
    exchange: &mut Exchange,
    serve: impl AsyncFnOnce(&RegionCall, Q) -> Result<R, ServiceError>,
) -> Result<(), Status> {
    let (request, memory) = exchange.request().await?;
    let response = run(exchange.client.begin(Some(memory)), request, serve)
        .await
        .or_else(Failure::into_response)?;
    exchange.send(&response).await
}

/// The Python client, which always names the column family, takes a Region error here for an empty result.
async fn unary_raw_scan(exchange: &mut Exchange) -> Result<(), Status> {
    let (request, memory) = exchange.request::<RawScanRequest>().await?;
    let needs_status = !request.cf.is_empty();
    match run(exchange.client.begin(Some(memory)), request, raw::scan)
        .await
        .or_else(Failure::into_response)?
    {
        RawScanResponse { region_error: Some(error), .. } if needs_status => {
            Err(Status::unavailable(error.message))
        }
        response => exchange.send(&response).await,
    }
}

/// Not `async`, which would need room for the request twice.
fn run<Q: Method, R: Fallible>(
    call: Result<Call, ServiceError>,
    request: Q,
    serve: impl AsyncFnOnce(&RegionCall, Q) -> Result<R, ServiceError>,
) -> impl Future<Output = Result<R, Failure>> {
    run_as(request.subject(), call, request, serve)
}

/// Serves `request`, and records it as `subject`.
async fn run_as<Q: Method, R: Fallible>(
    subject: Subject,
    call: Result<Call, ServiceError>,
    mut request: Q,
    serve: impl AsyncFnOnce(&RegionCall, Q) -> Result<R, ServiceError>,
) -> Result<R, Failure> {
    let mut call = call?;
    let read_ts = subject.start_ts;
    let record = Record::begin(&mut call, subject);
    let _place = request.admit(&mut call).inspect_err(|_| record.refuse())?;
    let context = request.take_context();
    let region = context.region_id;
    let kind = (request.space(&call), Q::KIND.1);
    let entered = match RegionCall::enter(call, context, kind).await {
        Ok(call) if call.seems_fenced && Q::KIND.1 != Access::Write => {
            Box::pin(flashback::admit_read(call, read_ts)).await
        }
        entered => entered,
    };
    let call = match entered {
        Ok(call) => call,
        Err(failure) => {
            record.turn_away(region, &failure);
            return Err(failure);
        }
    };
    let result = serve(&call, request).await;
    let class = result.as_ref().err().map(|it| it.code.class());
    let result = result.map_err(|error| fail(&call, error));
    record.end(&call, class, result.as_ref().map(R::key_error));
    result
}

fn fail(call: &RegionCall, mut error: ServiceError) -> Failure {
    call.client.audit_refusal(&error);
    error.region = Some(troupe_types::RegionId(call.context.region_id));
    match error.txn.take() {
        Some(error) => Failure::Key(failure::key_error(*error, call.view()).into()),
        None => error.into(),
    }
}
