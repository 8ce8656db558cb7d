//! `/ui/`: the dashboard, whose files are in `http_api/ui` and are compiled into the binary.
use super::HandlerResult;
use super::docs::page;
use crate::error::Problem;
use crate::gate::call::Call;
use crate::json::strict::shortened;
use crate::operation::{Audience, Content, Operation, ParamType, READ, Reply, path};
use actix_web::http::{StatusCode, header};
use actix_web::{HttpRequest, HttpResponse, web};
use troupe_types::Code;

const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
     connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Every file's path below `/ui/`, and its contents. Listed by the build script.
const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/ui_files.rs"));

/// The response for a browser, where programs get JSON.
pub(super) const TO_DASHBOARD: Reply = Reply {
    status: 303,
    about: "Redirect to the dashboard, if `Accept` lists `text/html`.",
    content: Content::Nothing,
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/ui",
        name: "ui_redirect",
        tag: "docs",
        summary: "Redirect to the dashboard",
        about: "Redirects to `/ui/`.",
        replies: &[Reply { about: "Redirect to `/ui/`.", ..TO_DASHBOARD }],
        curl: "curl -L localhost:20180/ui",
        audience: Audience::Anyone,
        route: || web::to(async |_: Call| redirect("")),
        ..READ
    },
    Operation {
        path: "/ui/{file:.*}",
        name: "ui",
        tag: "docs",
        summary: "Open the dashboard",
        about: "The dashboard is served from the binary, so it works offline.",
        params: &[path("file", ParamType::Text, "Name of an asset; empty for the page itself.")],
        replies: &[
            Reply {
                status: 200,
                about: "The page, or one of its assets.",
                content: Content::OneOf(&[
                    Content::Text("text/html"),
                    Content::Text("text/css"),
                    Content::Text("text/javascript"),
                    Content::Text("text/plain"),
                    Content::Text("image/svg+xml"),
                ]),
            },
            Reply {
                status: 304,
                about: "The file matches `If-None-Match`.",
                content: Content::Nothing,
            },
        ],
        errors: &[Code::NotFound],
        curl: "curl localhost:20180/ui/",
        audience: Audience::Anyone,
        route: || web::to(file),
        ..READ
    },
];

/// Sends a browser to the dashboard's page at `fragment`.
pub(super) fn redirect(fragment: &str) -> HttpResponse {
    HttpResponse::SeeOther().insert_header((header::LOCATION, format!("/ui/{fragment}"))).finish()
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

async fn file(request: HttpRequest, _call: Call) -> HandlerResult {
    let name = request.match_info().get("file").filter(|it| !it.is_empty()).unwrap_or("index.html");
    let Some(&(_, bytes)) = FILES.iter().find(|(known, _)| *known == name) else {
        return Err(Problem::new(
            Code::NotFound,
            format!("there is no page `{}`", shortened(name)),
        ));
    };
    let etag = format!("\"{:08x}\"", crc32c::crc32c(bytes));
    let is_cached = request.headers().get(header::IF_NONE_MATCH).is_some_and(|it| *it == etag);
    let mut reply = page(CSP);
    reply.insert_header((header::ETAG, etag)).insert_header((header::CACHE_CONTROL, "no-cache"));
    if is_cached {
        return Ok(reply.status(StatusCode::NOT_MODIFIED).finish());
    }
    Ok(reply.content_type(media_type(name)).body(bytes))
}
