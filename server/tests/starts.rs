//! Tests that real nodes start, join and restart, and explain why when they cannot.
#![allow(clippy::unwrap_used, reason = "tests panic on failure")]
use std::fs::File;
use std::mem::ManuallyDrop;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;
use tokio::net::TcpSocket;
use troupe_actors::runtime::env::Clock;
use troupe_actors::runtime::real_env::SystemClock;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A node process, which is killed on drop.
struct Node {
    child: Child,
    http: SocketAddr,
    log: PathBuf,
}

/// Returns an address that a node can listen on, but that the kernel will not assign again.
fn reserve_address() -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    // The socket stays bound until the tests end, so the port also survives a node's restart.
    ManuallyDrop::new(socket).local_addr().unwrap()
}

fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let deadline = SystemClock.now().after(TIMEOUT);
    while !holds() {
        assert!(SystemClock.now() < deadline, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(50));
    }
}

impl Node {
    fn start(data: &Path, more: &[&str]) -> Self {
        Self::start_at([reserve_address(), reserve_address()], data, more)
    }

    fn start_at([http, grpc]: [SocketAddr; 2], data: &Path, more: &[&str]) -> Self {
        let log = data.with_extension("log");
        let child = Command::new(env!("CARGO_BIN_EXE_troupe"))
            .env_remove("TROUPE_CONFIG")
            .args(["start", "--fast-clock", "--http", &http.to_string()])
            .args(["--grpc", &grpc.to_string(), "--data"])
            .arg(data)
            .args(more)
            .stdin(Stdio::null())
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        Self { child, http, log }
    }

