//! Maps each `troupe txn` command to its API request.
use crate::api::{ApiRequest, Body, path_segment};
use crate::cli::{TxnBeginArgs, TxnCommand, TxnOpsArgs, TxnRunArgs, TxnSettingsArgs};
use crate::kv::once;
use reqwest::Method;
use serde_json::{Map, Value, json};
use std::io::Read;
use std::path::Path;
use troupe_json::txn::id::parse as parse_id;
use troupe_terminal::CliError;

/// Reads a whole file, or stdin if the name is `-`.
pub(super) fn read(file: &Path) -> Result<String, CliError> {
    let mut text = String::new();
    let read = if file == Path::new("-") {
        std::io::stdin().lock().read_to_string(&mut text).map(drop)
    } else {
        std::fs::read_to_string(file).map(|whole| text = whole)
    };
    match read {
        Ok(()) => Ok(text),
        Err(source) => Err(CliError::io(format!("cannot read {}", file.display()), source)),
    }
}

/// Builds the request for `command`, using `read` to load files.
///
/// # Errors
/// Fails if a file cannot be read or conflicts with the flags, or if the id to commit is malformed.
pub fn request(
    command: &TxnCommand,
    read: &dyn Fn(&Path) -> Result<String, CliError>,
) -> Result<ApiRequest, CliError> {
    let of = |method, id: &str, what: &str| {
        ApiRequest::new(method, format!("/v1/txns/{}{what}", path_segment(id)))
    };
    Ok(match command {
        TxnCommand::Run(args) => one_shot(args, read)?,
        TxnCommand::Begin(args) => begin(args),
        TxnCommand::Ops(TxnOpsArgs { id, file, enc }) => of(Method::POST, id, "/ops")
            .with_header("Content-Type", "application/json")
            .with_body(whole(file))
            .with_optional("enc", enc.as_deref()),
        TxnCommand::Commit { id, idempotency_key } => {
            // A node that rejects a commit reports an unknown outcome, because an earlier attempt
            // may have succeeded. No attempt can succeed with a malformed id.
            parse_id(id).map_err(|problem| CliError::Usage(problem.detail.into_owned()))?;
            once(of(Method::POST, id, "/commit"), idempotency_key.as_deref())
        }
        TxnCommand::Rollback { id } => of(Method::DELETE, id, ""),
        TxnCommand::Status { id } => of(Method::GET, id, ""),
        TxnCommand::Keepalive { id } => of(Method::POST, id, "/keepalive"),
        TxnCommand::List => ApiRequest::get("/v1/txns"),
    })
}

fn whole(file: &Path) -> Body {
    if file == Path::new("-") { Body::Stdin } else { Body::File(file.to_owned()) }
}

fn begin(args: &TxnBeginArgs) -> ApiRequest {
    let mut body = settings(&args.settings);
    body.extend(args.ttl.as_ref().map(|ttl| ("ttl".to_owned(), json!(ttl))));
    ApiRequest::post("/v1/txns", Value::Object(body))
}

fn settings(args: &TxnSettingsArgs) -> Map<String, Value> {
    let fields = [
        ("mode", &args.mode),
        ("isolation", &args.isolation),
        ("commit", &args.commit),
        ("lock_wait", &args.lock_wait),
    ];
    let given = fields.into_iter().filter_map(|(name, text)| Some((name, text.as_ref()?)));
    given.map(|(name, text)| (name.to_owned(), json!(text))).collect()
}

fn one_shot(
    args: &TxnRunArgs,
    read: &dyn Fn(&Path) -> Result<String, CliError>,
) -> Result<ApiRequest, CliError> {
    let overrides = settings(&args.settings);
    let body = if overrides.is_empty() {
        whole(&args.file)
    } else {
        Body::Bytes(with_fields(&read(&args.file)?, &overrides)?.into_bytes())
    };
    let request = ApiRequest::new(Method::POST, "/v1/txn")
        .with_header("Content-Type", "application/json")
        .with_body(body)
        .with_optional("keyspace", args.keyspace)
        .with_optional("enc", args.enc.as_deref());
    Ok(once(request, args.idempotency_key.as_deref()))
}

/// Prepends fields to a JSON object. The rest is kept verbatim, to preserve the user's numbers and
/// field order inside values.
fn with_fields(text: &str, overrides: &Map<String, Value>) -> Result<String, CliError> {
    let parsed = match serde_json::from_str(text) {
        Ok(Value::Object(fields)) => fields,
        Ok(_) => return Err(CliError::Usage("the file must contain a JSON object".to_owned())),
        Err(error) => {
            return Err(CliError::Usage(format!("the file is not valid JSON: {error}")));
        }
    };
    if let Some(name) = overrides.keys().find(|name| parsed.contains_key(*name)) {
        let message = format!("`{name}` is set in both the file and a flag; remove one of them");
        return Err(CliError::Usage(message));
    }
    let rest = text.trim_start().strip_prefix('{').unwrap_or_default();
    let fields: Vec<String> =
        overrides.iter().map(|(name, value)| format!("{}:{value}", json!(name))).collect();
    let comma = if parsed.is_empty() { "" } else { "," };
    Ok(format!("{{{}{comma}{rest}", fields.join(",")))
}
