//! The service `logbackup.LogBackup`.
//!
//! While a task exists, TiDB's advancer keeps a subscription open at every Store. Each subscription
//! watches the task in etcd, and one of them runs the writer. So a cluster without a task does no work.
use super::task::{self, CLAIM_LENGTH, Task};
use super::writer::{self, begin};
use super::{Result, invalid, may_pass};
use crate::br::failure;
use crate::call::{Call, Client};
use crate::exchange::Exchange;
use crate::gateway::unimplemented;
use crate::pd;
use crate::proto::backup::StreamBackupError;
use crate::proto::errorpb;
use crate::proto::kvrpcpb::Ignored;
use crate::proto::logbackup::{
    FlushEvent, GetLastFlushTsOfRegionRequest, GetLastFlushTsOfRegionResponse, RegionCheckpoint,
    SubscribeFlushEventResponse,
};
use std::rc::Rc;
use std::time::Duration;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::Code;

const VISIT_INTERVAL: Duration = Duration::from_secs(3);

pub(crate) async fn serve(
    method: &str,
    exchange: &mut Exchange,
) -> std::result::Result<(), Status> {
    exchange.client.check_admin()?;
    match method {
        "GetLastFlushTSOfRegion" => exchange.unary(checkpoints).await,
        "SubscribeFlushEvent" => subscribe(exchange).await,
        _ => Err(unimplemented()),
    }
}

/// The advancer does not say which task it means.
fn checkpoint(tasks: &[Task]) -> Option<u64> {
    tasks.iter().map(|it| it.checkpoint).min()
}

/// The checkpoint holds for all keys, so it does not matter what has become of a Region.
async fn checkpoints(
    call: &Call,
    request: GetLastFlushTsOfRegionRequest,
) -> std::result::Result<GetLastFlushTsOfRegionResponse, Status> {
    let ts = checkpoint(&call.with_meta(|draft| task::all(draft)).await?);
    let no_task =
        || errorpb::Error { message: "no log backup exists".into(), ..Default::default() };
    let answer = |region| RegionCheckpoint {
        err: ts.is_none().then(no_task),
        region: Some(region),
        checkpoint: ts.unwrap_or_default(),
    };
    let checkpoints = request.regions.into_iter().map(answer).collect();
    Ok(GetLastFlushTsOfRegionResponse { checkpoints })
}

async fn subscribe(exchange: &mut Exchange) -> std::result::Result<(), Status> {
    let (Ignored {}, memory) = exchange.request().await?;
    let (client, call) = (exchange.client.clone(), exchange.client.begin(Some(memory))?);
    call.administer()?;
    let id = call.service().timestamp(&call.options).await?.get();
    let stores = pd::cluster(&call).await?.stores;
    let own = stores.iter().find(|it| it.info.node == call.shared().parts.node);
    let store = own.ok_or_else(|| Status::unavailable("this node has no Store"))?.info.id.get();
    drop(call);
    exchange.close_input();
    exchange.start_stream();
    let closed = exchange.closed();
    let mut subscription = Subscription { client, exchange, id, store, told: None };
    tokio::select! {
        biased;
        () = closed => Ok(()),
        ended = subscription.run() => Ok(ended?),
    }
}

struct Subscription<'a> {
    client: Rc<Client>,
    exchange: &'a mut Exchange,
    /// Unique in the cluster.
    id: u64,
    /// Names this node's files and records.
    store: u64,
    /// The revisions of the tasks, and their checkpoint in the last event.
    told: Option<(Vec<i64>, u64)>,
}

impl Subscription<'_> {
    /// Ends only if the client loses its permission.
    async fn run(&mut self) -> Result<()> {
        loop {
            self.client.check_admin()?;
            match self.visit().await {
                Ok(Some((task, is_alone))) => self.work_on(&task, is_alone).await,
                Ok(None) | Err(_) => self.sleep(VISIT_INTERVAL).await,
            }
        }
    }

    async fn sleep(&self, time: Duration) {
        self.client.shared.env().spawner.sleep(time).await;
    }

    /// Passes on the checkpoint. Returns the task if this subscription has to write it, and whether it
    /// is the only one.
    async fn visit(&mut self) -> std::result::Result<Option<(Task, bool)>, Status> {
        let (call, id) = (begin(&self.client)?, self.id);
        let (tasks, is_ours) = call
            .with_meta(|draft| {
                let tasks = task::all(draft)?;
                let is_ours = tasks.iter().any(|it| !it.is_paused) && task::claim(draft, id)?;
                Ok((tasks, is_ours))
            })
            .await?;
        let news = checkpoint(&tasks).map(|ts| (tasks.iter().map(|it| it.revision).collect(), ts));
        if let Some((_, checkpoint)) = news.clone().filter(|_| news != self.told) {
            let events = vec![FlushEvent { checkpoint }];
            self.exchange.send(&SubscribeFlushEventResponse { events }).await?;
        }
        self.told = news;
        let is_alone = tasks.len() == 1;
        let running = tasks.into_iter().find(|it| !it.is_paused);
        if running.is_some() && !is_ours {
            // Otherwise a node that takes over might have to scan for the latest changes.
            call.service().start_of_changes(&call.options).await?;
        }
        Ok(running.filter(|_| is_ours).map(|task| (task, is_alone)))
    }

    /// Writes `task` until it fails, stops, pauses or goes to another node.
    async fn work_on(&mut self, task: &Task, is_alone: bool) {
        let (client, store) = (self.client.clone(), self.store);
        let write = async {
            if !is_alone {
                return Err(invalid("only one log backup can run at a time; stop the others"));
            }
            writer::run(&client, task, store).await
        };
        let keep_claim = async {
            loop {
                self.sleep(VISIT_INTERVAL).await;
                match self.visit().await {
                    Ok(Some((same, _))) if same.revision == task.revision => {}
                    Ok(_) => break,
                    // The writer's own steps fail too if this lasts.
                    Err(_) => {}
                }
            }
        };
        let error = tokio::select! {
            biased;
            () = keep_claim => return,
            Err(error) = write => error,
        };
        tracing::warn!(task = task.name, why = failure::for_log(&error), "a log backup has failed");
        // If this fails too, the next attempt meets the same error.
        let _ = self.report(task, &error).await;
        if may_pass(&error) {
            // Another node may reach what this one cannot.
            self.sleep(CLAIM_LENGTH + VISIT_INTERVAL).await;
        }
        self.sleep(VISIT_INTERVAL).await;
    }

    async fn report(&self, task: &Task, error: &ServiceError) -> std::result::Result<(), Status> {
        let call = begin(&self.client)?;
        let advice = match error.code {
            Code::SnapshotGone => {
                "; the log has a gap, so start a new log backup and a full backup"
            }
            _ if may_pass(error) => "; trying again",
            _ => "",
        };
        let record = StreamBackupError {
            happen_at: call.service().cluster_time().get(),
            error_code: error.code.as_str().into(),
            error_message: format!("{}{advice}", error.detail),
            store_id: self.store,
        };
        call.with_meta(|draft| task.fail(draft, &record, !may_pass(error))).await
    }
}
