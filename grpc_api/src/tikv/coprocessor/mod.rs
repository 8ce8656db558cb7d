//! TiDB's pushed-down requests. The node that the client has chosen borrows a snapshot from its own
//! replica, and one worker both reads the rows and evaluates them. ADR 28 explains why.
//!
//! | file | subject |
//! |---|---|
//! | this one | the methods, tasks for further Regions, and errors |
//! | `quick` | small requests, which need no worker |
//! | `execution` | one request, between its steps |
//! | `work` | one step, on a worker |
//! | `backlog`, `lanes` | how many requests are accepted; how many run at once |
pub(crate) mod backlog;
mod execution;
pub(crate) mod lanes;
mod quick;
mod work;

use super::context::RegionCall;
use super::failure::Failure;
use super::read::MAX_KNOWN_TRANSACTIONS;
use super::run;
use crate::exchange::Exchange;
use crate::proto::coprocessor::{Request, Response, StoreBatchTask, StoreBatchTaskResponse};
use crate::proto::kvrpcpb::Context;
use execution::Execution;
use prost::Message;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_tidb::Error;
use troupe_types::Code;

/// The type of a DAG request. Only its response has a field for SQL errors.
const DAG: i64 = 103;
/// No further task is added to a response of this size. TiDB sends the others again, one by one.
const BATCH_RESPONSE_BYTES: usize = 4 << 20;

fn busy(detail: String) -> ServiceError {
    ServiceError::new(Code::ServerBusy, detail)
}

/// Why a request ends early.
enum Stop {
    Task(Error),
    Service(ServiceError),
    /// The client has the result for this version of the Region's data.
    Cached(u64),
}

impl From<ServiceError> for Stop {
    fn from(error: ServiceError) -> Self {
        Self::Service(error)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Task(error)
    }
}

impl Stop {
    fn into_result(self, kind: i64) -> Result<Response, ServiceError> {
        match self {
            Self::Cached(cache_last_version) => {
                Ok(Response { is_cache_hit: true, cache_last_version, ..Default::default() })
            }
            Self::Task(Error::Refused(code, detail)) => Err(ServiceError::new(code, detail)),
            Self::Task(error) if kind == DAG => {
                Ok(Response { data: error.response().into(), ..Default::default() })
            }
            Self::Task(error) => {
                Ok(Response { other_error: error.to_string(), ..Default::default() })
            }
            // client-go matches this text, and then tries another replica without forgetting the leader.
            Self::Service(error) if error.code == Code::DeadlineExceeded => {
                Err(busy(format!("deadline is exceeded: {}", error.detail)))
            }
            Self::Service(error) => Err(error),
        }
    }
}

/// Serves a request, and then the small tasks for other Regions that TiDB has attached to it.
pub(super) async fn unary(
    call: &RegionCall,
    mut request: Request,
) -> Result<Response, ServiceError> {
    let tasks = std::mem::take(&mut request.tasks);
    // Each task would copy and sort such lists again. TiDB sends the tasks that get no answer by themselves.
    let known = call.context.resolved_locks.len().max(call.context.committed_locks.len());
    if tasks.is_empty() || known > MAX_KNOWN_TRANSACTIONS {
        return one_region(call, request).await;
    }
    // The response to a task cannot say where a page has ended, or that it is cached.
    (request.paging_size, request.is_cache_enabled) = (0, false);
    let ranges = std::mem::take(&mut request.ranges);
    let mut response = one_region(call, Request { ranges, ..request.clone() }).await?;
    let mut bytes = response.data.len();
    for task in tasks {
        // Quick tasks never wait.
        tokio::task::coop::consume_budget().await;
        let has_room = bytes < BATCH_RESPONSE_BYTES && call.options.memory.try_grow(bytes as u64);
        if !has_room || call.time_left().is_zero() {
            break;
        }
        let Ok(answer) = Box::pin(attached_task(call, request.clone(), task)).await else { break };
        bytes += answer.encoded_len() + size_of_val(&answer);
        response.batch_responses.push(answer);
    }
    Ok(response)
}

async fn one_region(call: &RegionCall, request: Request) -> Result<Response, ServiceError> {
    if let Some(response) = quick::answer(call, &request) {
        return Ok(response);
    }
    // Boxed, so that a quick request does not copy its state.
    match Box::pin(Execution::run(call, &request, false)).await.map(Execution::respond) {
        // A range tells the client to ask for the rest.
        Ok((page, Some(_))) => Ok(page),
        Ok((last, None)) => Ok(Response { range: None, ..last }),
        Err(stop) => stop.into_result(request.tp),
    }
}

/// Runs the plan of `request` for `task`, as a call of its own.
async fn attached_task(
    parent: &RegionCall,
    request: Request,
    task: StoreBatchTask,
) -> Result<StoreBatchTaskResponse, Status> {
    let StoreBatchTask { region_id, region_epoch, ranges, task_id } = task;
    let max_execution_duration_ms = troupe_types::to_millis(parent.time_left()).max(1);
    let context =
        Context { region_id, region_epoch, max_execution_duration_ms, ..parent.context.clone() };
    let request = Request { context: Some(context), ranges, ..request };
    let Response { data, region_error, locked, other_error, exec_details_v2, .. } =
        run(parent.client.begin(None), request, one_region)
            .await
            .or_else(Failure::into_response)?;
    Ok(StoreBatchTaskResponse { data, region_error, locked, other_error, task_id, exec_details_v2 })
}

pub(super) async fn stream(exchange: &mut Exchange) -> Result<(), Status> {
    let (request, memory) = exchange.request::<Request>().await?;
    let call = exchange.client.begin(Some(memory));
    exchange.close_input();
    exchange.start_stream();
    let send_all_but_last = async |call: &RegionCall, request: Request| {
        let last = async {
            let mut execution = Execution::run(call, &request, true).await?;
            loop {
                let (response, rest) = execution.respond();
                let Some(rest) = rest else { return Ok::<_, Stop>(response) };
                let sent = exchange.send(&response);
                drop(response);
                if sent.await.is_err() {
                    return Err(busy("the client has left the stream".into()).into());
                }
                execution = rest.resume().await?;
            }
        };
        last.await.or_else(|stop| stop.into_result(request.tp))
    };
    let last: Response =
        run(call, request, send_all_but_last).await.or_else(Failure::into_response)?;
    exchange.send(&last).await
}
