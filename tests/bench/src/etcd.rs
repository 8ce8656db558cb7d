//! The benchmark's bindings for etcd's key-value service.
mod proto {
    tonic::include_proto!("etcdserverpb");
}

pub use proto::kv_server::{Kv, KvServer};
pub use proto::request_op::Request;
pub use proto::response_op::Response;
pub use proto::{
    Compare, KeyValue, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, TxnRequest,
    TxnResponse,
};

use bytes::Bytes;
use proto::compare::TargetUnion;

/// A value of [`Compare::result`].
const EQUAL: i32 = 0;
/// A value of [`Compare::target`]: the revision that last modified the key.
const MOD: i32 = 2;

/// The paths of the methods.
pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const TXN: &str = "/etcdserverpb.KV/Txn";

/// Returns a transaction step that stores `value`.
#[must_use]
pub fn put(key: &Bytes, value: impl Into<Bytes>) -> RequestOp {
    let put = PutRequest { key: key.clone(), value: value.into() };
    RequestOp { request: Some(Request::RequestPut(put)) }
}

/// Returns a transaction step that reads `key`.
#[must_use]
pub fn range(key: &Bytes) -> RequestOp {
    RequestOp {
        request: Some(Request::RequestRange(RangeRequest {
            key: key.clone(),
            ..Default::default()
        })),
    }
}

/// Returns a condition that holds until `pair` is modified.
#[must_use]
pub fn unchanged(pair: &KeyValue) -> Compare {
    let mod_revision = Some(TargetUnion::ModRevision(pair.mod_revision));
    Compare { result: EQUAL, target: MOD, key: pair.key.clone(), target_union: mod_revision }
}
