//! Real nodes that run out of file descriptors, threads or inodes, or whose log cannot be written.
use crate::full_disk::run;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};
use troupe_actors::runtime::env::Rngs;
use troupe_actors::runtime::open_files;
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_config::ByteSize;
use troupe_real::nemesis::cluster::{Cluster, POLL, Plan, built_troupe, reserve_port};
use troupe_storage::space::free_inodes;

/// Upper bound on any wait.
const DEADLINE: Duration = Duration::from_secs(60);

/// Returns a plan for small nodes that the shell command `start` runs. Its arguments are the node's.
fn plan(folder: &Path, nodes: usize, start: &str) -> Plan {
    let script = folder.join("start.sh");
    let text = format!("#!/bin/sh\nset -- '{}' \"$@\"\n{start}\n", built_troupe().display());
    std::fs::write(&script, text).expect("the script");
    std::fs::set_permissions(&script, PermissionsExt::from_mode(0o755)).expect("its mode");
    let mut plan = Plan::new(script, folder.to_owned(), nodes, 1);
    (plan.config.node.cores, plan.has_proxies) = (2, false);
    (plan.config.storage.write_buffer, plan.config.storage.log_file) =
        (ByteSize::mib(1), ByteSize::mib(1));
    plan
}

/// Repeats a request to node 1 until its status and body contain `expected`.
async fn until(cluster: &mut Cluster, request: &str, body: &[u8], expected: &str) {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let (client, deadline) =
        (troupe_real::http_client().build().expect("a client"), Instant::now() + DEADLINE);
    loop {
        let url = format!("{}{path}", cluster.url(0));
        let sent = client.request(method.parse().expect("a method"), url).body(body.to_vec());
        let answer = match sent.timeout(DEADLINE).send().await {
            Ok(answer) => format!("{} {:?}", answer.status(), answer.text().await),
            Err(error) => error.to_string(),
        };
        (0..cluster.size()).for_each(|node| cluster.check_alive(node).expect("no node exits"));
        if answer.contains(expected) {
            return;
        }
        assert!(Instant::now() < deadline, "{request}: {answer}");
        sleep(5 * POLL).await;
    }
}

/// Writes enough for a flush and a new log file each time.
async fn write_megabytes(cluster: &mut Cluster, count: usize) {
    let mut rng = SeededRngs::new(1).rng("value");
    let value: Vec<u8> = (0..1 << 17).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
    for n in 0..count {
        until(cluster, &format!("PUT /v1/raw/keys/{n}"), &value, "200 OK").await;
    }
}

fn count(folder: &Path) -> usize {
    std::fs::read_dir(folder).expect("a directory").count()
}

