//! Formats a request as an equivalent curl command.
use super::{ApiRequest, Body};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troupe_terminal::cli::ClientArgs;

/// Returns a curl command that sends `request` to the first of the client's nodes.
#[must_use]
pub fn curl_line(client: &ClientArgs, request: &ApiRequest) -> String {
    let mut words = vec!["curl".to_owned(), "-sS".to_owned()];
    if let Some(folder) = &client.certs {
        let mut files = vec![("--cacert", "ca.crt".to_owned())];
        if let Some(owner) = troupe_certs::owner_in(folder) {
            files.extend([("--cert", format!("{owner}.crt")), ("--key", format!("{owner}.key"))]);
        }
        for (flag, file) in files {
            words.extend([flag.to_owned(), quote(&folder.join(file).display().to_string())]);
        }
    }
    if client.token.is_some() {
        words.push(r#"-H "Authorization: Bearer $TROUPE_TOKEN""#.to_owned());
    }
    let streamed = matches!(request.body, Body::File(_) | Body::Stdin);
    if streamed || request.path == "/v1/watch" {
        words.push("-N".to_owned());
    }
    let default = match request.body {
        Body::Empty => Method::GET,
        Body::Bytes(_) | Body::Json(_) | Body::File(_) | Body::Stdin => Method::POST,
    };
    if request.method != default || streamed {
        words.push("-X".to_owned());
        words.push(request.method.to_string());
    }
    for (name, value) in &request.headers {
        words.push("-H".to_owned());
        words.push(quote(&format!("{name}: {value}")));
    }
    words.extend(body(&request.body));
    words.push(quote(&request.url(client.urls.first().map_or("", String::as_str))));
    words.join(" ")
}

fn body(body: &Body) -> Vec<String> {
    match body {
        Body::Empty => Vec::new(),
        Body::Json(json) => {
            let header = ["-H".to_owned(), quote("Content-Type: application/json")];
            header.into_iter().chain(data(sorted(json).as_bytes())).collect()
        }
        Body::Bytes(bytes) => data(bytes),
        // Unlike --data-binary, -T streams and does not read the whole file into memory.
        Body::File(path) => vec!["-T".to_owned(), quote(&path.display().to_string())],
        Body::Stdin => vec!["-T".to_owned(), "-".to_owned()],
    }
}

/// Serialises JSON with sorted fields, because serde_json's order depends on its build features.
fn sorted(json: &Value) -> String {
    match json {
        Value::Object(object) => {
            let fields: BTreeMap<_, _> = object.iter().collect();
            let field = |(name, value)| format!("{}:{}", json!(name), sorted(value));
            format!("{{{}}}", fields.into_iter().map(field).collect::<Vec<_>>().join(","))
        }
        Value::Array(items) => {
            format!("[{}]", items.iter().map(sorted).collect::<Vec<_>>().join(","))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => json.to_string(),
    }
}

/// Returns the curl arguments for a body. A leading `@` would name a file, and a shell word cannot
/// contain NUL, so such bodies are passed through bash process substitution.
fn data(bytes: &[u8]) -> Vec<String> {
    let value = match std::str::from_utf8(bytes) {
        Ok(text) if !text.starts_with('@') && !text.contains('\0') => quote(text),
        Ok(_) | Err(_) => {
            let escaped: String = bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect();
            format!("@<(printf '{escaped}')")
        }
    };
    vec!["--data-binary".to_owned(), value]
}

/// Quotes a word for a POSIX shell.
fn quote(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,@%+".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
