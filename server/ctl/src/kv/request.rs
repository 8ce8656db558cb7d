//! Maps each `troupe kv` command to its API request.
use crate::api::{ApiRequest, Body, path_segment};
use crate::cli::{
    CasArgs, DelArgs, DeleteRangeArgs, ExportArgs, GetArgs, ImportOptions, KvArgs, KvCommand,
    PatchArgs, PutArgs, ScanArgs, TakeArgs, TouchArgs,
};
use reqwest::Method;
use serde_json::{Map, Value, json};
use std::path::Path;
use troupe_terminal::CliError;
use troupe_terminal::cli::{RangeArgs, SpaceName};

/// Builds the request for `args`.
///
/// # Errors
/// Fails if the arguments are invalid or conflict with each other.
pub fn request(args: &KvArgs) -> Result<ApiRequest, CliError> {
    fits(args.space, &args.command)?;
    let encoding = Encoding { hex: args.hex, space: args.space };
    let request = match &args.command {
        KvCommand::Get(get) => encoding.get(get),
        KvCommand::Put(put) => encoding.put(put),
        KvCommand::Del(del) => encoding.delete(del),
        KvCommand::Scan(scan) => Ok(encoding.scan(scan)),
        KvCommand::Take(take) => Ok(encoding.take(take)),
        KvCommand::History(history) => Ok(encoding
            .key_request(Method::GET, "history", &history.key)
            .with_optional("cursor", history.cursor.as_deref())
            .with_optional("enc", history.enc.as_deref())),
        KvCommand::Watch(watch) => Ok(encoding
            .history("/v1/watch", &watch.range, watch.keys_only)
            .with_optional("key", watch.key.as_deref())
            .with_optional("from", watch.from.as_deref())
            .with_optional("until", watch.until.as_deref())
            .with_optional("initial", watch.initial.then_some(true))
            .with_optional("old", watch.old.then_some(true))
            .with_optional("types", watch.types.as_deref())
            .with_optional("enc", watch.enc.as_deref())),
        KvCommand::Diff(diff) => Ok(encoding
            .history("/v1/diff", &diff.range, diff.keys_only)
            .with_query("from", &diff.from)
            .with_optional("to", diff.to.as_deref())),
        KvCommand::Cas(cas) => Ok(encoding.cas(cas)),
        KvCommand::Import { file, verify, options } => Ok(encoding.import(file, *verify, options)),
        KvCommand::Touch(touch) => {
            let mut body = encoding.keys(&touch.keys);
            insert(&mut body, "ttl", Some(touch.ttl.as_str()));
            insert(&mut body, "lease", touch.lease.as_deref());
            Ok(encoding.post("touch", body))
        }
        KvCommand::Patch(patch) => Ok(encoding.patch(patch)),
        KvCommand::Export(export) => Ok(encoding.export(export)),
        KvCommand::Checksum(range) => Ok(encoding.post("checksum", encoding.range(range))),
        KvCommand::DeleteRange(delete) => encoding.delete_range(delete),
    };
    Ok(request?.with_optional("keyspace", args.keyspace))
}

/// Rejects commands and flags that `space` does not support, and suggests a fix.
fn fits(space: SpaceName, command: &KvCommand) -> Result<(), CliError> {
    let (what, why) = match (space, command) {
        (SpaceName::Kv, KvCommand::Checksum(_)) => {
            let hint = "`checksum` works in the raw space only: add --space raw. An export of the \
                        transactional space ends with its checksum";
            return Err(CliError::Usage(hint.to_owned()));
        }
        (SpaceName::Raw, KvCommand::Patch(_)) => ("patch", "a patch is a transaction"),
        (SpaceName::Raw, KvCommand::Take(_)) => ("take", "raw keys cannot be locked"),
        (SpaceName::Raw, KvCommand::History(_)) => ("history", "raw keys have no versions"),
        (SpaceName::Raw, KvCommand::Get(GetArgs { at: Some(_), .. }))
        | (SpaceName::Raw, KvCommand::Scan(ScanArgs { at: Some(_), .. }))
        | (SpaceName::Raw, KvCommand::Export(ExportArgs { at: Some(_), .. })) => {
            ("--at", "raw keys have no versions")
        }
        (SpaceName::Raw, KvCommand::Put(PutArgs { lease: Some(_), .. }))
        | (SpaceName::Raw, KvCommand::Touch(TouchArgs { lease: Some(_), .. })) => {
            ("--lease", "raw keys cannot have a lease")
        }
        (SpaceName::Raw, KvCommand::Put(PutArgs { idempotency_key: Some(_), .. }))
        | (SpaceName::Raw, KvCommand::Del(DelArgs { idempotency_key: Some(_), .. })) => {
            ("--idempotency-key", "the raw space does not support idempotency keys")
        }
        (SpaceName::Raw | SpaceName::Kv, _) => return Ok(()),
    };
    let hint = format!(
        "`{what}` works in the transactional space only: {why}. Omit --space raw (or use --space kv)"
    );
    Err(CliError::Usage(hint))
}

