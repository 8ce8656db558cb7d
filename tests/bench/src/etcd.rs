//! The benchmark's tonic bindings for etcd's key-value service.
mod proto {
    tonic::include_proto!("etcdserverpb");
}

pub use proto::kv_client::KvClient;
pub use proto::kv_server::{Kv, KvServer};
pub use proto::request_op::Request;
pub use proto::response_op::Response;
pub use proto::{
    Compare, KeyValue, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, TxnRequest,
    TxnResponse,
};

use bytes::Bytes;
use proto::compare::TargetUnion;
use tonic::transport::{Channel, Endpoint};

/// A value of [`Compare::result`].
const EQUAL: i32 = 0;
/// A value of [`Compare::target`]: the revision that last modified the key.
const MOD: i32 = 2;

/// HTTP/2 flow-control window in bytes; far more than a benchmark needs.
const WINDOW: u32 = 4 << 20;

/// Connects to `address`, such as `127.0.0.1:2379`. The TiKV client uses the same settings.
pub async fn channel(address: &str) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW);
    endpoint.connect().await
}

/// Returns a transaction step that stores `value`.
#[must_use]
pub fn put(key: &Bytes, value: impl Into<Bytes>) -> RequestOp {
    let put = PutRequest { key: key.clone(), value: value.into() };
    RequestOp { request: Some(Request::RequestPut(put)) }
}

/// Returns a transaction step that reads `key`.
#[must_use]
pub fn range(key: &Bytes) -> RequestOp {
    RequestOp { request: Some(Request::RequestRange(RangeRequest { key: key.clone() })) }
}

/// Returns a condition that holds until `pair` is modified.
#[must_use]
pub fn unchanged(pair: &KeyValue) -> Compare {
    let mod_revision = Some(TargetUnion::ModRevision(pair.mod_revision));
    Compare { result: EQUAL, target: MOD, key: pair.key.clone(), target_union: mod_revision }
}
