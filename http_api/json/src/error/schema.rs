//! The OpenAPI schema of a problem.
use std::borrow::Cow;
use troupe_types::Code;
use utoipa::openapi::schema::{ObjectBuilder, SchemaType, Type};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

const OUTCOME: &str = "Whether the write took effect. For a commit, or a request with an Idempotency-Key, \
                       this also covers earlier attempts.";

/// Lets other schemas refer to the schema of a problem.
pub struct ProblemBody;

impl PartialSchema for ProblemBody {
    fn schema() -> RefOr<Schema> {
        problem_schema()
    }
}

impl ToSchema for ProblemBody {
    fn name() -> Cow<'static, str> {
        "Problem".into()
    }
}

fn problem_schema() -> RefOr<Schema> {
    let string = || ObjectBuilder::new().schema_type(SchemaType::new(Type::String));
    let choice = |names: &[&str]| string().enum_values(Some(names.iter().copied()));
    let codes: Vec<&str> = Code::ALL.iter().map(|code| code.as_str()).collect();
    let number = ObjectBuilder::new().schema_type(SchemaType::new(Type::Integer));
    let switch = ObjectBuilder::new().schema_type(SchemaType::new(Type::Boolean));
    let number_ms = ObjectBuilder::new().schema_type(SchemaType::new(Type::Integer));
    let retry = ObjectBuilder::new()
        .property("how", choice(&["same_request", "new_transaction"]))
        .property("after_ms", number_ms)
        .description(Some("How and when to retry; only if `retryable`."));
    let tikv = string().description(Some("The equivalent TiKV error code, if there is one."));
    let optional = [("retry", retry), ("tikv_code", tikv)];
    let outcome = choice(&["not_applied", "unknown", "applied", "none"]);
    let fields: [(&str, ObjectBuilder); 9] = [
        ("type", string().description(Some("Path of the documentation page for this code."))),
        (
            "title",
            string().description(Some("Summary of the error; always the same for a given code.")),
        ),
        ("status", number.description(Some("HTTP status."))),
        ("code", choice(&codes).description(Some("Stable error code."))),
        ("detail", string().description(Some("What went wrong with this request."))),
        ("retryable", switch.description(Some("Whether a retry may succeed."))),
        ("outcome", outcome.description(Some(OUTCOME))),
        (
            "context",
            ObjectBuilder::new().description(Some("Machine-readable details of the error.")),
        ),
        ("request_id", string().description(Some("Id of the request in the server's logs."))),
    ];
    let object = fields.into_iter().fold(ObjectBuilder::new(), |object, (name, field)| {
        object.property(name, field).required(name)
    });
    let object =
        optional.into_iter().fold(object, |object, (name, field)| object.property(name, field));
    RefOr::T(object.description(Some("An error (RFC 9457).")).into())
}