/// Regression: idle connections took all descriptors, and the node aborted at its next log file.
#[test]
fn connections_leave_descriptors_for_storage_and_for_other_nodes() {
    open_files::raise_limit(1);
    run(async |folder| {
        let mut cluster = Cluster::found(plan(folder, 3, r#"ulimit -n 256; exec "$@""#)).await;
        cluster.kill(2);
        let mut clients = Vec::new();
        for address in cluster.addresses(0).repeat(150) {
            clients.push(TcpStream::connect(address).await.expect("the node listens"));
        }
        // No write succeeds unless the other node gets in again.
        cluster.kill(1);
        cluster.start(1);
        write_megabytes(&mut cluster, 5).await;
        until(&mut cluster, "GET /livez", b"", "200 OK").await;
    });
}

/// Regression: every file of the Raft log held a descriptor.
#[test]
fn the_raft_log_may_have_more_files_than_descriptors() {
    run(async |folder| {
        let mut plan = plan(folder, 1, r#"ulimit -n 256; exec "$@""#);
        plan.config.storage.log_purge_interval = 60 * DEADLINE;
        // Only the log has the values, so the restart must read its files.
        plan.config.storage.write_buffer = ByteSize::mib(64);
        plan.config.storage.flush_interval = 60 * DEADLINE;
        let mut cluster = Cluster::found(plan).await;
        write_megabytes(&mut cluster, 24).await;
        until(&mut cluster, "PUT /v1/raw/keys/last", b"kept", "200 OK").await;
        cluster.kill(0);
        cluster.start(0);
        until(&mut cluster, "GET /v1/raw/keys/last", b"", "kept").await;
        let log = cluster.data(0).join("raft");
        let open = std::fs::read_dir(cluster.process(0).join("fd")).expect("its descriptors");
        let open = open.flatten().filter_map(|it| std::fs::read_link(it.path()).ok());
        let (open, all) = (open.filter(|it| it.starts_with(&log)).count(), count(&log));
        assert!(open <= 16 && all > 24, "{open} of {all} files are open");
    });
}

/// Regression: requests that needed a new thread panicked, and `/metrics` never answered again.
#[test]
fn a_node_works_without_further_threads_and_does_not_start_with_too_few() {
    run(async |folder| {
        let mut cluster = Cluster::found(plan(folder, 1, r#"exec "$@""#)).await;
        let running = count(&cluster.process(0).join("task"));
        cluster.disk(0).refuse_threads();
        until(&mut cluster, "PUT /v1/kv/keys/a", b"1", "200 OK").await;
        let query = br#"{"from":{"prefix":"a"},"group_by":"key","agg":[{"count":{}}]}"#;
        until(&mut cluster, "POST /v1/query", query, "200 OK").await;
        for request in ["GET /metrics", "GET /v1/actors", "GET /v1/problems"] {
            until(&mut cluster, request, b"", "200 OK").await;
        }
        assert_eq!(cluster.logged(0, "panic", 0), 0);
        assert!(cluster.logged(0, "cannot start a thread", 0) > 0, "no worker lacked a thread");

        cluster.kill(0);
        cluster.start(0);
        assert_eq!(cluster.until_exited(0, DEADLINE).await.and_then(|it| it.code()), Some(1));
        let log = std::fs::read_to_string(folder.join("node-1/log.txt")).expect("its log");
        let (_, rest) = log.split_once("can start 0 threads, but needs ").expect("the reason");
        let needed: usize =
            rest.split(':').next().and_then(|it| it.parse().ok()).expect("a number");
        assert!(running <= needed, "the node asks for {needed} threads, but has {running}");
    });
}

#[test]
fn a_disk_without_inodes_counts_as_full_until_some_are_freed() {
    run(async |folder| {
        let may_mount = Command::new("unshare").args(["-m", "true"]).status();
        let mount = if may_mount.is_ok_and(|status| status.success()) { "-m" } else { "-rm" };
        let data = folder.join("node-1/data");
        std::fs::create_dir_all(&data).expect("the mount point");
        let inner = r#"mount -t tmpfs -o size=400m,nr_inodes=400 none "$0" && exec "$@""#;
        let start = format!(r#"exec unshare {mount} sh -c '{inner}' '{}' "$@""#, data.display());
        let mut cluster = Cluster::found(plan(folder, 1, &start)).await;
        let ballast = format!("{}/root{}/ballast", cluster.process(0).display(), data.display());
        std::fs::create_dir(&ballast).expect("the node's disk");
        assert!(Path::new(&ballast).with_file_name("RESERVE.inodes").exists());
        let free = free_inodes(ballast.as_ref()).expect("a fixed number of inodes");
        (0..free).for_each(|n| drop(File::create(format!("{ballast}/{n}"))));
        until(&mut cluster, "GET /v1/problems", b"", "disk_full").await;
        until(&mut cluster, "PUT /v1/raw/keys/a", b"1", "DISK_FULL").await;
        until(&mut cluster, "DELETE /v1/raw/keys/a", b"", "200 OK").await;
        assert!(cluster.logged(0, "is short of inodes", 0) > 0);
        assert!(!Path::new(&ballast).with_file_name("RESERVE.inodes").exists());
        std::fs::remove_dir_all(&ballast).expect("the ballast goes");
        until(&mut cluster, "PUT /v1/raw/keys/a", b"1", "200 OK").await;
    });
}

/// Regression: the node died of a signal or a panic instead.
#[test]
fn a_limit_that_is_too_low_is_explained_and_a_full_log_changes_no_exit_code() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    for (before, flag, code, message) in [
        ("ulimit -n 40", "", 1, "may open 40 files, but needs at least"),
        ("ulimit -f 100", "", 1, "raise the limit with `ulimit -f`"),
        ("ulimit -f 0; exec 2>log", "", 1, ""),
        ("exec 2>/dev/full", "--set=no.such=key", 78, ""),
    ] {
        let ports = [reserve_port(), reserve_port()];
        let [http, grpc] = ports.each_ref().map(|port| port.local_addr().expect("its address"));
        let start = format!("start --data data --http {http} --grpc {grpc}");
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!(r#"{before}; exec "$0" {start} {flag}"#)).arg(built_troupe());
        let output =
            shell.current_dir(&folder).env_remove("TROUPE_CONFIG").output().expect("a shell");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(code) && said.contains(message),
            "{before}: {output:?}"
        );
    }
}
