//! Generates the OpenAPI document from the operation table and the body types.
mod merge;

use crate::error::status_of;
use crate::gate::call::CONSISTENCIES;
use crate::json::formats::{Duration, Time};
use crate::operation::{
    Audience, BodyKind, Content, Operation, Param, ParamType, Place, Verb, header, schema,
};
use std::collections::BTreeMap;
use troupe_types::Code;
use utoipa::openapi::extensions::ExtensionsBuilder;
use utoipa::openapi::path::{
    HttpMethod, OperationBuilder, ParameterBuilder, ParameterIn, PathItem, PathsBuilder,
};
use utoipa::openapi::request_body::{RequestBody, RequestBodyBuilder};
use utoipa::openapi::schema::{
    ComponentsBuilder, KnownFormat, ObjectBuilder, SchemaFormat, SchemaType, Type,
};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    ContentBuilder, InfoBuilder, License, OpenApi, OpenApiBuilder, Ref, RefOr, Required, Response,
    ResponseBuilder, Schema,
};

// Earlier paths of items that have moved.
pub use crate::operation::shown_path;
pub use troupe_json::error::schema::ProblemBody;

/// Codes that any operation may return.
pub const COMMON_ERRORS: &[Code] = &[
    Code::BadHost,
    Code::Unauthenticated,
    Code::Forbidden,
    Code::RateLimited,
    Code::NotReady,
    Code::BadParameter,
    Code::BadEncoding,
    Code::UnknownField,
    Code::ServerBusy,
    Code::Internal,
];
/// Codes that any data operation may return.
const DATA_ERRORS: &[Code] = &[
    Code::BadConsistency,
    Code::RegionUnavailable,
    Code::NoQuorum,
    Code::DataNotReady,
    Code::PrefixForbidden,
    Code::DeadlineExceeded,
];
/// Codes that any write may return.
const WRITE_ERRORS: &[Code] = &[Code::OutcomeUnknown, Code::DiskFull];
/// Codes that any operation with a request body may return.
const BODY_ERRORS: &[Code] = &[Code::RequestTimeout, Code::TooLarge];

/// A flag that enables tracing, or the trace id to use.
const TRACE: ParamType = ParamType::Like("^(1|true|0|false|[0-9a-fA-F]{16})?$");

const TOKEN: &str = "A token from `troupe auth token create`. A client certificate works too. Only nodes with TLS require either.";

const ABOUT: &str = "A distributed key-value database. In JSON, a string stands for its UTF-8 bytes; other bytes \
                     are `{\"b64\":…}` or `{\"hex\":…}`. Unknown fields and parameters are errors. Errors are \
                     `application/problem+json` with a stable `code`; `type` links to its explanation. 64-bit \
                     numbers that may exceed 2^53 are decimal strings. Durations look like `250ms`, `30s` or \
                     `5m`.";

/// Builds the OpenAPI document for this server version. Without TLS, credentials are optional.
#[must_use]
pub fn document(version: &str, has_tls: bool) -> OpenApi {
    describe(&crate::routes::all(), version, has_tls)
}

pub(crate) fn describe(operations: &[&'static Operation], version: &str, has_tls: bool) -> OpenApi {
    let mut schemas = Schemas::new();
    schema::<ProblemBody>(&mut schemas);
    let mut paths: BTreeMap<String, PathItem> = BTreeMap::new();
    for operation in operations {
        let described = described(operation, &mut schemas).securities(security(operation, has_tls));
        let item = PathItem::new(method(operation.verb), described);
        match paths.get_mut(&shown_path(operation.path)) {
            Some(known) => known.merge_operations(item),
            None => {
                paths.insert(shown_path(operation.path), item);
            }
        }
    }
    let all = paths.into_iter().fold(PathsBuilder::new(), |all, (path, item)| all.path(path, item));
    let schemas = merge::merge(&schemas.into_iter().collect());
    let token = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).description(Some(TOKEN)).build();
    let components = ComponentsBuilder::new().security_scheme("token", SecurityScheme::Http(token));
    OpenApiBuilder::new()
        .info(
            InfoBuilder::new()
                .title("Troupe")
                .version(version)
                .description(Some(ABOUT))
                .license(Some(License::new("Apache-2.0")))
                .build(),
        )
        .paths(all)
        .components(Some(components.schemas_from_iter(schemas).build()))
        .build()
}

