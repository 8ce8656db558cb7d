//! `/v1/indexes`: secondary indexes over JSON documents.
use super::params::ENC;
use super::{HandlerResult, ok};
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::indexes::{IndexBody, IndexOut, IndexesOut};
use crate::operation::{
    Audience, BodyKind, Content, Operation, Param, ParamType, READ, Reply, Verb, path, schema,
};
use crate::services::space::Space;
use actix_web::{HttpRequest, web};
use troupe_types::Code;

const NAME: Param = path("name", ParamType::Like("^[A-Za-z0-9_-]{1,64}$"), "Name of the index.");
const ONE_INDEX: Operation = Operation {
    path: "/v1/indexes/{name}",
    tag: "index",
    params: &[NAME, ENC],
    replies: &[Reply::json::<IndexOut>(200, "The index.")],
    errors: &[Code::IndexNotFound, Code::PdUnavailable],
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/indexes",
        name: "indexes_list",
        tag: "index",
        summary: "List indexes",
        about: "Lists the indexes whose prefix the user may read, including those that are being dropped.",
        params: &[ENC],
        replies: &[Reply::json::<IndexesOut>(200, "The indexes.")],
        errors: &[Code::PdUnavailable],
        curl: "curl localhost:20180/v1/indexes",
        audience: Audience::Users,
        route: || web::to(list),
        ..READ
    },
    Operation {
        name: "indexes_get",
        summary: "Get an index",
        about: "Returns the index's definition and the progress of its build.",
        curl: "curl localhost:20180/v1/indexes/by-city",
        audience: Audience::Users,
        route: || web::to(get),
        ..ONE_INDEX
    },
    Operation {
        verb: Verb::Put,
        name: "indexes_create",
        summary: "Create an index",
        about: "Starts to build the index in the background, which takes about ten seconds or more. Writes \
                continue meanwhile. Succeeds even if the same index already exists. A unique index ends up \
                `failed` if two documents have the same value.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<IndexBody>),
        errors: &[
            Code::BadJson,
            Code::BadEncoding,
            Code::TooLarge,
            Code::IndexExists,
            Code::NotSupported,
            Code::PdUnavailable,
        ],
        curl: "curl -X PUT localhost:20180/v1/indexes/by-city -d '{\"prefix\":\"user/\",\"fields\":[\"json.city\",\"json.age\"]}'",
        writes: true,
        route: || web::to(create),
        ..ONE_INDEX
    },
    Operation {
        verb: Verb::Delete,
        name: "indexes_drop",
        summary: "Drop an index",
        about: "Frees the name immediately, and deletes the entries in the background.",
        curl: "curl -X DELETE localhost:20180/v1/indexes/by-city",
        writes: true,
        route: || web::to(remove),
        ..ONE_INDEX
    },
];

fn name_of(request: &HttpRequest) -> &str {
    request.match_info().get("name").unwrap_or_default()
}

async fn list(call: Call) -> HandlerResult {
    let enc = call.enc()?;
    let indexes = call.service().indexes(&call.options()).await?;
    ok(&IndexesOut { items: indexes.into_iter().map(|it| IndexOut::new(it, enc)).collect() })
}

async fn get(request: HttpRequest, call: Call) -> HandlerResult {
    let enc = call.enc()?;
    let index = call.service().index(name_of(&request), &call.options()).await?;
    ok(&IndexOut::new(index, enc))
}

async fn create(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let (name, enc) = (name_of(&request).to_owned(), call.enc()?);
    let body = call.json::<IndexBody>(body).await?;
    let prefix = Space::Txn.key(&call, &body.prefix.key()?);
    let (service, options) = (call.service(), call.options());
    let index = if body.unique {
        service.create_unique_index(name, prefix, &body.fields, &options).await?
    } else {
        service.create_index(name, prefix, &body.fields, &options).await?
    };
    ok(&IndexOut::new(index, enc))
}

async fn remove(request: HttpRequest, call: Call) -> HandlerResult {
    let enc = call.enc()?;
    let index = call.service().drop_index(name_of(&request), &call.options()).await?;
    ok(&IndexOut::new(index, enc))
}
