//! One node of the demo as a child process: starting, pausing and stopping it.
use super::DemoError;
use super::plan::{NodePlan, is_for_one_node};
use crate::sys::signal_process;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;
use tokio::net::TcpSocket;
use troupe_config::Config;
use troupe_node::boot::STOP_TIMEOUT;

const POLL: Duration = Duration::from_millis(10);

pub(crate) struct Member {
    pub number: u32,
    pub url: String,
    pub data: PathBuf,
    /// `None` for the demo's own standard error.
    pub log: Option<PathBuf>,
    config: Config,
    file: PathBuf,
    program: PathBuf,
    /// Held until the first start, so that no other node or demo takes the ports.
    listeners: Cell<Vec<TcpListener>>,
    reserved: RefCell<Vec<TcpSocket>>,
    /// The latest process, which may have exited.
    child: RefCell<Option<Child>>,
}

/// Keeps the system from assigning the port of `listener` to others while its node is down. The socket
/// does not listen, so connections are refused, and the node can still bind the port.
fn reserve(listener: TcpListener) -> io::Result<TcpSocket> {
    let (address, socket) = (listener.local_addr()?, TcpSocket::new_v4()?);
    socket.set_reuseaddr(true)?;
    drop(listener);
    socket.bind(address).map(|()| socket)
}

impl Member {
    /// Writes the node's configuration file.
    pub(super) fn new(plan: NodePlan, logs_to_terminal: bool) -> Result<Self, DemoError> {
        let url = plan.url();
        let NodePlan { number, folder, mut config, http, grpc } = plan;
        let failed = |path: &Path| {
            let path = path.to_owned();
            |source| DemoError::Files { path, source }
        };
        let folder = std::fs::canonicalize(&folder).map_err(failed(&folder))?;
        let (data, file) = (folder.join("data"), folder.join("troupe.toml"));
        config.node.data = vec![data.clone()];
        std::fs::write(&file, config.to_toml()).map_err(failed(&file))?;
        let program = std::env::current_exe()
            .map_err(|error| DemoError::Node { node: number, why: error.to_string() })?;
        Ok(Self {
            log: (!logs_to_terminal).then(|| folder.join("log.txt")),
            listeners: Cell::new(vec![http, grpc]),
            reserved: RefCell::default(),
            child: RefCell::default(),
            number,
            url,
            data,
            config,
            file,
            program,
        })
    }

    /// Returns the command that starts this node without the demo.
    pub(super) fn command(&self) -> [String; 4] {
        let [program, file] = [&self.program, &self.file].map(|it| it.display().to_string());
        [program, "start".to_owned(), "--config".to_owned(), file]
    }

    /// Starts a process. With the node's end of a `channel` to the demo, it offers faults.
    pub(crate) fn start(&self, channel: Option<UnixStream>) -> io::Result<()> {
        let mut command = Command::new(&self.program);
        match channel {
            Some(channel) => {
                command.args(["demo", "--as-node"]).arg(&self.file).stdin(OwnedFd::from(channel))
            }
            None => command
                .args(&self.command()[1..])
                .args(self.config.cluster.join.is_empty().then_some("--new-cluster"))
                .stdin(Stdio::null()),
        };
        match &self.log {
            Some(path) => {
                let log = File::options().create(true).append(true).open(path)?;
                command.stdout(log.try_clone()?).stderr(log)
            }
            // Ctrl-C is for the demo. After it, the demo's own signal would force the node's exit.
            None => command.process_group(0),
        };
        #[cfg(target_os = "linux")]
        crate::sys::die_with_parent(&mut command);
        for (name, _) in std::env::vars().filter(|(name, _)| is_for_one_node(name)) {
            command.env_remove(name);
        }
        let ports = self.listeners.take().into_iter().filter_map(|it| reserve(it).ok());
        self.reserved.borrow_mut().extend(ports);
        self.child.replace(Some(command.spawn()?));
        Ok(())
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.borrow().as_ref().map(Child::id)
    }

    /// Returns how the latest process has ended, if it has.
    pub(crate) fn exit(&self) -> Option<ExitStatus> {
        self.child.borrow_mut().as_mut()?.try_wait().ok()?
    }

    pub(crate) fn is_running(&self) -> bool {
        self.pid().is_some() && self.exit().is_none()
    }

    pub(crate) fn signal(&self, signal: i32) {
        // The id of a process that has ended may be another's.
        if let Some(pid) = self.pid().filter(|_| self.is_running()) {
            signal_process(pid, signal);
        }
    }

    pub(crate) async fn until_exit(&self) {
        while self.is_running() {
            tokio::time::sleep(POLL).await;
        }
    }

    pub(crate) async fn kill(&self) {
        self.signal(libc::SIGKILL);
        self.until_exit().await;
    }

    /// Asks the node to stop, and kills it if that takes too long.
    pub(crate) async fn stop(&self) {
        self.signal(libc::SIGTERM);
        self.signal(libc::SIGCONT);
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.until_exit()).await;
        self.kill().await;
    }

    /// Waits until a process that has just started listens. By then it has its id, so the next node can join.
    pub(crate) async fn until_listening(&self, certs: Option<&Path>) -> Result<(), DemoError> {
        tokio::select! {
            result = super::banner::until_listening(&self.url, certs) => result,
            () = self.until_exit() => {
                // The log of a temporary cluster is about to be deleted.
                let log = self.log.as_ref().and_then(|it| std::fs::read_to_string(it).ok());
                let why = log.as_deref().and_then(|it| it.lines().last()).unwrap_or("it has exited");
                Err(DemoError::Node { node: self.number, why: why.to_owned() })
            }
        }
    }

    fn describe(&self) -> Value {
        let grpc = &self.config.node.grpc_address;
        let listeners = self.config.cluster.tikv_listeners.iter();
        let listeners = BTreeMap::from_iter(listeners.map(|it| (it.name(), it.address(grpc))));
        json!({
            "id": self.number,
            "pid": self.pid(),
            "http": self.url,
            "grpc": grpc,
            "listeners": listeners,
            "data": self.data,
            "command": self.command(),
        })
    }
}

/// Returns the nodes as one line of JSON, for scripts.
pub(super) fn describe(members: &[Member]) -> String {
    json!({ "nodes": Vec::from_iter(members.iter().map(Member::describe)) }).to_string()
}

/// Writes [`describe`] to `path` by renaming a file, so that scripts never read a part of it.
pub(crate) fn write_control_file(path: &Path, members: &[Member]) -> Result<(), DemoError> {
    let temporary = path.with_extension("new");
    std::fs::write(&temporary, describe(members))
        .and_then(|()| std::fs::rename(&temporary, path))
        .map_err(|source| DemoError::Files { path: path.to_owned(), source })
}
