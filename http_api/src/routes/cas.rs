//! `/v1/raw/cas`: compare-and-swap. The transactional space has `/v1/txn` for this.
use super::params::ENC;
use super::{HandlerResult, json_rows, served_by};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::bytes::{BytesIn, BytesOut};
use crate::json::reply::{SwappedOut, user_part};
use crate::json::request::{CasBody, Expect};
use crate::operation::{Audience, BodyKind, Content, Operation, Reply, Verb, schema};
use crate::services::rows::{expiry, stored_key, ttl_ms, value};
use crate::services::space::Space;
use actix_web::{HttpResponse, web};
use bytes::Bytes;
use troupe_types::Code;
use troupe_types::command::{Found, RawChange, RawExpectation, SMALL_VALUE};

pub const OPERATIONS: &[Operation] = &[Operation {
    verb: Verb::Post,
    path: "/v1/raw/cas",
    name: "raw_cas",
    tag: "raw",
    summary: "Compare and swap",
    about: "Changes a key only if it matches `expect`. Otherwise, the status is still 200 and `succeeded` \
            is false.",
    params: &[ENC],
    body: BodyKind::Json,
    takes: Content::Json(schema::<CasBody>),
    replies: &[Reply::json::<SwappedOut>(
        200,
        "Whether the key was changed, and its previous value.",
    )],
    errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge],
    curl: "curl localhost:20180/v1/raw/cas -d \
           '{\"key\":\"lock\",\"expect\":{\"absent\":true},\"put\":\"me\",\"ttl\":\"30s\"}'",
    writes: true,
    data: true,
    audience: Audience::Users,
    route: || web::to(cas),
}];

async fn cas(call: Call, body: Body) -> HandlerResult {
    let (enc, body) = (call.enc()?.or_auto(), call.json::<CasBody>(body).await?);
    let expect = expectation(&call, body.expect)?;
    let change = change(&call, body.put, body.delete, body.ttl.as_deref())?;
    let key = stored_key(&call, Space::Raw, body.key)?;
    let options = call.options();
    let mut max_copied = SMALL_VALUE.max(expect.value_bytes() as u64);
    let (succeeded, found, by) = loop {
        let (key, expect, change) = (key.clone(), expect.clone(), change.clone());
        match call.service().raw_cas(key, expect, change, max_copied, &options).await? {
            (_, Found::TooLong(bytes), _) => max_copied = bytes,
            swapped => break swapped,
        }
    };
    let (value, mut reply) = (found.value(), HttpResponse::Ok());
    served_by(&mut reply, by);
    let show = move |value: Option<Bytes>| SwappedOut {
        succeeded,
        previous: value.map(|value| BytesOut::value(&user_part(&key), value, enc)),
    };
    json_rows(&call, reply, value, show).await
}

fn expectation(call: &Call, expect: Expect) -> Result<RawExpectation, Problem> {
    match (expect.absent, expect.present, expect.value) {
        (true, false, None) => Ok(RawExpectation::Absent),
        (false, true, None) => Ok(RawExpectation::Present),
        (false, false, Some(expected)) => Ok(RawExpectation::Equals(value(call, expected)?)),
        _ => {
            let detail = "`expect` must be {\"absent\":true}, {\"present\":true} or {\"value\":…}";
            Err(Problem::bad_parameter("expect", detail))
        }
    }
}

fn change(
    call: &Call,
    put: Option<BytesIn>,
    delete: bool,
    ttl: Option<&str>,
) -> Result<RawChange, Problem> {
    match (put, delete, ttl) {
        (Some(new), false, ttl) => {
            let ttl = ttl.map(ttl_ms).transpose()?;
            let expires_at = ttl.map(|ttl| expiry(call, ttl));
            Ok(RawChange::Put { value: value(call, new)?, expires_at })
        }
        (None, true, None) => Ok(RawChange::Delete),
        (None, true, Some(_)) => {
            Err(Problem::bad_parameter("ttl", "`ttl` applies only to `put`; omit it with `delete`"))
        }
        (Some(_), true, _) | (None, false, _) => {
            let detail = "specify either `put` with the new value, or \"delete\":true";
            Err(Problem::bad_parameter("put", detail))
        }
    }
}
