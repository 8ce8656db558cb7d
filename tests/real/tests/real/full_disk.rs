//! Real nodes on small disks. A full node rejects new data, keeps serving, and accepts writes again
//! once space is freed. Also covers a leader with no space for a snapshot. For a disk on which every
//! write fails, see `b15_…` in `crashes.rs`.
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;
use troupe_real::nemesis::cluster::{Cluster, Plan, built_troupe};
use troupe_real::nemesis::nodes::Nodes;
use troupe_real::nemesis::regions::{Shape, region, region_of};

/// Upper bound on any wait.
const DEADLINE: Duration = Duration::from_secs(60);
/// The engine flushes every ten seconds, and the log is purged every two.
const WHILE_FULL: Duration = Duration::from_secs(15);

/// Starts node 1 on its own tmpfs of `$SIZE`. A ballast file occupies `$BALLAST` of it until the
/// file `room` appears.
const START: &str = r#"#!/bin/sh
# Options of the node follow.
case "$*" in
    */node-1/*) ;;
    *) exec "$TROUPE" "$@" ;;
esac
here=$(dirname "$0")
mkdir -p "$here/node-1/data"
exec unshare $MOUNT sh -c '
    data="$0/node-1/data"
    mount -t tmpfs -o size=$SIZE none "$data" || exit 1
    head -c $BALLAST /dev/zero > "$data/ballast"
    # The node takes the place of this shell, and its process id.
    (while [ ! -e "$0/room" ] && kill -0 $$ 2> /dev/null; do sleep 0.1; done; rm "$data/ballast") &
    troupe=$1; shift
    exec "$troupe" "$@" --set storage.write-buffer=$BUFFER --set storage.log-file=1MiB
' "$here" "$TROUPE" "$@"
"#;

fn starter(folder: &Path, [size, ballast, buffer]: [&str; 3]) -> PathBuf {
    use std::os::unix::fs::PermissionsExt;
    let may_mount = std::process::Command::new("unshare").args(["-m", "true"]).status();
    let mount = if may_mount.is_ok_and(|status| status.success()) { "-m" } else { "-rm" };
    let troupe = built_troupe();
    let script = START.replace("$MOUNT", mount).replace("$TROUPE", &troupe.to_string_lossy());
    let script = script.replace("$SIZE", size).replace("$BALLAST", ballast);
    let script = script.replace("$BUFFER", buffer);
    let path = folder.join("start.sh");
    std::fs::write(&path, script).expect("the script");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).expect("its mode");
    path
}

struct Client {
    http: reqwest::Client,
    keys: String,
}

impl Client {
    /// Writes a 256 KiB value and returns the response's status and body.
    async fn put(&self, n: u32) -> (u16, String) {
        // Incompressible data.
        let value: Vec<u8> = (0_u32..64 << 10)
            .flat_map(|i| {
                i.wrapping_mul(0x9E37_79B9).wrapping_add(n).rotate_left(i % 31).to_le_bytes()
            })
            .collect();
        let answer =
            self.http.put(format!("{}/v{n}?timeout=5s", self.keys)).body(value).send().await;
        let answer = answer.expect("a response");
        (answer.status().as_u16(), answer.text().await.expect("a body"))
    }

    /// Reads never wait for the disk.
    async fn read(&self, n: u32) {
        let read = self.http.get(format!("{}/v{n}?raw", self.keys)).send().await;
        let read = read.expect("a response");
        assert!(read.status().is_success(), "{read:?}");
        assert_eq!(read.bytes().await.expect("a body").len(), 256 << 10);
    }

    /// Deletes a value, retrying while the outcome is unknown. A delete can stall because a
    /// compaction may hold the last free space for seconds.
    async fn delete(&self, n: u32) {
        let url = format!("{}/v{n}", self.keys);
        let until = Instant::now() + DEADLINE;
        loop {
            let deleted = self.http.delete(format!("{url}?timeout=5s")).send().await;
            let deleted = deleted.expect("a response");
            if deleted.status().is_success() {
                return;
            }
            let body = deleted.text().await.expect("a body");
            assert!(body.contains("OUTCOME_UNKNOWN"), "{body}");
            assert!(Instant::now() < until, "the delete never succeeded: {body}");
        }
    }
}

/// Starts a node and writes until its disk is full. Also returns the number of values written.
async fn fill(folder: &Path) -> (Cluster, Client, u32) {
    let plan = Plan::new(starter(folder, ["400m", "250M", "1MiB"]), folder.to_owned(), 1, 1);
    let cluster = Cluster::found(plan).await;
    let http = troupe_real::http_client().timeout(DEADLINE).build().expect("a client");
    let client = Client { http, keys: format!("{}/v1/raw/keys", cluster.url(0)) };
    let mut stored = 0;
    loop {
        let (status, body) = client.put(stored).await;
        if body.contains("DISK_FULL") {
            break;
        }
        // If the disk fills between two checks, a write that is already in the log waits for space.
        assert!(status == 200 || body.contains("OUTCOME_UNKNOWN"), "{status}: {body}");
        stored += 1;
        assert!(stored < 4 * 400, "stored more than the disk can hold");
    }
    assert!(stored > 100, "only {stored} values fitted in 150 MiB");
    (cluster, client, stored)
}

async fn fill_and_free(folder: &Path) {
    let (mut cluster, client, stored) = fill(folder).await;
    let until = Instant::now() + WHILE_FULL;
    for n in 0.. {
        client.read(n).await;
        client.delete(n).await;
        if Instant::now() > until {
            break;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let ended = cluster.take_exit_status(0);
    assert!(ended.is_none(), "the node exited on a full disk: {ended:?}");
    std::fs::write(folder.join("room"), "").expect("the signal file is written");
    let until = Instant::now() + DEADLINE;
    while client.put(stored).await.0 != 200 {
        assert!(Instant::now() < until, "writes still fail after space was freed");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let ended = cluster.stop().await;
    assert!(ended.is_empty(), "{ended:?}");
}

/// Frees space only by deleting keys; the ballast stays.
async fn fill_and_delete(folder: &Path) {
    let (mut cluster, client, stored) = fill(folder).await;
    for n in 0..stored {
        client.delete(n).await;
    }
    let until = Instant::now() + DEADLINE;
    for n in 0..stored / 2 {
        while client.put(n).await.0 != 200 {
            assert!(Instant::now() < until, "value {n} of {stored} is rejected after the deletes");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    let ended = cluster.stop().await;
    assert!(ended.is_empty(), "{ended:?}");
}

/// Node 1 has space for 150 MiB of values and for compaction, but not for a snapshot, which must
/// leave 256 MiB free.
async fn replace_while_the_leader_lacks_room(folder: &Path) {
    let plan = Plan::new(starter(folder, ["600m", "50M", "8MiB"]), folder.to_owned(), 4, 1);
    let mut cluster = Cluster::found(plan).await;
    let http = troupe_real::http_client().timeout(DEADLINE).build().expect("a client");
    let client = Client { http, keys: format!("{}/v1/raw/keys", cluster.url(0)) };
    for n in 0..600 {
        let (status, body) = client.put(n).await;
        assert_eq!(status, 200, "{body}");
    }
    let nodes = Nodes::new(cluster.urls());
    let id = region_of(&nodes, 0, b"v0").await.expect("its Region");
    // Retry while PD has its own operator running on the Region.
    let change = async |what: &str, body: String| {
        let url = format!("{}/v1/regions/{id}/{what}", cluster.url(0));
        let until = Instant::now() + DEADLINE;
        loop {
            let request = client.http.post(&url).header("Content-Type", "application/json");
            let answer = request.body(body.clone()).send().await.expect("a response");
            if answer.status().is_success() {
                return;
            }
            let answer = answer.text().await.expect("a body");
            assert!(answer.contains("OPERATOR_RUNNING"), "{answer}");
            assert!(Instant::now() < until, "{answer}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let until = async |what: &str, is_it: &dyn Fn(&Shape) -> bool| {
        let until = Instant::now() + DEADLINE;
        loop {
            let shape = region(&nodes, 0, id).await;
            if let Some(shape) = shape.as_ref().filter(|shape| is_it(shape)) {
                return shape.clone();
            }
            assert!(Instant::now() < until, "{what}: {shape:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    change("transfer-leader", r#"{"store":1}"#.to_owned()).await;
    let before = until("node 1 leads", &|shape| shape.leader == Some(0)).await;
    let has = |shape: &Shape, node| shape.replicas.iter().any(|(other, _)| *other == node);
    let from = (1..4).find(|node| has(&before, *node)).expect("another replica");
    let to = (1..4).find(|node| !has(&before, *node)).expect("a node without one");
    change("move-peer", format!(r#"{{"from":{},"to":{}}}"#, from + 1, to + 1)).await;
    let is_moved = |shape: &Shape| has(shape, to) && !has(shape, from);
    let after = until("the replica moves", &is_moved).await;
    assert_ne!(after.leader, Some(0), "node 1 cannot have made the snapshot");
    let ended = cluster.stop().await;
    assert!(ended.is_empty(), "{ended:?}");
}

pub(crate) fn run(test: impl AsyncFnOnce(&Path)) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let folder = std::fs::canonicalize(folder.path()).expect("its full path");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(test(&folder));
}

#[test]
fn a_node_survives_a_full_disk_and_accepts_writes_again() {
    run(fill_and_free);
}

/// Regression: compactions stopped for lack of space, and without them deletes free nothing.
#[test]
fn deleting_data_frees_space_on_a_full_disk() {
    run(fill_and_delete);
}

/// Regression: the leader could not create the snapshot, so the move never finished.
#[test]
fn a_replica_can_be_replaced_although_the_leader_lacks_room_for_a_snapshot() {
    run(replace_while_the_leader_lacks_room);
}
