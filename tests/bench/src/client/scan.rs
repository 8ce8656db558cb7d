//! Reads a range of rows in each protocol.
use super::{Client, ClientError, Key, accepted, base, chosen};
use crate::etcd::{self, RangeRequest, RangeResponse};
use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Deserialize)]
struct Page {
    items: Vec<IgnoredAny>,
    next_cursor: Option<String>,
}

impl Client {
    /// Reads up to `limit` rows from `start` to before `end`, with their values. Returns their number.
    pub async fn scan(
        &mut self,
        start: Key<'_>,
        end: &Bytes,
        limit: usize,
    ) -> Result<usize, ClientError> {
        match self {
            Self::Grpc(client) => {
                let request = RangeRequest {
                    key: start.bytes.clone(),
                    range_end: end.clone(),
                    limit: limit as i64,
                };
                Ok(client.call::<RangeResponse>(etcd::RANGE, &request).await?.kvs.len())
            }
            Self::Tikv { router, number } => router.scan(*number, (start.bytes, end), limit).await,
            Self::Postgres(client) => client.scan((start.bytes, end), limit).await,
            Self::Zookeeper(_) => Err(ClientError::Failed("ZooKeeper has no scans".to_owned())),
            Self::Http { servers, routes } => {
                let server = chosen(servers, routes, start);
                let (mut open, mut rows, mut cursor) = (server.take().await?, 0, String::new());
                while rows < limit {
                    let rest = format!("&limit={}{cursor}", limit - rows);
                    let path = [
                        base(start.space),
                        b"scan?start=",
                        start.bytes,
                        b"&end=",
                        end,
                        rest.as_bytes(),
                    ];
                    accepted(open.get(&path).await?, &open)?;
                    let page: Page =
                        serde_json::from_slice(open.body()).map_err(std::io::Error::from)?;
                    rows += page.items.len();
                    let Some(next) = page.next_cursor else { break };
                    cursor = format!("&cursor={next}");
                }
                server.connection = Some(open);
                Ok(rows)
            }
        }
    }
}
