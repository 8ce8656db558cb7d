//! `/v1/modules`: WebAssembly modules that queries can call.
use super::{HandlerResult, ok};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::modules::{ModuleDeletedOut, ModuleOut, ModulesOut};
use crate::operation::{
    Audience, BodyKind, Content, Operation, Param, ParamType, READ, Reply, Verb, path, query,
};
use actix_web::{HttpRequest, web};
use troupe_coprocessor::wasm::Digest;
use troupe_types::Code;

const NAME: Param = path("name", ParamType::Like("^[a-z][a-z0-9_]{0,63}$"), "Name of the module.");
const DIGEST: Param = query(
    "digest",
    ParamType::Like("^sha256:[0-9a-f]{64}$"),
    "Rejects the upload unless the body has this digest.",
);
const MODULE: &[Reply] = &[Reply::json::<ModuleOut>(200, "The module.")];

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/modules",
        name: "modules_list",
        tag: "module",
        summary: "List modules",
        about: "Lists all WebAssembly modules. Permission to read any key is enough.",
        replies: &[Reply::json::<ModulesOut>(200, "All modules.")],
        errors: &[Code::LockWaitTimeout, Code::PdUnavailable],
        curl: "curl localhost:20180/v1/modules",
        data: true,
        audience: Audience::Users,
        route: || web::to(list),
        ..READ
    },
    Operation {
        path: "/v1/modules/{name}",
        name: "modules_get",
        tag: "module",
        summary: "Describe a module",
        about: "Returns the module's digest, size and functions. Permission to read any key is enough.",
        params: &[NAME],
        replies: MODULE,
        errors: &[Code::ModuleNotFound, Code::LockWaitTimeout, Code::PdUnavailable],
        curl: "curl localhost:20180/v1/modules/numbers",
        data: true,
        audience: Audience::Users,
        route: || web::to(get),
        ..READ
    },
    Operation {
        verb: Verb::Put,
        path: "/v1/modules/{name}",
        name: "modules_put",
        tag: "module",
        summary: "Upload a module",
        about: "The body is a WebAssembly module in binary or text format. It replaces any module with this \
                name. Queries call its functions as `wasm.NAME.FUNCTION(…)`.",
        params: &[NAME, DIGEST],
        body: BodyKind::Value,
        takes: Content::Bytes,
        replies: MODULE,
        errors: &[
            Code::ModuleInvalid,
            Code::WriteConflict,
            Code::LockWaitTimeout,
            Code::TxnOutcomeUnknown,
            Code::PdUnavailable,
        ],
        curl: "curl -X PUT localhost:20180/v1/modules/numbers --data-binary @numbers.wasm",
        writes: true,
        data: true,
        route: || web::to(put),
        ..READ
    },
    Operation {
        verb: Verb::Delete,
        path: "/v1/modules/{name}",
        name: "modules_delete",
        tag: "module",
        summary: "Delete a module",
        about: "Running queries, and queries at earlier snapshots, can still call the module.",
        params: &[NAME],
        replies: &[Reply::json::<ModuleDeletedOut>(200, "Deleted.")],
        errors: &[
            Code::ModuleNotFound,
            Code::WriteConflict,
            Code::LockWaitTimeout,
            Code::TxnOutcomeUnknown,
            Code::PdUnavailable,
        ],
        curl: "curl -X DELETE localhost:20180/v1/modules/numbers",
        writes: true,
        data: true,
        route: || web::to(delete),
        ..READ
    },
];

fn name_of(request: &HttpRequest) -> &str {
    request.match_info().get("name").unwrap_or_default()
}

async fn list(call: Call) -> HandlerResult {
    let modules = call.service().modules(&call.options()).await?;
    ok(&ModulesOut { items: modules.into_iter().map(ModuleOut::from).collect() })
}

async fn get(request: HttpRequest, call: Call) -> HandlerResult {
    ok(&ModuleOut::from(call.service().module(name_of(&request), &call.options()).await?))
}

async fn put(request: HttpRequest, call: Call, Body(code): Body) -> HandlerResult {
    let digest = Digest::of(&code).to_string();
    call.note_for_audit(&digest);
    if call.query.get("digest").is_some_and(|expected| expected != digest) {
        let detail = format!("the body's digest is {digest}, which does not match `digest`");
        return Err(Problem::new(Code::ModuleInvalid, detail));
    }
    ok(&ModuleOut::from(call.service().put_module(name_of(&request), code, &call.options()).await?))
}

async fn delete(request: HttpRequest, call: Call) -> HandlerResult {
    let name = name_of(&request);
    call.service().delete_module(name, &call.options()).await?;
    ok(&ModuleDeletedOut { deleted: name.to_owned() })
}