fn security(operation: &Operation, has_tls: bool) -> Option<[SecurityRequirement; 1]> {
    let is_required = has_tls && operation.audience != Audience::Anyone;
    is_required.then(|| [SecurityRequirement::new("token", [""; 0])])
}

fn audience(operation: &Operation) -> &'static str {
    match operation.audience {
        Audience::Anyone => "Needs no credentials.",
        Audience::Users if operation.data => "For users with permission for the keys.",
        Audience::Users => "For all users.",
        Audience::KeyAdmins => "For users who may administer the keys.",
        Audience::Monitors => "For users who may monitor the cluster.",
        Audience::Admins => "For administrators.",
    }
}

fn method(verb: Verb) -> HttpMethod {
    match verb {
        Verb::Get => HttpMethod::Get,
        Verb::Put => HttpMethod::Put,
        Verb::Post => HttpMethod::Post,
        Verb::Delete => HttpMethod::Delete,
        Verb::Patch => HttpMethod::Patch,
    }
}

type Schemas = Vec<(String, RefOr<Schema>)>;

/// Returns the operation's example. Region ids differ between clusters, so it looks one up first.
fn example(operation: &Operation) -> String {
    const LOOKUP: &str =
        "REGION=$(curl -s 'localhost:20180/v1/regions?key=user/1' | jq '.items[0].id')\n";
    [if operation.curl.contains("$REGION") { LOOKUP } else { "" }, operation.curl].concat()
}

fn described(operation: &Operation, schemas: &mut Schemas) -> OperationBuilder {
    let example = example(operation);
    let curl = ExtensionsBuilder::new().add("x-curl", example.as_str()).build();
    let mut builder = OperationBuilder::new()
        .operation_id(Some(operation.name))
        .tag(operation.tag)
        .summary(Some(operation.summary))
        .description(Some(format!(
            "{} {}\n\n```sh\n{example}\n```",
            operation.about,
            audience(operation)
        )))
        .request_body(request_body(operation, schemas))
        .extensions(Some(curl));
    for param in operation
        .params
        .iter()
        .chain(&operation.keyspace_param())
        .chain(&common_params(operation.data))
    {
        builder = builder.parameter(parameter(param, schemas));
    }
    for reply in operation.replies {
        let mut response = ResponseBuilder::new().description(reply.about);
        for (media, content) in content(reply.content, schemas) {
            response = response.content(media, content);
        }
        builder = builder.response(reply.status.to_string(), response.build());
    }
    for (status, codes) in problems(operation) {
        builder = builder.response(status.to_string(), problem_response(&codes));
    }
    builder
}

fn common_params(data: bool) -> Vec<Param> {
    let query = |name, holds, about| Param { name, place: Place::Query, holds, about };
    let mut params = vec![
        query(
            "timeout",
            ParamType::Duration,
            "Request timeout, e.g. `250ms`. Can also be set with the Kv-Timeout header.",
        ),
        query("trace", TRACE, "Set to `1` to trace this request, or use the Kv-Trace header."),
        Param { holds: ParamType::Duration, ..header("Kv-Timeout", "Same as `timeout`.") },
        Param { holds: TRACE, ..header("Kv-Trace", "Same as `trace`.") },
    ];
    if data {
        let about = "Read consistency. Default: leader. `stale` is only for gets, scans and queries. Can also be set with Kv-Consistency.";
        params.push(query("consistency", ParamType::Choice(CONSISTENCIES), about));
        let twin = header("Kv-Consistency", "Same as `consistency`.");
        params.push(Param { holds: ParamType::Choice(CONSISTENCIES), ..twin });
    }
    params
}

