//! Moves each request to one of the gateway's threads, and passes it to its service.
use crate::call::Client;
use crate::exchange::{Exchange, Responder};
use crate::proto::grpc::health::v1::health_check_response::ServingStatus;
use crate::proto::grpc::health::v1::{HealthCheckRequest, HealthCheckResponse};
use crate::shared::Shared;
use crate::{br, cdc, etcd, import, pd, proto, tikv};
use actix_rt::Arbiter;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use troupe_actors::client::access::SharedAccess;
use troupe_actors::client::kv_service::{EtcdJob, KvService};
use troupe_actors::runtime::real_env::keep_blocking_thread;
use troupe_actors::transport::clients::{ClientApi, Remote};
use troupe_config::{Config, Layers, TikvApi, TikvListener};
use troupe_types::{ClusterId, NodeId};

/// Maximum number of requests that wait for one thread.
const QUEUE: usize = 4096;
/// Maximum number of requests that a thread takes from its queue at once.
const TURN: usize = 128;
const MAX_REFLECTION_BYTES: usize = 4 << 10;

/// What the gateway needs from its node.
pub struct GatewayParts {
    pub service: KvService,
    pub config: Arc<Config>,
    /// The node's own configuration, without the cluster's settings.
    pub layers: Arc<Layers>,
    pub access: SharedAccess,
    pub cluster: ClusterId,
    pub node: NodeId,
    pub has_tls: bool,
}

struct Incoming {
    request: http::Request<Body>,
    remote: Arc<Remote>,
    responder: Responder,
}

enum Job {
    Serve(Box<Incoming>),
    Etcd(Box<EtcdJob>),
    Stop,
}

/// A running gateway.
pub struct Gateway {
    threads: Vec<mpsc::Sender<Job>>,
    next: AtomicUsize,
    api: Arc<RwLock<TikvApi>>,
}

impl Gateway {
    /// Starts `threads` threads. With 0, the gateway runs on the caller's arbiter.
    #[must_use]
    pub fn start(parts: GatewayParts, threads: usize) -> Arc<Self> {
        let shared = Arc::new(Shared::new(parts));
        let start = |_| {
            let ((sender, jobs), shared) = (mpsc::channel(QUEUE), shared.clone());
            if threads == 0 {
                actix_rt::spawn(work(shared, jobs));
            } else {
                Arbiter::new().spawn(async {
                    actix_rt::spawn(keep_blocking_thread());
                    work(shared, jobs).await;
                    Arbiter::current().stop();
                });
            }
            sender
        };
        let threads: Vec<_> = (0..threads.max(1)).map(start).collect();
        // Weak, because the thread holds the service, and must end with the gateway.
        let first = threads[0].downgrade();
        shared.parts.service.set_etcd_inbox(move |job| {
            first.upgrade().is_some_and(|it| it.try_send(Job::Etcd(job.into())).is_ok())
        });
        Arc::new(Self { threads, next: AtomicUsize::new(0), api: shared.api.clone() })
    }

    /// Sets the gRPC port's API version for all calls that begin from now on.
    pub fn set_api(&self, api: TikvApi) {
        *self.api.write() = api;
    }

    /// Returns this gateway as the clients of a further port see it.
    #[must_use]
    pub fn at(self: &Arc<Self>, listener: TikvListener) -> Arc<dyn ClientApi> {
        Arc::new(AtListener(self.clone(), listener))
    }

    /// Ends all requests and streams. Their clients see a transport error.
    pub async fn stop(&self) {
        for thread in &self.threads {
            let _ = thread.send(Job::Stop).await;
            thread.closed().await;
        }
    }
}

impl ClientApi for Gateway {
    fn call(
        &self,
        request: http::Request<Body>,
        remote: Arc<Remote>,
    ) -> BoxFuture<'static, http::Response<Body>> {
        let (responder, response) = oneshot::channel();
        let thread = self.next.fetch_add(1, Ordering::Relaxed) % self.threads.len();
        let _ = self.threads[thread]
            .try_send(Job::Serve(Incoming { request, remote, responder }.into()));
        Box::pin(async { response.await.unwrap_or_else(|_| unavailable().into_http()) })
    }
}

struct AtListener(Arc<Gateway>, TikvListener);

impl ClientApi for AtListener {
    fn call(
        &self,
        mut request: http::Request<Body>,
        remote: Arc<Remote>,
    ) -> BoxFuture<'static, http::Response<Body>> {
        request.extensions_mut().insert(self.1);
        self.0.call(request, remote)
    }
}

pub(crate) fn unavailable() -> Status {
    Status::unavailable("the node is overloaded or stopping")
}

pub(crate) fn unimplemented() -> Status {
    Status::unimplemented("Troupe does not serve this method; see docs/COMPATIBILITY.md")
}