/// The encoding of keys and values on the command line, and the target key space.
#[derive(Clone, Copy)]
struct Encoding {
    hex: bool,
    space: SpaceName,
}

impl Encoding {
    fn bytes(self, text: &str) -> Value {
        if self.hex { json!({ "hex": text }) } else { json!(text) }
    }

    fn path(self, rest: &str) -> String {
        format!("/v1/{}/{rest}", self.space.as_str())
    }

    fn post(self, what: &str, body: Map<String, Value>) -> ApiRequest {
        ApiRequest::post(self.path(what), Value::Object(body))
    }

    /// Builds a request for one key. URLs drop `.` and `..` segments, so those keys go as hex.
    fn key_request(self, method: Method, what: &str, key: &str) -> ApiRequest {
        let path = |text: &str| self.path(&format!("{what}/{}", path_segment(text)));
        if self.hex {
            return ApiRequest::new(method, path(key)).with_query("kenc", "hex");
        }
        if key == "." || key == ".." {
            return ApiRequest::new(method, path(&hex(key))).with_query("kenc", "hex");
        }
        ApiRequest::new(method, path(key))
    }

    fn keys(self, keys: &[String]) -> Map<String, Value> {
        let keys: Vec<Value> = keys.iter().map(|key| self.bytes(key)).collect();
        Map::from_iter([("keys".to_owned(), Value::Array(keys))])
    }

    fn import(self, file: &Path, verify: bool, options: &ImportOptions) -> ApiRequest {
        let body = if file == Path::new("-") { Body::Stdin } else { Body::File(file.to_owned()) };
        ApiRequest::new(Method::POST, self.path("import"))
            .with_header("Content-Type", "application/x-ndjson")
            .with_optional("verify", verify.then_some(true))
            .with_optional("key", options.key.as_deref())
            .with_optional("prefix", options.prefix.as_deref())
            .with_optional("kenc", (self.hex && options.prefix.is_some()).then_some("hex"))
            .with_optional("dry_run", options.dry_run.then_some(true))
            .with_optional("duplicates", options.duplicates.as_deref())
            .with_optional("encoding", options.encoding.as_deref())
            .with_optional("delimiter", options.delimiter.as_deref())
            .with_optional("decimal", options.decimal.as_deref())
            .with_optional("text", options.text.as_deref())
            .with_optional("columns", options.columns.as_deref())
            .with_optional("array", options.array.as_deref())
            .with_optional("resume", options.resume.as_deref())
            .with_body(body)
    }

    fn get(self, args: &GetArgs) -> Result<ApiRequest, CliError> {
        let request = match args.keys.as_slice() {
            [key] => {
                self.key_request(Method::GET, "keys", key).with_optional("at", args.at.as_deref())
            }
            _ if args.raw => {
                return Err(CliError::Usage("--raw takes one key".to_owned()));
            }
            keys => {
                let mut body = self.keys(keys);
                insert(&mut body, "at", args.at.as_deref());
                self.post("get", body)
            }
        };
        let request = if args.raw {
            request.with_header("Accept", "application/octet-stream")
        } else {
            request
        };
        let request = request.with_optional("enc", args.enc.as_deref());
        Ok(request
            .with_optional("consistency", args.consistency.as_deref())
            .with_optional("max_staleness", args.max_staleness.as_deref()))
    }

