//! `troupe query`: sends one query and prints its result. Numbers are never converted, because a
//! float would lose digits.
use crate::api::{ApiRequest, Client, curl_line};
use crate::cli::{ClientArgs, OutputFormat, QueryArgs};
use crate::error::CliError;
use crate::kv::stream::{lines, parse, stopped};
use crate::output::{cell, grid, output_error, print_object, write_line, write_stdout};
use futures::{StreamExt, pin_mut};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use std::io::{BufWriter, Write};
use troupe_files::export::csv_line;
use troupe_http_api::export::NDJSON;

/// Runs `troupe query`.
pub async fn run(client: &ClientArgs, args: &QueryArgs) -> Result<(), CliError> {
    let mut request = request(args).with_timeout(client.timeout);
    if matches!(client.output, OutputFormat::Ndjson | OutputFormat::Csv) {
        request = request.with_header("Accept", NDJSON);
    }
    if client.show_curl {
        return write_line(&curl_line(client, &request));
    }
    let connection = Client::new(client)?;
    match client.output {
        OutputFormat::Ndjson | OutputFormat::Csv => {
            print_stream(&connection, &request, client.output).await
        }
        OutputFormat::Json => write_stdout(&connection.send(&request).await?.body),
        OutputFormat::Table => print_table(&connection.send(&request).await?.body),
    }
}

fn request(args: &QueryArgs) -> ApiRequest {
    let range = &args.range;
    let body = given([
        (
            "from",
            given([
                ("prefix", json!(range.prefix)),
                ("start", json!(range.start)),
                ("end", json!(range.end)),
            ]),
        ),
        ("sample", json!(args.sample)),
        ("where", json!(args.filter)),
        ("select", json!(args.select)),
        ("group_by", json!(args.group_by)),
        ("agg", args.agg.iter().map(|call| aggregate(call)).collect()),
        ("order_by", args.order_by.iter().map(|column| order(column, &args.agg)).collect()),
        ("limit", json!(args.limit)),
        ("at", json!(args.at)),
        ("index", if args.no_index { json!(false) } else { json!(args.index) }),
        ("cache", json!(args.no_cache.then_some(false))),
        ("explain", json!(args.explain.then_some(true))),
    ]);
    ApiRequest::post("/v1/query", body)
        .with_optional("keyspace", args.keyspace)
        .with_optional("consistency", args.consistency.as_deref())
        .with_optional("max_staleness", args.max_staleness.as_deref())
}

/// Builds an object from the fields that are neither null nor empty lists.
fn given<const N: usize>(fields: [(&str, Value); N]) -> Value {
    let fields = fields.into_iter().filter(|(_, value)| !value.is_null() && *value != json!([]));
    Value::Object(fields.map(|(name, value)| (name.to_owned(), value)).collect::<Map<_, _>>())
}

/// Splits `sum(json.total)` into its function and argument. Also accepts SQL's `COUNT(*)`.
fn parse_call(call: &str) -> (String, Option<&str>) {
    let (function, argument) =
        call.strip_suffix(')').and_then(|it| it.split_once('(')).unwrap_or((call, ""));
    (function.to_lowercase(), Some(argument).filter(|it| !matches!(*it, "" | "*")))
}

fn aggregate(call: &str) -> Value {
    let (function, argument) = parse_call(call);
    json!({ function: argument.map_or(json!({}), Value::from) })
}

fn order(text: &str, aggregates: &[String]) -> Value {
    let (column, is_descending) = match text.rsplit_once(' ') {
        Some((column, word)) if word.eq_ignore_ascii_case("desc") => (column, true),
        Some((column, word)) if word.eq_ignore_ascii_case("asc") => (column, false),
        _ => (text, false),
    };
    let column = match parse_call(column) {
        _ if !aggregates.iter().any(|call| call == column) => column.to_owned(),
        (function, Some(argument)) => format!("{function}({argument})"),
        (function, None) => function,
    };
    if is_descending { json!({ "desc": column }) } else { json!(column) }
}

#[derive(Deserialize)]
struct QueryResult<'a> {
    columns: Vec<Value>,
    #[serde(borrow)]
    rows: Vec<Vec<&'a RawValue>>,
    explain: Option<Value>,
}

fn print_table(body: &[u8]) -> Result<(), CliError> {
    let result: QueryResult<'_> =
        serde_json::from_slice(body).map_err(|error| CliError::BadResponse(error.to_string()))?;
    write_stdout(table(&result).as_bytes())?;
    let Some(explain) = &result.explain else { return Ok(()) };
    write_line("")?;
    print_object(OutputFormat::Table, explain)
}

fn table(result: &QueryResult<'_>) -> String {
    let text = |json: &&RawValue| match serde_json::from_str(json.get()) {
        Ok(text) => cell(&Value::String(text)),
        Err(_) => json.get().replace(char::is_control, "\u{fffd}"),
    };
    let rows = result.rows.iter().map(|row| row.iter().map(text).collect());
    grid(result.columns.iter().map(cell).collect(), rows.collect())
}

/// Prints the server's lines as they arrive, and fails unless the last one says `done`.
async fn print_stream(
    client: &Client,
    request: &ApiRequest,
    format: OutputFormat,
) -> Result<(), CliError> {
    let lines = lines(client.stream(request).await?);
    pin_mut!(lines);
    let (mut output, mut rows) = (BufWriter::new(std::io::stdout().lock()), 0);
    while let Some(line) = lines.next().await {
        let line = line?;
        let written = if format == OutputFormat::Csv {
            output.write_all(as_csv(&line)?.as_bytes())
        } else {
            output.write_all(&line).and_then(|()| output.write_all(b"\n"))
        };
        written.map_err(output_error)?;
        if line.starts_with(b"[") {
            rows += 1;
            continue;
        }
        output.flush().map_err(output_error)?;
        let object = parse(&line)?;
        if let Some(error) = object.get("error") {
            return Err(stopped(error, &format!("{rows} rows were printed"), rows));
        } else if object.get("done").is_some() {
            return Ok(());
        }
    }
    Err(CliError::Partial(format!(
        "the server closed the connection before the closing line, after {rows} rows"
    )))
}

/// Converts the columns or a row. Other lines have no place in a table, so `explain` goes to stderr.
fn as_csv(line: &[u8]) -> Result<String, CliError> {
    let convert =
        |array: &[u8]| csv_line(array).map_err(|error| CliError::BadResponse(error.to_string()));
    if line.starts_with(b"[") {
        return convert(line);
    }
    let object = parse(line)?;
    if let Some(explain) = object.get("explain") {
        eprintln!("{explain}");
    }
    object.get("columns").map_or(Ok(String::new()), |names| convert(names.to_string().as_bytes()))
}

#[cfg(test)]
mod tests;
