//! A cluster of real node processes that can be killed, paused, stopped and restarted.
use super::disk::{self, FaultyDisk};
use super::keys;
use super::links::{Links, source_address};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::time::Instant;
use troupe_actors::replica::snapshot::core::RECEIVED;
use troupe_actors::replica::snapshot::folders;
use troupe_config::{ByteSize, Config};
use troupe_storage::encryption::Encryption;

/// Polling interval.
pub const POLL: Duration = Duration::from_millis(10);
/// Timeout for starting the cluster and for stopping a node.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Parameters for creating a cluster.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Path to the node binary.
    pub troupe: PathBuf,
    /// Directory for data, configuration and logs.
    pub folder: PathBuf,
    pub nodes: usize,
    /// Number of Regions per key space.
    pub regions: u32,
    /// Base configuration for all nodes.
    pub config: Config,
    /// Whether each node's gRPC port is behind a proxy. If not, [`Cluster::links`] has no effect.
    pub has_proxies: bool,
}

impl Plan {
    /// Returns a plan for small nodes with proxies, the fast clock profile and fixed Regions.
    #[must_use]
    pub fn new(troupe: PathBuf, folder: PathBuf, nodes: usize, regions: u32) -> Self {
        let mut config = Config::default().fast_clock().fixed_regions();
        config.storage.block_cache = ByteSize::mib(32);
        config.http.workers = 1;
        // The simulator has one thread, so races between actor threads can only show up here.
        config.actors.threads = 2;
        Self { troupe, folder, nodes, regions, config, has_proxies: true }
    }
}

/// Returns the path of the `troupe` binary that cargo built alongside this executable.
///
/// # Panics
/// Panics if the binary has not been built.
#[must_use]
pub fn built_troupe() -> PathBuf {
    let here = std::env::current_exe().expect("this program's own path");
    // Cargo puts a test in `build/PACKAGE/HASH/out` below the binaries.
    let built = here.ancestors().skip(1).take(5).map(|folder| folder.join("troupe"));
    let found = built.into_iter().find(|program| program.is_file());
    found.unwrap_or_else(|| panic!("no troupe near {}: cargo build --workspace", here.display()))
}

/// One node and its data.
struct Node {
    config: PathBuf,
    log: PathBuf,
    data: PathBuf,
    http: SocketAddr,
    ports: [TcpSocket; 2],
    disk: FaultyDisk,
    life: Option<Child>,
}

/// A cluster of processes. Nodes are numbered from 0. Dropping it kills them.
pub struct Cluster {
    plan: Plan,
    library: PathBuf,
    nodes: Vec<Node>,
    pub links: Arc<Links>,
}

/// Binds a free port without listening on it. The node can still listen there, but the kernel gives
/// the port to no other socket, even while the node is down.
///
/// # Panics
/// Panics if no port is free.
#[must_use]
pub fn reserve_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().expect("create a socket");
    socket.set_reuseaddr(true).expect("share the port");
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port");
    socket
}

impl Cluster {
    /// Creates a cluster in an empty directory and waits until every node is ready.
    ///
    /// # Panics
    /// Panics if the cluster fails to start.
    pub async fn found(plan: Plan) -> Self {
        std::fs::create_dir_all(&plan.folder).expect("create cluster directory");
        let library = disk::build_library(&plan.folder);
        let links = Links::new(plan.nodes);
        let mut cluster = Self { library, nodes: Vec::new(), links, plan };
        for number in 0..cluster.plan.nodes {
            let node = cluster.prepare(number).await;
            cluster.nodes.push(node);
            cluster.start(number);
            // Start nodes one at a time so that ids are assigned in order.
            cluster.until(number, "/livez").await.expect("a new node is live");
        }
        for number in 0..cluster.plan.nodes {
            cluster.until(number, "/readyz").await.expect("a new node is ready");
        }
        cluster
    }