    fn logged(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    fn wait_until_logged(&self, any_of: &[&str]) {
        let is_logged = || any_of.iter().any(|it| self.logged().contains(it));
        wait_until(&format!("the node logs one of {any_of:?}"), is_logged);
    }

    fn wait_until_ready(&mut self) {
        let client = client();
        let url = format!("http://{}/readyz?verbose", self.http);
        let deadline = SystemClock.now().after(TIMEOUT);
        loop {
            let answer = client.get(&url).send();
            if answer.as_ref().is_ok_and(|answer| answer.status().is_success()) {
                return;
            }
            let why = answer.and_then(reqwest::blocking::Response::text);
            assert!(self.child.try_wait().unwrap().is_none(), "the node exited");
            assert!(SystemClock.now() < deadline, "not ready: {why:?}");
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits for the node to exit and returns its exit code and log.
    fn end(mut self) -> (Option<i32>, String) {
        let status = self.child.wait().unwrap();
        (status.code(), self.logged())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        // One node often fails a test because of what happened to another.
        if thread::panicking() {
            let log = std::fs::read_to_string(&self.log).unwrap_or_default();
            eprintln!("{}:\n{log}", self.log.display());
        }
    }
}

fn client() -> reqwest::blocking::Client {
    let builder = reqwest::blocking::ClientBuilder::from(troupe::http::http_client(None).unwrap());
    builder.timeout(TIMEOUT).build().unwrap()
}

/// Regression: the second node waited for the three PD replicas in its own configuration, although
/// the cluster had been created with one.
#[test]
fn a_joining_node_uses_the_clusters_replica_count() {
    let folder = tempfile::tempdir().unwrap();
    let one = ["--set", "cluster.replicas=1", "--set", "cluster.pd-replicas=1"];
    let founder = [&one[..], &["--set", "cluster.bootstrap-stores=2"]].concat();
    let mut first = Node::start(&folder.path().join("a"), &founder);
    let join = first.http.to_string();
    let mut second = Node::start(&folder.path().join("b"), &["--join", &join]);
    second.wait_until_ready();
    first.wait_until_ready();
}

#[test]
fn nodes_with_the_same_options_create_one_cluster_and_never_a_second() {
    let folder = tempfile::tempdir().unwrap();
    let addresses = [(); 2].map(|()| [reserve_address(), reserve_address()]);
    let join = format!("{},{}", addresses[0][0], addresses[1][0]);
    let more = ["--join", &join, "--create-if-new", "--set", "cluster.bootstrap-stores=2"];
    let start = |at: usize, data| Node::start_at(addresses[at], &folder.path().join(data), &more);
    let first = start(0, "a");
    first.wait_until_logged(&["waits for its cluster"]);
    assert_eq!(client().get(format!("http://{}/readyz", first.http)).send().unwrap().status(), 503);
    let mut nodes = [first, start(1, "b")];
    nodes.iter_mut().for_each(Node::wait_until_ready);
    let list_of_nodes = folder.path().join("b/nodes.json");
    wait_until("the list of nodes is saved", || list_of_nodes.exists());
    drop(nodes);

    // 0.1.0 did not mark a member's directory.
    let identity = folder.path().join("b/identity");
    let unmarked = std::fs::read_to_string(&identity).unwrap().replace(" member", "");
    std::fs::write(identity, unmarked).unwrap();
    let emptied = start(0, "empty");
    emptied.wait_until_logged(&["waits for its cluster"]);
    let _member = start(1, "b");
    emptied.wait_until_logged(&["so this one joins", "creates the cluster"]);
    assert!(!emptied.logged().contains("creates the cluster"));
}

#[test]
fn empty_nodes_create_no_cluster_while_a_member_outside_their_list_calls_them() {
    let folder = tempfile::tempdir().unwrap();
    let addresses = [(); 2].map(|()| [reserve_address(), reserve_address()]);
    let mut first = Node::start_at(addresses[0], &folder.path().join("a"), &[]);
    let mut member = Node::start(&folder.path().join("b"), &["--join", &first.http.to_string()]);
    first.wait_until_ready();
    member.wait_until_ready();
    drop(first);

    let join = format!("{},{}", addresses[0][0], addresses[1][0]);
    let more = ["--join", &join, "--create-if-new"];
    let emptied = Node::start_at(addresses[0], &folder.path().join("empty"), &more);
    emptied.wait_until_logged(&["waits for its cluster"]);
    let _new = Node::start_at(addresses[1], &folder.path().join("new"), &more);
    emptied.wait_until_logged(&["expects its node 1", "listening"]);
    assert!(!folder.path().join("empty/identity").exists(), "it has created a cluster");
    assert_eq!(emptied.end().0, Some(1));
}

/// Regression: a node that started before its seed ran without the cluster's settings.
#[test]
fn a_new_node_waits_for_the_clusters_settings() {
    let folder = tempfile::tempdir().unwrap();
    let (data, addresses) = (folder.path().join("a"), [reserve_address(), reserve_address()]);
    let one = ["--set", "cluster.replicas=1", "--set", "cluster.pd-replicas=1"];
    let mut first = Node::start_at(addresses, &data, &one);
    first.wait_until_ready();
    let client = client();
    let set = client.put(format!("http://{}/v1/config", first.http));
    let settings = serde_json::json!({ "settings": { "limits.batch-keys": "77" } });
    set.json(&settings).send().unwrap().error_for_status().unwrap();
    let seed = first.http.to_string();
    drop(first);

    let mut second = Node::start(&folder.path().join("b"), &["--join", &seed]);
    let deadline = SystemClock.now().after(TIMEOUT);
    while !second.logged().contains("retrying") {
        assert!(SystemClock.now() < deadline, "the node did not retry");
        thread::sleep(Duration::from_millis(50));
    }
    let mut first = Node::start_at(addresses, &data, &one);
    first.wait_until_ready();
    second.wait_until_ready();
    let url = format!("http://{}/v1/config/explain?prefix=limits.batch-keys", second.http);
    let explained: serde_json::Value = client.get(url).send().unwrap().json().unwrap();
    let setting = &explained["items"][0];
    assert!(setting["value"] == 77 && setting["needs_restart"] == false, "{setting}");
}

/// Regression: all of these failures blamed another process and never showed the real cause.
#[test]
fn a_node_that_cannot_open_its_disk_says_why() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let one = ["--set", "cluster.replicas=1", "--set", "cluster.pd-replicas=1"];
    let mut node = Node::start(&data, &one);
    node.wait_until_ready();
    let refused = |cause: &str| {
        let (code, log) = Node::start(&data, &[]).end();
        let why = format!("cannot open the data directory {}: {cause}", data.display());
        assert!(code == Some(74) && log.contains(&why), "{code:?}: {log}");
        log
    };
    refused("another process is using the database");
    drop(node);

    let damage = |damaged: &Path| {
        let whole = std::fs::read(damaged).unwrap();
        let mut bytes = whole.clone();
        bytes[10..].iter_mut().take(100).for_each(|byte| *byte ^= 0xFF);
        std::fs::write(damaged, bytes).unwrap();
        whole
    };
    let current = data.join("kv/CURRENT");
    let whole = damage(&current);
    refused("the key-value engine failed: Corruption: CURRENT file does not end with newline");
    std::fs::write(&current, whole).unwrap();

    damage(&data.join("raft/0000000000000001.raftlog"));
    let log = refused("the Raft log failed: raft log file ");
    assert!(log.contains(" bytes had been synced: confirmed entries or votes are lost"), "{log}");
}

/// Regression: a large Store ran out of file descriptors.
#[cfg(target_os = "linux")]
#[test]
fn a_node_raises_its_limit_on_open_files() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    // The node inherits this limit. So do those of other tests, which raise it too.
    let maximum = getrlimit(Resource::Nofile).maximum.unwrap();
    setrlimit(Resource::Nofile, Rlimit { current: Some(maximum - 1), maximum: Some(maximum) })
        .unwrap();
    let folder = tempfile::tempdir().unwrap();
    let one = ["--set", "cluster.replicas=1", "--set", "cluster.pd-replicas=1"];
    let mut node = Node::start(&folder.path().join("data"), &one);
    node.wait_until_ready();
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.child.id())).unwrap();
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    assert_eq!(files.split_whitespace().next().unwrap(), maximum.to_string());
}

/// Regression: raft-engine warned about "Corruption" on every start.
#[test]
fn a_restarted_node_logs_no_warnings() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    for _ in 0..2 {
        let one = ["--set", "cluster.replicas=1", "--set", "cluster.pd-replicas=1"];
        let mut node = Node::start(&data, &one);
        node.wait_until_ready();
        let log = node.logged();
        assert!(log.contains("INFO") && !log.contains("WARN"), "{log}");
    }
}
