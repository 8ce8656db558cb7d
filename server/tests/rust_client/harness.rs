//! The cluster that users start in their own tests.
use super::number;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use troupe::testing::{Cluster, Fault};
use troupe::{Client, Error, Step, Txn};

async fn pay(db: &Client) -> troupe::Result<()> {
    let transfer = Txn::new().then(Step::add("ada", -10)).then(Step::add("bob", 10));
    while let Err(Error::OutcomeUnknown { .. }) = db.txn(&transfer).await {}
    Ok(())
}

async fn bob_is_paid_once() -> troupe::Result<()> {
    let cluster = Cluster::start().await?;
    let db = cluster.builder().timeout(Duration::from_secs(1)).build()?;
    cluster.inject(Fault::lose_reply().lasting(Duration::from_secs(3))).await?;
    pay(&db).await?;
    assert_eq!(db.get("bob").await?.unwrap().text()?, "10");
    Ok(())
}

async fn with_a_key_bob_is_paid_once() -> troupe::Result<()> {
    let cluster = Cluster::start().await?;
    let db = cluster.builder().timeout(Duration::from_secs(1)).build()?;
    cluster.inject(Fault::lose_reply().lasting(Duration::from_secs(3))).await?;
    pay(&db.with_idempotency_key("invoice-1")).await?;
    assert_eq!(number(&cluster.client()?, "bob").await, 10);
    Ok(())
}

async fn every_fault_is_accepted_and_healed() -> troupe::Result<()> {
    let (cluster, delay) = (Cluster::start().await?, Duration::from_millis(5));
    let db = cluster.client()?;
    db.put("a", "1").await?;
    let kill = cluster.inject(Fault::kill(cluster.leader_of("a").await?)).await?;
    assert_eq!(number(&db, "a").await, 1);
    cluster.undo(kill).await?;
    cluster.undo(kill).await?;
    for fault in [
        Fault::crash_actor(1, "gc"),
        Fault::restart(2),
        Fault::cut_link(1).to(2),
        Fault::delay_link(1, delay),
        Fault::thin_link(1, 1 << 20),
        Fault::lossy_link(1, 1),
        Fault::slow_disk(delay).on(3),
        Fault::fill_disk().on(3),
        Fault::shift_clock(3, -5),
        Fault::lose_reply().times(2),
        Fault::pause(1),
    ] {
        cluster.inject(fault).await?;
    }
    assert!(cluster.inject(Fault::kill(4)).await.is_err());
    cluster.heal().await?;
    db.put("a", "2").await.map(drop)
}

/// Runs `test` as a user would, with `TROUPE_BIN` set. That takes another process, which runs the calling
/// test again and gets `None`. This one gets what it has printed, and its temporary directory.
async fn as_user(test: impl Future<Output = troupe::Result<()>>) -> Option<(String, TempDir)> {
    if std::env::var_os("IS_USERS_TEST").is_some() {
        test.await.unwrap();
        return None;
    }
    let temporary = tempfile::tempdir().unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", std::thread::current().name().unwrap()]).env("IS_USERS_TEST", "1");
    command.env("TROUPE_BIN", env!("CARGO_BIN_EXE_troupe")).env("TMPDIR", temporary.path());
    let output = command.env_remove("TROUPE_TEST_LOGS").output().unwrap();
    Some((String::from_utf8_lossy(&output.stdout).into_owned(), temporary))
}

async fn passes_and_leaves_nothing(test: impl Future<Output = troupe::Result<()>>) {
    let Some((printed, temporary)) = as_user(test).await else { return };
    assert!(printed.contains("1 passed"), "{printed}");
    assert_eq!(temporary.path().read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn a_repeated_transfer_fails_its_test_which_leaves_the_logs_and_nothing_else() {
    let Some((printed, temporary)) = as_user(bob_is_paid_once()).await else { return };
    assert!(printed.contains(r#"right: "10""#), "{printed}");
    let left = Vec::from_iter(temporary.path().read_dir().unwrap().map(|it| it.unwrap().path()));
    let [logs] = &left[..] else { panic!("{left:?}") };
    let read = |name: &str| std::fs::read_to_string(logs.join(name)).unwrap();
    assert!(read("timeline.txt").contains("loses the reply to a commit"));
    assert!(read("slow-traces.txt").starts_with("Slow or failed requests: "));
    assert!(read("node-3.log").contains("listening"));
}

#[tokio::test]
async fn a_transfer_with_a_key_passes_its_test() {
    passes_and_leaves_nothing(with_a_key_bob_is_paid_once()).await;
}

#[tokio::test]
async fn a_cluster_takes_every_fault() {
    passes_and_leaves_nothing(every_fault_is_accepted_and_healed()).await;
}

#[test]
fn the_manual_shows_this_test() {
    let manual = include_str!("../../../docs/using/faults.md");
    let block = manual.split("```rust\n").nth(1).unwrap().split("```").next().unwrap();
    for item in block.split("\n\n").skip(1) {
        let item = item.trim_start_matches("#[tokio::test]\n");
        assert!(include_str!("harness.rs").contains(item), "this is in no test:\n{item}");
    }
}