    async fn prepare(&self, number: usize) -> Node {
        let folder = self.plan.folder.join(format!("node-{}", number + 1));
        std::fs::create_dir_all(&folder).expect("create node directory");
        let folder = std::fs::canonicalize(folder).expect("resolve node directory");
        let ports = [reserve_port(), reserve_port()];
        let [http, grpc] = ports.each_ref().map(|port| port.local_addr().expect("its address"));
        let mut config = self.plan.config.clone();
        config.node.http_address = http.to_string();
        config.node.grpc_address = grpc.to_string();
        if self.plan.has_proxies {
            let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            let address = proxy.local_addr().expect("proxy has an address");
            config.node.advertise_grpc = Some(address.to_string());
            tokio::spawn(self.links.clone().serve(proxy, number, grpc));
        }
        config.node.data = vec![folder.join("data")];
        config.cluster.name = "nemesis".to_owned();
        config.cluster.join =
            self.nodes.first().map(|first| first.http.to_string()).into_iter().collect();
        config.cluster.bootstrap_stores = u32::try_from(self.plan.nodes).unwrap();
        config.cluster.bootstrap_regions = self.plan.regions;
        let file = folder.join("troupe.toml");
        std::fs::write(&file, config.to_toml()).expect("write node configuration");
        Node {
            config: file,
            log: folder.join("log.txt"),
            data: folder.join("data"),
            http,
            ports,
            disk: FaultyDisk::new(folder.join("disk")),
            life: None,
        }
    }

    /// Gives every node the master keys in `file`, from its next start on.
    pub fn encrypt_after_restart(&mut self, file: &Path) {
        self.plan.config.encryption.master_key_file = Some(file.display().to_string());
    }

    /// Returns the keys of a stopped node.
    #[must_use]
    pub fn encryption(&self, node: usize) -> Encryption {
        keys::unlock(self.data(node), self.plan.config.encryption.master_key_file.as_ref())
    }

    /// Returns the number of nodes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// Returns a node's base URL.
    #[must_use]
    pub fn url(&self, node: usize) -> String {
        format!("http://{}", self.nodes[node].http)
    }

    /// Returns the addresses on which a node itself listens for HTTP and gRPC.
    #[must_use]
    pub fn addresses(&self, node: usize) -> [SocketAddr; 2] {
        self.nodes[node].ports.each_ref().map(|port| port.local_addr().expect("its address"))
    }

    /// Returns the directory in `/proc` of a running node.
    #[must_use]
    pub fn process(&self, node: usize) -> PathBuf {
        format!("/proc/{}", self.nodes[node].life.as_ref().expect("node is running").id()).into()
    }

