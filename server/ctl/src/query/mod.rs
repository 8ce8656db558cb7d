//! `troupe query`: sends one query and prints its result. Numbers are never converted, because a
//! float would lose digits.
mod notices;

use self::notices::Notices;
use crate::api::{ApiRequest, Body, Client, curl_line};
use crate::cli::QueryArgs;
use crate::kv::stream::{lines, parse, stopped};
use futures::{StreamExt, pin_mut};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use std::io::{BufWriter, Write};
use troupe_files::export::csv_line;
use troupe_json::ndjson::NDJSON;
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, OutputFormat};
use troupe_terminal::output::{cell, grid, output_error, print_object, write_line, write_stdout};

/// Runs `troupe query`.
pub async fn run(client: &ClientArgs, args: &QueryArgs) -> Result<(), CliError> {
    let mut request = request(args).with_timeout(client.timeout);
    if matches!(client.output, OutputFormat::Ndjson | OutputFormat::Csv) {
        request = request.with_header("Accept", NDJSON);
    }
    if client.show_curl {
        return write_line(&curl_line(client, &request));
    }
    let connection = Client::nearest(client).await?;
    let mut notices = Notices::default();
    match client.output {
        OutputFormat::Ndjson | OutputFormat::Csv => {
            print_stream(&connection, request, client.output, &mut notices).await?;
        }
        OutputFormat::Json | OutputFormat::Table => {
            print_pages(&connection, request, client.output, &mut notices).await?;
        }
    }
    notices.messages().for_each(|message| eprintln!("note: {message}"));
    Ok(())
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
        ("page_size", json!(args.page_size)),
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

/// Makes `request` ask for the next page. Returns false if there is no `cursor`.
fn follow(request: &mut ApiRequest, cursor: Option<&str>) -> bool {
    let (Body::Json(body), Some(cursor)) = (&mut request.body, cursor) else { return false };
    body["cursor"] = json!(cursor);
    true
}

#[derive(Default, Deserialize)]
struct QueryResult {
    columns: Vec<Value>,
    rows: Vec<Vec<Box<RawValue>>>,
    #[serde(default)]
    notices: Value,
    next_cursor: Option<String>,
    explain: Option<Value>,
}

/// Prints each page as JSON, or all of them as one table.
async fn print_pages(
    client: &Client,
    mut request: ApiRequest,
    format: OutputFormat,
    notices: &mut Notices,
) -> Result<(), CliError> {
    let mut whole = QueryResult::default();
    loop {
        let body = client.send(&request).await?.body;
        let page: QueryResult = serde_json::from_slice(&body)
            .map_err(|error| CliError::BadResponse(error.to_string()))?;
        notices.add_page(&page.notices);
        if format == OutputFormat::Json {
            write_stdout(&body)?;
        } else {
            (whole.columns, whole.explain) = (page.columns, page.explain);
            whole.rows.extend(page.rows);
        }
        if !follow(&mut request, page.next_cursor.as_deref()) {
            return if format == OutputFormat::Json { Ok(()) } else { print_table(&whole) };
        }
    }
}

fn print_table(result: &QueryResult) -> Result<(), CliError> {
    write_stdout(table(result).as_bytes())?;
    let Some(explain) = &result.explain else { return Ok(()) };
    write_line("")?;
    print_object(OutputFormat::Table, explain)
}

fn table(result: &QueryResult) -> String {
    let text = |json: &RawValue| match serde_json::from_str(json.get()) {
        Ok(text) => cell(&Value::String(text)),
        Err(_) => json.get().replace(char::is_control, "\u{fffd}"),
    };
    let rows = result.rows.iter().map(|row| row.iter().map(|json| text(json)).collect());
    grid(result.columns.iter().map(cell).collect(), rows.collect())
}

/// Prints the lines of all pages as one stream, which has one first line and one closing line.
async fn print_stream(
    client: &Client,
    mut request: ApiRequest,
    format: OutputFormat,
    notices: &mut Notices,
) -> Result<(), CliError> {
    let mut output = Printer { to: BufWriter::new(std::io::stdout().lock()), format, rows: 0 };
    loop {
        let mut end = output.copy_page(client, &request).await?;
        notices.add_page(&end["notices"]);
        if !follow(&mut request, end["next_cursor"].as_str()) {
            end["rows"] = json!(output.rows);
            notices.replace_in(&mut end);
            return output.print(end.to_string().as_bytes());
        }
    }
}

struct Printer<W> {
    to: W,
    format: OutputFormat,
    rows: u64,
}

impl<W: Write> Printer<W> {
    /// Prints the server's lines as they arrive. Returns the closing line, and fails if there is none.
    async fn copy_page(
        &mut self,
        client: &Client,
        request: &ApiRequest,
    ) -> Result<Value, CliError> {
        let lines = lines(client.stream(request).await?);
        pin_mut!(lines);
        let is_first = self.rows == 0;
        while let Some(line) = lines.next().await {
            let line = line?;
            if line.starts_with(b"[") {
                self.print(&line)?;
                self.rows += 1;
                continue;
            }
            let object = parse(&line)?;
            if object.get("done").is_some() {
                return Ok(object);
            } else if is_first || object.get("columns").is_none() {
                self.print(&line)?;
            }
            if let Some(error) = object.get("error") {
                return Err(stopped(error, &format!("{} rows were printed", self.rows), self.rows));
            }
        }
        Err(CliError::Partial(format!(
            "the server closed the connection before the closing line, after {} rows",
            self.rows
        )))
    }

    fn print(&mut self, line: &[u8]) -> Result<(), CliError> {
        let written = if self.format == OutputFormat::Csv {
            self.to.write_all(as_csv(line)?.as_bytes())
        } else {
            self.to.write_all(line).and_then(|()| self.to.write_all(b"\n"))
        };
        written.map_err(output_error)?;
        if line.starts_with(b"[") { Ok(()) } else { self.to.flush().map_err(output_error) }
    }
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