    fn put(self, args: &PutArgs) -> Result<ApiRequest, CliError> {
        let body = match (&args.file, args.value.as_deref()) {
            (Some(file), _) => Body::File(file.clone()),
            (None, Some("-")) => Body::Stdin,
            (None, Some(value)) if self.hex => Body::Bytes(unhex(value)?),
            (None, value) => Body::Bytes(value.unwrap_or_default().as_bytes().to_vec()),
        };
        let mut request = self.key_request(Method::PUT, "keys", &args.key).with_body(body);
        request = request.with_optional("ttl", args.ttl.as_deref());
        request = request.with_optional("lease", args.lease.as_deref());
        if args.if_absent {
            request = request.with_header("If-None-Match", "*");
        }
        if let Some(etag) = &args.if_match {
            request = request.with_header("If-Match", quoted(etag));
        }
        Ok(once(request, args.idempotency_key.as_deref()))
    }

    fn patch(self, args: &PatchArgs) -> ApiRequest {
        let body = match args.patch.as_str() {
            "-" => Body::Stdin,
            text => Body::Bytes(text.as_bytes().to_vec()),
        };
        let mut request = self
            .key_request(Method::PATCH, "keys", &args.key)
            .with_body(body)
            .with_optional("create", args.create.then_some(true))
            .with_optional("keys_only", args.keys_only.then_some(true))
            .with_optional("ttl", args.ttl.as_deref())
            .with_optional("lease", args.lease.as_deref());
        if let Some(etag) = &args.if_match {
            request = request.with_header("If-Match", quoted(etag));
        }
        once(request, args.idempotency_key.as_deref())
    }

    fn delete(self, args: &DelArgs) -> Result<ApiRequest, CliError> {
        let request = match (args.keys.as_slice(), args.if_match.as_deref()) {
            ([key], None) => self.key_request(Method::DELETE, "keys", key),
            ([key], Some(etag)) => {
                self.key_request(Method::DELETE, "keys", key).with_header("If-Match", quoted(etag))
            }
            (_, Some(_)) => {
                return Err(CliError::Usage("--if-match takes one key".to_owned()));
            }
            (keys, None) => self.post("delete", self.keys(keys)),
        };
        Ok(once(request, args.idempotency_key.as_deref()))
    }

    fn range(self, range: &RangeArgs) -> Map<String, Value> {
        let parts = [("prefix", &range.prefix), ("start", &range.start), ("end", &range.end)];
        let given = parts.into_iter().filter_map(|(name, text)| Some((name, text.as_ref()?)));
        given.map(|(name, text)| (name.to_owned(), self.bytes(text))).collect()
    }

    fn history(self, path: &str, range: &RangeArgs, keys_only: bool) -> ApiRequest {
        ApiRequest::get(path)
            .with_optional("space", (self.space == SpaceName::Raw).then_some("raw"))
            .with_optional("prefix", range.prefix.as_deref())
            .with_optional("start", range.start.as_deref())
            .with_optional("end", range.end.as_deref())
            .with_optional("kenc", self.hex.then_some("hex"))
            .with_optional("keys_only", keys_only.then_some(true))
    }

    fn scan(self, args: &ScanArgs) -> ApiRequest {
        let mut body = self.range(&args.range);
        insert(&mut body, "limit", args.limit);
        insert(&mut body, "cursor", args.cursor.as_deref());
        insert(&mut body, "enc", args.enc.as_deref());
        insert(&mut body, "delimiter", args.delimiter.as_deref().map(|text| self.bytes(text)));
        insert(&mut body, "reverse", args.reverse.then_some(true));
        insert(&mut body, "keys_only", args.keys_only.then_some(true));
        insert(&mut body, "at", args.at.as_deref());
        self.post("scan", body)
            .with_optional("consistency", args.consistency.as_deref())
            .with_optional("max_staleness", args.max_staleness.as_deref())
    }

    fn take(self, args: &TakeArgs) -> ApiRequest {
        let mut body = self.range(&args.range);
        insert(&mut body, "limit", args.limit);
        insert(&mut body, "hold", args.hold.as_deref());
        let request = self
            .post("take", body)
            .with_optional("wait", args.wait.as_deref())
            .with_optional("enc", args.enc.as_deref());
        once(request, args.idempotency_key.as_deref())
    }

