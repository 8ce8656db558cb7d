//! A node of the demo: a real node, plus the routes for faults and the seams that they act through.
//! It has a process of its own, so its state is global.
mod routes;
mod seams;
mod watch;

use super::api::Order;
use super::channel::Channel;
use crate::sys::signal_process;
use serde_json::Value;
use std::io;
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::OnceLock;
use troupe_http_api::{HttpParts, HttpServer};
use troupe_node::boot::Seams;
use troupe_node::cli::StartArgs;
use troupe_node::node::Node;
use troupe_terminal::CliError;

static DEMO: OnceLock<Channel> = OnceLock::new();
/// Set once the node has started.
static SUBJECT: OnceLock<watch::Subject> = OnceLock::new();

fn demo() -> &'static Channel {
    DEMO.get().expect("invariant: the channel is opened before the node starts")
}

/// Runs the node that the file `config` describes, until it receives a stop signal or the demo ends.
pub(crate) fn run(config: PathBuf) -> Result<ExitCode, CliError> {
    connect().map_err(|source| CliError::io("only `troupe demo` can start its nodes", source))?;
    let args = StartArgs { config: Some(config), new_cluster: true, ..StartArgs::default() };
    troupe_node::start::run_with(&args, Seams { env: seams::env, parts: seams::parts, serve })
}

/// Serves the channel on a thread of its own, which no fault can hold up.
fn connect() -> io::Result<()> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.peer_addr()?;
    let (channel, outbox) = Channel::new();
    DEMO.get_or_init(|| channel);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let serve = move || {
        runtime.spawn(watch::report_forever());
        let _ = runtime.block_on(outbox.run(socket, obey));
        signal_process(std::process::id(), libc::SIGKILL);
    };
    std::thread::Builder::new().name("demo".to_owned()).spawn(serve).map(drop)
}

/// Acts at once, so that orders keep their order.
fn obey(order: Order) -> impl Future<Output = Value> {
    let is_done = match &order {
        Order::Suffer(conditions) => {
            seams::suffer(*conditions);
            true
        }
        Order::Release(_) => true,
        Order::Find(actor) => seams::find(actor).is_some(),
        Order::Crash(actor) => seams::find(actor).is_some_and(|it| it.crash()),
    };
    async move {
        match (order, SUBJECT.get()) {
            (Order::Suffer(it), Some(subject)) => subject.until_disks_are(it.is_disk_full).await,
            (Order::Release(actor), Some(subject)) => subject.release(&actor).await,
            _ => {}
        }
        is_done.into()
    }
}

fn serve(node: &Node, listener: TcpListener, parts: HttpParts) -> io::Result<HttpServer> {
    SUBJECT.get_or_init(|| watch::Subject::new(node, &parts));
    troupe_http_api::server::start_with(listener, parts, routes::OPERATIONS, routes::wrap)
}