    /// Returns the base URLs of all nodes.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        (0..self.size()).map(|node| self.url(node)).collect()
    }

    /// Returns the fault controls for a node's disk.
    #[must_use]
    pub fn disk(&self, node: usize) -> &FaultyDisk {
        &self.nodes[node].disk
    }

    /// Returns a node's data directory.
    #[must_use]
    pub fn data(&self, node: usize) -> &Path {
        &self.nodes[node].data
    }

    /// Returns the total bytes of the snapshots a node is receiving or installing, if any.
    #[must_use]
    pub fn incoming(&self, node: usize) -> Option<u64> {
        let parent = self.data(node).join("snap");
        let mut names = folders::list(&parent).expect("snapshots can be listed");
        names.retain(|name| name.starts_with(RECEIVED));
        let bytes = names.iter().map(|name| folders::bytes(&parent.join(name)));
        bytes.reduce(|sum, bytes| sum + bytes)
    }

    /// Returns the current size of a node's log file.
    #[must_use]
    pub fn log_bytes(&self, node: usize) -> u64 {
        std::fs::metadata(&self.nodes[node].log).expect("a log file").len()
    }

    /// Counts the lines that contain `text` in a node's log, starting at offset `bytes`.
    #[must_use]
    pub fn logged(&self, node: usize, text: &str, bytes: u64) -> usize {
        let mut log = File::open(&self.nodes[node].log).expect("a log file");
        let mut new = Vec::new();
        log.seek(SeekFrom::Start(bytes)).and_then(|_| log.read_to_end(&mut new)).expect("read log");
        String::from_utf8_lossy(&new).lines().filter(|line| line.contains(text)).count()
    }

    /// Starts a stopped node on its existing data.
    pub fn start(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        assert!(node.life.is_none(), "node {} is already running", number + 1);
        let log = File::options().create(true).append(true).open(&node.log).expect("a log file");
        let mut command = Command::new(&self.plan.troupe);
        command
            .arg("start")
            .arg("--config")
            .arg(&node.config)
            .env_remove("TROUPE_CONFIG")
            .env("NEMESIS_SOURCE", source_address(number).to_string())
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a log file"))
            .stderr(log);
        if let Some(file) = &self.plan.config.encryption.master_key_file {
            command.arg(format!("--set=encryption.master-key-file={file}"));
        }
        node.disk.attach(&mut command, &self.library, &node.data);
        node.life = Some(command.spawn().expect("the node starts"));
    }

    fn signal(&self, number: usize, signal: Signal) {
        let life = self.nodes[number].life.as_ref().expect("node is running");
        kill_process(Pid::from_child(life), signal).expect("the node is a child of this process");
    }

    /// Kills a node with `SIGKILL`.
    pub fn kill(&mut self, number: usize) {
        let mut life = self.nodes[number].life.take().expect("node is running");
        life.kill().expect("the node is a child of this process");
        life.wait().expect("a killed child exits");
    }

    /// Pauses a node with `SIGSTOP`.
    pub fn pause(&self, number: usize) {
        self.signal(number, Signal::STOP);
    }

    /// Resumes a paused node.
    pub fn resume(&self, number: usize) {
        self.signal(number, Signal::CONT);
    }

    /// If a node has exited on its own, marks it as stopped and returns its exit status.
    pub fn take_exit_status(&mut self, number: usize) -> Option<ExitStatus> {
        let life = self.nodes[number].life.as_mut()?;
        let status = life.try_wait().expect("the node is a child of this process")?;
        self.nodes[number].life = None;
        Some(status)
    }

    /// Checks that a node has not exited on its own.
    ///
    /// # Errors
    /// Fails with its exit status and the end of its log.
    pub fn check_alive(&mut self, number: usize) -> Result<(), String> {
        let Some(status) = self.take_exit_status(number) else { return Ok(()) };
        Err(format!("node {} exited with {status}{}", number + 1, end_of(&self.nodes[number].log)))
    }

    /// Returns whether a node has exited on its own, and leaves that for [`Self::check_alive`] to report.
    pub fn has_exited(&mut self, number: usize) -> bool {
        let life = self.nodes[number].life.as_mut().expect("node was started");
        life.try_wait().expect("the node is a child of this process").is_some()
    }

    /// Returns whether a node was running when last checked.
    #[must_use]
    pub fn runs(&self, number: usize) -> bool {
        self.nodes[number].life.is_some()
    }

    /// Waits for a node to exit on its own. Returns `None` on timeout.
    pub async fn until_exited(&mut self, number: usize, patience: Duration) -> Option<ExitStatus> {
        let deadline = Instant::now() + patience;
        loop {
            let ended = self.take_exit_status(number);
            if ended.is_some() || Instant::now() >= deadline {
                return ended;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Shuts down all nodes. Returns an error message for each one that did not exit cleanly.
    pub async fn stop(&mut self) -> Vec<String> {
        for number in 0..self.size() {
            self.signal(number, Signal::TERM);
        }
        let mut wrong = Vec::new();
        for number in 0..self.size() {
            match self.until_exited(number, TIMEOUT).await {
                Some(status) if status.success() => {}
                Some(status) => wrong.push(format!("node {} stopped with {status}", number + 1)),
                None => wrong.push(format!("node {} did not stop", number + 1)),
            }
        }
        wrong
    }

    /// Clears a node's panic mark, as an administrator would after investigating.
    pub fn clear_mark(&self, number: usize) {
        let data = &self.nodes[number].data;
        troupe_storage::failure::clear_marks(data).expect("the mark is removed");
    }

    /// Polls `path` on a node until the request succeeds. Returns the elapsed time.
    ///
    /// # Errors
    /// Fails if the node exits or does not respond in time.
    pub async fn until(&mut self, number: usize, path: &str) -> Result<Duration, String> {
        let client = crate::http_client().timeout(Duration::from_secs(2)).build().unwrap();
        let url = format!("{}{path}", self.url(number));
        let started = Instant::now();
        while !client.get(&url).send().await.is_ok_and(|answer| answer.status().is_success()) {
            self.check_alive(number)?;
            if started.elapsed() > TIMEOUT {
                let log = end_of(&self.nodes[number].log);
                return Err(format!("timed out waiting for {url}{log}"));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(started.elapsed())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for life in self.nodes.iter_mut().filter_map(|node| node.life.as_mut()) {
            // The process may already have exited.
            let _ = life.kill();
            let _ = life.wait();
        }
    }
}

/// Returns the tail of a log to quote in a report, which may outlive the log file.
fn end_of(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    let last = &lines[lines.len().saturating_sub(20)..];
    format!("; last lines of its log:\n{}", last.join("\n"))
}
