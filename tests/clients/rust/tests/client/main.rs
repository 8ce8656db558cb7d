//! Tests Troupe with the crate `tikv-client`. Run them with `tests/clients/run rust`.
mod faults;
mod gc;
mod raw;
mod txn;
mod v2;

use std::fmt::Debug;
use std::process::Command;
use std::time::{Duration, Instant};
use tikv_client::{
    CheckLevel, Config, KvPair, RawClient, Snapshot, Transaction, TransactionClient,
    TransactionOptions,
};

fn env(name: &str) -> String {
    std::env::var(name).expect("run me with tests/clients/run")
}

fn endpoints() -> Vec<String> {
    env("TROUPE_PD").split(',').map(str::to_owned).collect()
}

fn config() -> Config {
    let config = Config::default().with_timeout(Duration::from_secs(10));
    let config = config.with_grpc_max_decoding_message_size(64 << 20);
    if env("TIKV_API") == "v2" { config.with_default_keyspace() } else { config }
}

async fn raw_client() -> RawClient {
    RawClient::new_with_config(endpoints(), config()).await.unwrap()
}

async fn txn_client() -> TransactionClient {
    TransactionClient::new_with_config(endpoints(), config()).await.unwrap()
}

/// Runs `tests/clients/act`, while the client's background tasks continue.
async fn act(words: &str) -> String {
    let mut command = Command::new(env("TROUPE_ACT"));
    command.args(words.split(' '));
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{words}: {}", text(output.stderr));
    text(output.stdout)
}

async fn eventually<T, E: Debug>(mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + Duration::from_secs(40);
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "timed out: {error:?}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[track_caller]
fn assert_fails<T: Debug>(result: tikv_client::Result<T>, reason: &str) {
    let error = format!("{:?}", result.unwrap_err());
    assert!(error.contains(reason), "expected {reason}, got {error}");
}

fn key(text: &str) -> String {
    text.to_owned()
}

fn under(prefix: &str) -> std::ops::Range<String> {
    format!("{prefix}/")..format!("{prefix}0")
}

fn text(bytes: impl Into<Vec<u8>>) -> String {
    String::from_utf8(bytes.into()).unwrap()
}

fn rows(pairs: impl IntoIterator<Item = KvPair>) -> Vec<String> {
    pairs.into_iter().map(|pair| format!("{}={}", text(pair.0), text(pair.1))).collect()
}

fn optimistic() -> TransactionOptions {
    TransactionOptions::new_optimistic().drop_check(CheckLevel::None)
}

fn pessimistic() -> TransactionOptions {
    TransactionOptions::new_pessimistic().drop_check(CheckLevel::None)
}

/// Begins a transaction that sets `keys` to `value`.
async fn begin(
    client: &TransactionClient,
    options: TransactionOptions,
    keys: &[&str],
    value: &str,
) -> Transaction {
    let mut txn = client.begin_with_options(options).await.unwrap();
    for name in keys {
        txn.put(key(name), value).await.unwrap();
    }
    txn
}

async fn write(client: &TransactionClient, keys: &[&str], value: &str) {
    begin(client, optimistic(), keys, value).await.commit().await.unwrap();
}

async fn snapshot(client: &TransactionClient) -> Snapshot {
    client.snapshot(client.current_timestamp().await.unwrap(), optimistic())
}

async fn scan(client: &TransactionClient, prefix: &str) -> Vec<String> {
    rows(snapshot(client).await.scan(under(prefix), 100).await.unwrap())
}
