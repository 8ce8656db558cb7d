//! Runs nodes as threads of this process, with one arbiter each and real sockets between them.
use super::plan::NodePlan;
use super::{DemoError, banner};
use std::thread::JoinHandle;
use tokio::sync::{oneshot, watch};
use troupe_actors::runtime::open_files;
use troupe_config::Layers;
use troupe_node::boot::{self, BootConfig, Listeners, STOP_TIMEOUT, Server, shutdown_signal};
use troupe_storage::failure;

struct Running {
    number: u32,
    started: oneshot::Receiver<Result<(), String>>,
    thread: JoinHandle<()>,
}

/// Runs all nodes until the process receives a stop signal.
pub(super) fn run(plans: Vec<NodePlan>, certs: Option<&std::path::Path>) -> Result<(), DemoError> {
    failure::install_panic_hook(|_| {});
    open_files::raise_limit(plans.len());
    let first = plans[0].config.clone();
    let urls: Vec<String> = plans.iter().map(NodePlan::url).collect();
    let (stop, stopped) = watch::channel(false);
    let system = actix_rt::System::new();
    let mut threads = Vec::new();
    let outcome = system.block_on(async {
        // Start the nodes one at a time, so that ids are assigned in order.
        for plan in plans {
            let node = start(plan, stopped.clone())?;
            threads.push(node.thread);
            match node.started.await {
                Ok(Ok(())) => {}
                Ok(Err(why)) => return Err(DemoError::Node { node: node.number, why }),
                Err(_) => {
                    let why = "its thread exited".to_owned();
                    return Err(DemoError::Node { node: node.number, why });
                }
            }
        }
        banner::until_ready(&urls, certs).await?;
        banner::print((&urls, false), &first, None, certs);
        shutdown_signal().await;
        eprintln!("stopping; press Ctrl-C again to force it");
        Ok(())
    });
    let _ = stop.send(true);
    if outcome.is_ok() {
        system.block_on(async {
            let ended = tokio::task::spawn_blocking(move || {
                threads.into_iter().for_each(|thread| {
                    let _ = thread.join();
                });
            });
            tokio::select! {
                _ = ended => {}
                () = shutdown_signal() => std::process::exit(130),
            }
        });
    }
    outcome
}

fn start(plan: NodePlan, mut stopped: watch::Receiver<bool>) -> Result<Running, DemoError> {
    let number = plan.number;
    let mut layers = Layers::new();
    layers.profile("demo", &plan.config);
    let config = BootConfig::load(layers, None)
        .map_err(|error| DemoError::Node { node: number, why: error.to_string() })?;
    boot::limits::check(&config.config)
        .map_err(|error| DemoError::Node { node: number, why: error.to_string() })?;
    let (started_tx, started) = oneshot::channel();
    let thread = std::thread::Builder::new().name(format!("node-{number}")).spawn(move || {
        actix_rt::System::new().block_on(async move {
            let env = boot::environment(&config.config);
            let listeners = Listeners { http: plan.http, grpc: plan.grpc };
            let server = match Server::start(env, config, listeners).await {
                Ok(server) => server,
                Err(error) => {
                    let _ = started_tx.send(Err(error.to_string()));
                    return;
                }
            };
            let _ = started_tx.send(Ok(()));
            let _ = stopped.wait_for(|stop| *stop).await;
            server.stop(STOP_TIMEOUT / 5).await;
        });
    });
    let thread =
        thread.map_err(|source| DemoError::Node { node: number, why: source.to_string() })?;
    Ok(Running { number, started, thread })
}
