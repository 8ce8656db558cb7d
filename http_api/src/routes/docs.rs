//! Offline documentation: the OpenAPI document, Swagger UI and a page for each error code.
use super::HandlerResult;
use crate::error::Problem;
use crate::gate::call::Call;
use crate::json::strict::{not_one_of, shortened};
use crate::operation::{Audience, Content, Operation, ParamType, READ, Reply, path};
use actix_web::http::header::{self, HeaderName};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder, web};
use std::sync::Arc;
use troupe_json::error_pages;
use troupe_types::Code;

/// Content security policy for our own pages: inline styles only.
const CSP_PLAIN: &str = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'";
/// Content security policy for Swagger UI, which sets styles from scripts and uses `data:` images.
const CSP_SWAGGER: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; \
     img-src 'self' data:; font-src 'self'; connect-src 'self'; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'";
static REFERRER_POLICY: HeaderName = HeaderName::from_static("referrer-policy");

const PAGE: Reply = Reply { status: 200, about: "A page.", content: Content::Text("text/html") };

const FILE: Reply = Reply {
    status: 200,
    about: "The page, or one of its assets.",
    content: Content::OneOf(&[
        Content::Text("text/html"),
        Content::Text("text/css"),
        Content::Text("text/javascript"),
        Content::Text("image/png"),
    ]),
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/openapi.json",
        name: "openapi",
        tag: "docs",
        summary: "Get this document",
        about: "Returns the OpenAPI 3.1 document, which is generated from the route table.",
        replies: &[Reply { status: 200, about: "The document.", content: Content::Document }],
        curl: "curl localhost:20180/openapi.json",
        audience: Audience::Anyone,
        route: || web::to(openapi),
        ..READ
    },
    Operation {
        path: "/docs",
        name: "docs_redirect",
        tag: "docs",
        summary: "Redirect to the documentation",
        about: "Redirects to `/docs/`.",
        replies: &[Reply {
            status: 308,
            about: "Redirect to `/docs/`.",
            content: Content::Nothing,
        }],
        curl: "curl -L localhost:20180/docs",
        audience: Audience::Anyone,
        route: || web::to(to_docs),
        ..READ
    },
    Operation {
        path: "/docs/errors",
        name: "docs_errors",
        tag: "docs",
        summary: "List error codes",
        about: "Lists all error codes, with links to their causes and remedies.",
        replies: &[PAGE],
        curl: "curl localhost:20180/docs/errors",
        audience: Audience::Anyone,
        route: || web::to(all_errors),
        ..READ
    },
    Operation {
        path: "/docs/errors/{code}",
        name: "docs_error",
        tag: "docs",
        summary: "Explain an error code",
        about: "The `type` of every error links to this page.",
        params: &[path("code", ParamType::Text, "Error code, e.g. `KEY_NOT_FOUND`.")],
        replies: &[PAGE],
        errors: &[Code::NotFound],
        curl: "curl localhost:20180/docs/errors/KEY_NOT_FOUND",
        audience: Audience::Anyone,
        route: || web::to(one_error),
        ..READ
    },
    Operation {
        path: "/docs/{file:.*}",
        name: "docs",
        tag: "docs",
        summary: "Browse the documentation",
        about: "Swagger UI, served from the binary, so it works offline.",
        params: &[path("file", ParamType::Text, "Name of an asset; empty for the page itself.")],
        replies: &[FILE],
        errors: &[Code::NotFound],
        curl: "curl localhost:20180/docs/",
        audience: Audience::Anyone,
        route: || web::to(swagger),
        ..READ
    },
];

async fn openapi(call: Call) -> HandlerResult {
    let (parts, api) = (&call.state.parts, &call.state.api);
    let build = || {
        let document = (api.document)(&api.operations, parts.node.release(), parts.tls.is_some());
        (document.to_json().expect("invariant: the document is plain data") + "\n").into()
    };
    let document = call.state.openapi.get_or_init(build).clone();
    Ok(HttpResponse::Ok().content_type("application/json").body(document))
}

async fn to_docs(_call: Call) -> HandlerResult {
    Ok(HttpResponse::PermanentRedirect().insert_header((header::LOCATION, "/docs/")).finish())
}

/// Starts a page response with security headers.
pub(super) fn page(policy: &'static str) -> HttpResponseBuilder {
    let mut reply = HttpResponse::Ok();
    reply.insert_header((header::CONTENT_SECURITY_POLICY, policy));
    reply.insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"));
    reply.insert_header((header::X_FRAME_OPTIONS, "DENY"));
    reply.insert_header((REFERRER_POLICY.clone(), "no-referrer"));
    reply
}

async fn all_errors(_call: Call) -> HandlerResult {
    Ok(page(CSP_PLAIN).content_type("text/html; charset=utf-8").body(error_pages::index()))
}

async fn one_error(request: HttpRequest, _call: Call) -> HandlerResult {
    let name = request.match_info().get("code").unwrap_or_default();
    let code = Code::parse(name);
    let missing = || {
        let known: Vec<&str> = Code::ALL.iter().map(|code| code.as_str()).collect();
        Problem { code: Code::NotFound, ..not_one_of("code", name, &known) }
    };
    let html = error_pages::page(code.ok_or_else(missing)?);
    Ok(page(CSP_PLAIN).content_type("text/html; charset=utf-8").body(html))
}

async fn swagger(request: HttpRequest, _call: Call) -> HandlerResult {
    let file = request.match_info().get("file").unwrap_or_default();
    let config = utoipa_swagger_ui::Config::new(["/openapi.json"]).validator_url("none");
    let served = utoipa_swagger_ui::serve(file, Arc::new(config))
        .map_err(|_| Problem::internal("the documentation page cannot be built"))?;
    let missing =
        || Problem::new(Code::NotFound, format!("there is no page `{}`", shortened(file)));
    let served = served.ok_or_else(missing)?;
    let mut reply = page(CSP_SWAGGER);
    if served.gzpipped {
        reply.insert_header((header::CONTENT_ENCODING, "gzip"));
    }
    Ok(reply.content_type(served.content_type).body(served.bytes))
}
