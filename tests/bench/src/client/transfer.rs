//! Transfers and balance reads for Troupe's JSON API, etcd and PostgreSQL.
//!
//! Troupe runs a transfer in one request. etcd has no add operation, so it needs two: read both
//! balances, then write both if neither has changed. On a conflict, the second request returns the
//! new balances and is retried.
use super::{Client, ClientError, Key, accepted, base, chosen};
use crate::accounts::{Accounts, Transfer};
use crate::etcd::{self, KeyValue, Response, TxnRequest, TxnResponse};
use crate::grpc::Connection;
use crate::options::{Space, TransferKind};
use bytes::Bytes;
use serde::Deserialize;
use std::fmt::Write;

const PATH: &[u8] = b"/v1/txn";
const RAW_ONLY: &str = "this client supports only raw workloads";

#[derive(Deserialize)]
struct Outcome {
    succeeded: bool,
}

#[derive(Deserialize)]
struct Rows {
    items: Vec<Row>,
}

#[derive(Deserialize)]
struct Row {
    value: Option<String>,
}

impl Client {
    /// Runs one transfer.
    ///
    /// # Errors
    /// Fails if the server does not acknowledge it or reports insufficient funds.
    pub async fn transfer(
        &mut self,
        accounts: &Accounts,
        (transfer, kind): (Transfer, TransferKind),
    ) -> Result<(), ClientError> {
        let Transfer { from, to, amount } = transfer;
        let keys = [&accounts.keys().get(from), &accounts.keys().get(to)];
        match self {
            Self::Grpc(client) => compare_and_put(client, keys, (amount, kind.conditional)).await,
            Self::Postgres(client) => client.add_to([(keys[0], -amount), (keys[1], amount)]).await,
            Self::Tikv { .. } | Self::Zookeeper(_) => Err(ClientError::Failed(RAW_ONLY.to_owned())),
            Self::Http { servers, routes } => {
                let key = Key { space: Space::Accounts, bytes: keys[0] };
                let server = chosen(servers, routes, key);
                let body = body(keys, (amount, kind));
                let mut open = server.take().await?;
                let append = |out: &mut Vec<u8>| out.extend_from_slice(body.as_bytes());
                let status = open.send(b"POST ", &[PATH], (body.len(), append)).await?;
                let answer = accepted(status, &open).and_then(|()| succeeded(open.body()));
                server.connection = Some(open);
                answer
            }
        }
    }

    /// Reads the balances at `keys`. A missing account yields `None`.
    pub async fn balances(&mut self, keys: &[Bytes]) -> Result<Vec<Option<i64>>, ClientError> {
        match self {
            Self::Grpc(client) => {
                let success = keys.iter().map(etcd::range).collect();
                let request = TxnRequest { success, ..TxnRequest::default() };
                let pairs = pairs(client.call(etcd::TXN, &request).await?);
                pairs.iter().map(|pair| pair.as_ref().map(balance).transpose()).collect()
            }
            Self::Postgres(client) => {
                let mut all = Vec::with_capacity(keys.len());
                for key in keys {
                    all.push(client.get(key).await?.as_deref().map(decimal).transpose()?);
                }
                Ok(all)
            }
            Self::Tikv { .. } | Self::Zookeeper(_) => Err(ClientError::Failed(RAW_ONLY.to_owned())),
            Self::Http { servers, .. } => {
                let keys: Vec<_> = keys.iter().map(|key| String::from_utf8_lossy(key)).collect();
                let body = serde_json::json!({ "keys": keys }).to_string();
                let mut open = servers[0].take().await?;
                let append = |out: &mut Vec<u8>| out.extend_from_slice(body.as_bytes());
                let path: &[&[u8]] = &[base(Space::Accounts), b"get"];
                let status = open.send(b"POST ", path, (body.len(), append)).await?;
                let answer = accepted(status, &open).and_then(|()| rows(open.body()));
                servers[0].connection = Some(open);
                answer
            }
        }
    }
}

/// Builds the body of `POST /v1/txn`. Benchmark keys need no escaping.
fn body([from, to]: [&Bytes; 2], (amount, kind): (i64, TransferKind)) -> String {
    let (from, to) = (String::from_utf8_lossy(from), String::from_utf8_lossy(to));
    let mut body = String::with_capacity(192);
    body.push('{');
    if kind.conditional {
        let _ = write!(body, r#""if":[{{"key":"{from}","value":{{"ge_int":{amount}}}}}],"#);
    }
    let _ = write!(
        body,
        r#""then":[{{"add":{{"key":"{from}","by":-{amount}}}}},{{"add":{{"key":"{to}","by":{amount}}}}}]"#
    );
    body.push_str(if kind.two_phase { r#","commit":"two_phase"}"# } else { "}" });
    body
}

fn succeeded(body: &[u8]) -> Result<(), ClientError> {
    let outcome: Outcome = serde_json::from_slice(body).map_err(|_| unexpected(body))?;
    if outcome.succeeded { Ok(()) } else { Err(unexpected(body)) }
}

fn rows(body: &[u8]) -> Result<Vec<Option<i64>>, ClientError> {
    let rows: Rows = serde_json::from_slice(body).map_err(|_| unexpected(body))?;
    let number = |row: Row| {
        let parsed = row.value.map(|value| value.parse());
        parsed.transpose().map_err(|_| unexpected(body))
    };
    rows.items.into_iter().map(number).collect()
}

fn unexpected(body: &[u8]) -> ClientError {
    let body = String::from_utf8_lossy(&body[..body.len().min(300)]).into_owned();
    ClientError::Status { status: 200, body }
}

async fn compare_and_put(
    client: &Connection,
    keys: [&Bytes; 2],
    (amount, conditional): (i64, bool),
) -> Result<(), ClientError> {
    let reads = || keys.map(etcd::range).to_vec();
    let request = TxnRequest { success: reads(), ..TxnRequest::default() };
    let mut answer: TxnResponse = client.call(etcd::TXN, &request).await?;
    loop {
        let [Some(from), Some(to)] = &pairs(answer)[..] else {
            return Err(unexpected(b"an account is missing"));
        };
        let (gives, takes) = (balance(from)?, balance(to)?);
        if conditional && gives < amount {
            return Err(unexpected(b"insufficient funds"));
        }
        let request = TxnRequest {
            compare: vec![etcd::unchanged(from), etcd::unchanged(to)],
            success: vec![
                etcd::put(keys[0], (gives - amount).to_string()),
                etcd::put(keys[1], (takes + amount).to_string()),
            ],
            failure: reads(),
        };
        answer = client.call(etcd::TXN, &request).await?;
        if answer.succeeded {
            return Ok(());
        }
    }
}

/// Extracts the results of a transaction's reads.
fn pairs(answer: TxnResponse) -> Vec<Option<KeyValue>> {
    let read = |response| match response {
        Some(Response::ResponseRange(range)) => Some(range.kvs.into_iter().next()),
        Some(Response::ResponsePut(_)) | None => None,
    };
    answer.responses.into_iter().filter_map(|step| read(step.response)).collect()
}

fn balance(pair: &KeyValue) -> Result<i64, ClientError> {
    decimal(&pair.value)
}

fn decimal(value: &[u8]) -> Result<i64, ClientError> {
    let text = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
    text.ok_or_else(|| unexpected(value))
}

#[cfg(test)]
mod tests;