fn parameter(param: &Param, schemas: &mut Schemas) -> ParameterBuilder {
    let (place, required) = match param.place {
        Place::Path => (ParameterIn::Path, Required::True),
        Place::Query => (ParameterIn::Query, Required::False),
        Place::Header => (ParameterIn::Header, Required::False),
    };
    let of = |kind| ObjectBuilder::new().schema_type(SchemaType::new(kind));
    let schema: RefOr<Schema> = match param.holds {
        ParamType::Text => of(Type::String).into(),
        ParamType::Like(pattern) => of(Type::String).pattern(Some(pattern)).into(),
        ParamType::Duration => schema::<Duration>(schemas),
        ParamType::Time => schema::<Time>(schemas),
        ParamType::Number => of(Type::Integer).minimum(Some(0)).into(),
        ParamType::Range(low, high) => {
            of(Type::Integer).minimum(Some(low)).maximum(Some(high)).into()
        }
        ParamType::Switch => of(Type::Boolean).into(),
        ParamType::Choice(names) => {
            of(Type::String).enum_values(Some(names.iter().copied())).into()
        }
    };
    ParameterBuilder::new()
        .name(param.name)
        .parameter_in(place)
        .required(required)
        .description(Some(param.about))
        .schema(Some(schema))
}

fn request_body(operation: &Operation, schemas: &mut Schemas) -> Option<RequestBody> {
    let forms = content(operation.takes, schemas);
    if forms.is_empty() {
        return None;
    }
    let mut body = RequestBodyBuilder::new();
    for (media, form) in forms {
        body = body.content(media, form);
    }
    // Other bodies are optional: a value may be empty, and an import may have no rows.
    let is_json = matches!(operation.body, BodyKind::Json | BodyKind::SmallJson);
    let is_required = if is_json { Required::True } else { Required::False };
    Some(body.required(Some(is_required)).build())
}

fn content(
    content: Content,
    schemas: &mut Schemas,
) -> Vec<(&'static str, utoipa::openapi::Content)> {
    let of = |schema: RefOr<Schema>| ContentBuilder::new().schema(Some(schema)).build();
    let text = || RefOr::T(ObjectBuilder::new().schema_type(SchemaType::new(Type::String)).into());
    match content {
        Content::Nothing => Vec::new(),
        Content::Json(schema) => vec![("application/json", of(schema(schemas)))],
        Content::Document => vec![("application/json", of(ObjectBuilder::new().into()))],
        Content::Lines(schema) => vec![("application/x-ndjson", of(schema(schemas)))],
        Content::Bytes => {
            // Without the format, openapi-python-client asks for a string that it cannot send.
            let format = SchemaFormat::KnownFormat(KnownFormat::Binary);
            let string = ObjectBuilder::new().schema_type(SchemaType::new(Type::String));
            vec![("application/octet-stream", of(string.format(Some(format)).into()))]
        }
        Content::Text(media) => vec![(media, of(text()))],
        Content::OneOf(forms) => {
            forms.iter().flat_map(|form| self::content(*form, schemas)).collect()
        }
    }
}

/// Returns the error codes that `operation` may return, grouped by status.
pub(crate) fn problems(operation: &Operation) -> BTreeMap<u16, Vec<Code>> {
    let mut codes: Vec<Code> = operation.errors.iter().chain(COMMON_ERRORS).copied().collect();
    codes.extend(DATA_ERRORS.iter().filter(|_| operation.data));
    codes.extend(WRITE_ERRORS.iter().filter(|_| operation.writes));
    codes.extend(BODY_ERRORS.iter().filter(|_| operation.body != BodyKind::None));
    // A key path with an unusual spelling is reported as not found.
    codes.extend(operation.path.ends_with("{key:.*}").then_some(Code::NotFound));
    codes.extend(operation.rejects_idempotency_key().then_some(Code::IdempotencyUnsupported));
    codes.extend((operation.audience == Audience::KeyAdmins).then_some(Code::PrefixForbidden));
    codes.sort_unstable();
    codes.dedup();
    let mut by_status: BTreeMap<u16, Vec<Code>> = BTreeMap::new();
    for code in codes {
        by_status.entry(status_of(code).as_u16()).or_default().push(code);
    }
    by_status
}

fn problem_response(codes: &[Code]) -> Response {
    let lines = codes.iter().map(|code| format!("`{}`: {}.", code.as_str(), code.title()));
    let schema = RefOr::Ref(Ref::from_schema_name("Problem"));
    ResponseBuilder::new()
        .description(lines.collect::<Vec<_>>().join(" "))
        .content("application/problem+json", ContentBuilder::new().schema(Some(schema)).build())
        .build()
}

#[cfg(test)]
mod tests;