async fn work(shared: Arc<Shared>, mut queue: mpsc::Receiver<Job>) {
    let (mut running, mut jobs) = (JoinSet::new(), Vec::new());
    'serving: while queue.recv_many(&mut jobs, TURN).await > 0 {
        while running.try_join_next().is_some() {}
        let mut puts = Vec::new();
        for job in jobs.drain(..) {
            match job {
                Job::Serve(incoming) if incoming.is_put() => puts.push(*incoming),
                Job::Serve(incoming) => drop(running.spawn_local(serve(shared.clone(), incoming))),
                Job::Etcd(job) => {
                    drop(running.spawn_local(etcd::serve_far_gateway(shared.clone(), job)))
                }
                Job::Stop => break 'serving,
            }
        }
        if !puts.is_empty() {
            let shared = shared.clone();
            running.spawn_local(async move {
                tikv::serve_puts(puts.into_iter().filter_map(|it| it.open(&shared)).collect()).await
            });
        }
    }
    running.shutdown().await;
}

impl Incoming {
    fn is_grpc(&self) -> bool {
        let content_type = self.request.headers().get(http::header::CONTENT_TYPE);
        self.request.version() == http::Version::HTTP_2
            && content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"))
    }

    fn is_put(&self) -> bool {
        self.request.uri().path() == "/tikvpb.Tikv/RawPut" && self.is_grpc()
    }

    /// Admits a gRPC request, or responds with the reason why not.
    fn open(self, shared: &Arc<Shared>) -> Option<Exchange> {
        let Self { request, remote, responder } = self;
        let is_check = || request.uri().path() == "/grpc.health.v1.Health/Check";
        let admission = &shared.admission;
        let permit = admission
            .admit_exchange()
            .or_else(|| is_check().then(|| admission.admit_extra_check())?)?;
        match Client::admit(shared, &request, remote) {
            Ok(client) => Some(Exchange::new(client, request.into_body(), responder, permit)),
            Err(status) => {
                let _ = responder.send(status.into_http());
                None
            }
        }
    }
}

async fn serve(shared: Arc<Shared>, incoming: Box<Incoming>) {
    if !incoming.is_grpc() || incoming.request.uri().path().starts_with("/grpc.reflection.") {
        return Box::pin(serve_without_exchange(&shared, *incoming)).await;
    }
    let Some(mut exchange) = incoming.open(&shared) else { return };
    let result = route(&mut exchange).await;
    exchange.finish(result);
}

/// Serves PD's HTTP paths and reflection.
async fn serve_without_exchange(shared: &Arc<Shared>, incoming: Incoming) {
    let Some(_permit) = shared.admission.admit_exchange() else { return };
    let (is_grpc, Incoming { request, remote, responder }) = (incoming.is_grpc(), incoming);
    let response = match Client::admit(shared, &request, remote) {
        client if !is_grpc => pd::serve_http(client, request).await,
        Ok(client) => reflect(&client, request).await.unwrap_or_else(Status::into_http),
        Err(status) => status.into_http(),
    };
    let _ = responder.send(response);
}

async fn route(exchange: &mut Exchange) -> Result<(), Status> {
    let client = exchange.client.clone();
    match client.uri.path().rsplit_once('/').unwrap_or_default() {
        ("/tikvpb.Tikv", method) => tikv::serve(method, exchange).await,
        ("/pdpb.PD" | "/keyspacepb.Keyspace" | "/diagnosticspb.Diagnostics", method) => {
            Box::pin(pd::serve(method, exchange)).await
        }
        ("/import_sstpb.ImportSST", method) => Box::pin(import::serve(method, exchange)).await,
        ("/backup.Backup", "backup") => Box::pin(br::backup(exchange)).await,
        ("/cdcpb.ChangeData", method) => Box::pin(cdc::serve(method, exchange)).await,
        ("/logbackup.LogBackup", method) => Box::pin(br::log::serve(method, exchange)).await,
        ("/meta_storagepb.MetaStorage", method) => {
            Box::pin(pd::meta_storage::serve(method, exchange)).await
        }
        ("/resource_manager.ResourceManager", method) => {
            Box::pin(pd::resource_groups::serve(method, exchange)).await
        }
        (service, method) if service.starts_with("/etcdserverpb.") => {
            Box::pin(etcd::serve(method, exchange)).await
        }
        ("/grpc.health.v1.Health", "Check") => Box::pin(report_health(exchange, false)).await,
        ("/grpc.health.v1.Health", "Watch") => Box::pin(report_health(exchange, true)).await,
        _ => Err(unimplemented()),
    }
}

/// No limit applies, because clients take a failed check for a dead node.
async fn report_health(exchange: &mut Exchange, keeps_watching: bool) -> Result<(), Status> {
    let HealthCheckRequest {} = exchange.request().await?.0;
    exchange.send(&HealthCheckResponse { status: ServingStatus::Serving.into() }).await?;
    if keeps_watching {
        exchange.close_input();
        exchange.start_stream();
        exchange.closed().await;
    }
    Ok(())
}

async fn reflect(
    client: &Client,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Status> {
    // These streams escape the memory limit.
    client.check_admin()?;
    let builder = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(proto::DESCRIPTORS);
    let invalid = |error: tonic_reflection::server::Error| Status::internal(error.to_string());
    let Ok(response) = if request.uri().path().contains(".v1alpha.") {
        builder
            .build_v1alpha()
            .map_err(invalid)?
            .max_decoding_message_size(MAX_REFLECTION_BYTES)
            .call(request)
            .await
    } else {
        builder
            .build_v1()
            .map_err(invalid)?
            .max_decoding_message_size(MAX_REFLECTION_BYTES)
            .call(request)
            .await
    };
    Ok(response)
}
