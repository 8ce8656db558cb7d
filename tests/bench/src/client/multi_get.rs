//! Reads several raw keys in one request.
use super::{Client, ClientError, accepted};
use crate::etcd::{self, Response, TxnRequest, TxnResponse};
use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::io;

#[derive(Deserialize)]
struct Rows {
    items: Vec<Row>,
}

#[derive(Deserialize)]
struct Row {
    value: Option<IgnoredAny>,
}

impl Client {
    /// Returns how many of `keys` exist. etcd reads them all at one moment, and Troupe one Region at a time.
    pub async fn multi_get(&mut self, keys: &[Bytes]) -> Result<usize, ClientError> {
        match self {
            Self::Grpc(client) => {
                let success = keys.iter().map(etcd::range).collect();
                let request = TxnRequest { success, ..TxnRequest::default() };
                let answer: TxnResponse = client.call(etcd::TXN, &request).await?;
                let found = answer.responses.into_iter().map(|step| match step.response {
                    Some(Response::ResponseRange(range)) => range.kvs.len(),
                    Some(Response::ResponsePut(_)) | None => 0,
                });
                Ok(found.sum())
            }
            Self::Http { servers, .. } => {
                let keys = Vec::from_iter(keys.iter().map(|key| String::from_utf8_lossy(key)));
                let body = serde_json::json!({ "keys": keys }).to_string();
                let append = |out: &mut Vec<u8>| out.extend_from_slice(body.as_bytes());
                let mut open = servers[0].take().await?;
                accepted(
                    open.send(b"POST ", &[b"/v1/raw/get"], (body.len(), append)).await?,
                    &open,
                )?;
                let rows: Rows = serde_json::from_slice(open.body()).map_err(io::Error::from)?;
                servers[0].connection = Some(open);
                Ok(rows.items.iter().filter(|row| row.value.is_some()).count())
            }
            Self::Tikv { .. } | Self::Postgres(_) | Self::Zookeeper(_) => {
                Err(ClientError::Failed("this client has no multi-get".to_owned()))
            }
        }
    }
}