    fn export(self, args: &ExportArgs) -> ApiRequest {
        let mut body = self.range(&args.range);
        insert(&mut body, "limit", args.limit);
        insert(&mut body, "enc", args.enc.as_deref());
        insert(&mut body, "at", args.at.as_deref());
        self.post("scan", body).with_header("Accept", "application/x-ndjson")
    }

    /// Builds a compare-and-swap. In the transactional space, this is a transaction that reads the
    /// key if the comparison fails.
    fn cas(self, args: &CasArgs) -> ApiRequest {
        match self.space {
            SpaceName::Kv => ApiRequest::post("/v1/txn", self.cas_txn(args)),
            SpaceName::Raw => self.cas_raw(args),
        }
    }

    fn cas_txn(self, args: &CasArgs) -> Value {
        let key = self.bytes(&args.key);
        let condition = match &args.expect {
            Some(value) => json!({ "key": key, "value": { "eq": self.bytes(value) } }),
            None => json!({ "key": key, "exists": args.expect_present }),
        };
        let step = match &args.value {
            Some(value) => {
                let mut put = Map::from_iter([("key".to_owned(), key.clone())]);
                insert(&mut put, "value", Some(self.bytes(value)));
                insert(&mut put, "ttl", args.ttl.as_deref());
                json!({ "put": put })
            }
            None => json!({ "delete": { "key": key } }),
        };
        json!({ "if": [condition], "then": [step], "else": [{ "get": { "key": key } }] })
    }

    fn cas_raw(self, args: &CasArgs) -> ApiRequest {
        let expect = match &args.expect {
            Some(value) => json!({ "value": self.bytes(value) }),
            None if args.expect_absent => json!({ "absent": true }),
            None => json!({ "present": true }),
        };
        let mut body = Map::new();
        body.insert("key".to_owned(), self.bytes(&args.key));
        body.insert("expect".to_owned(), expect);
        match &args.value {
            Some(value) => insert(&mut body, "put", Some(self.bytes(value))),
            None => insert(&mut body, "delete", Some(true)),
        }
        insert(&mut body, "ttl", args.ttl.as_deref());
        self.post("cas", body)
    }

    fn delete_range(self, args: &DeleteRangeArgs) -> Result<ApiRequest, CliError> {
        let RangeArgs { prefix, start, end } = &args.range;
        if [prefix, start, end].into_iter().flatten().any(String::is_empty) {
            let hint = "a bound is empty; to delete an unbounded range, omit it and add --all and \
                        --confirm CLUSTER";
            return Err(CliError::Usage(hint.to_owned()));
        }
        let mut body = self.range(&args.range);
        if body.is_empty() && !args.all {
            let hint = "specify a range: --prefix, --start and --end, or --all";
            return Err(CliError::Usage(hint.to_owned()));
        }
        if args.all {
            insert(&mut body, "all", Some(true));
            insert(&mut body, "confirm", args.confirm.as_deref());
        }
        insert(&mut body, "dry_run", args.dry_run.then_some(true));
        Ok(self.post("delete-range", body))
    }
}

fn insert<T: Into<Value>>(body: &mut Map<String, Value>, name: &str, value: Option<T>) {
    if let Some(value) = value {
        body.insert(name.to_owned(), value.into());
    }
}

/// Adds an idempotency key to `request`, if one is given.
pub(crate) fn once(request: ApiRequest, key: Option<&str>) -> ApiRequest {
    match key {
        Some(key) => request.with_header("Idempotency-Key", quoted(key)),
        None => request,
    }
}

/// Quotes an ETag for a header, since users usually copy it without the quotes.
fn quoted(etag: &str) -> String {
    if etag == "*" || etag.starts_with('"') { etag.to_owned() } else { format!("\"{etag}\"") }
}

fn hex(text: &str) -> String {
    text.bytes().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(digits: &str) -> Result<Vec<u8>, CliError> {
    let wrong = || CliError::Usage(format!("`{digits}` must be pairs of hexadecimal digits"));
    if !digits.len().is_multiple_of(2) || !digits.is_ascii() {
        return Err(wrong());
    }
    let pairs = (0..digits.len()).step_by(2).map(|at| &digits[at..at + 2]);
    pairs.map(|pair| u8::from_str_radix(pair, 16).map_err(|_| wrong())).collect()
}
