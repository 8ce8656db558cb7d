//! `troupe recover give-up`: shows the ranges that have no replica left, asks, and gives them up.
use crate::api::{ApiRequest, curl_line};
use crate::kv::fetch;
use reqwest::Method;
use serde_json::Value;
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, OutputFormat};
use troupe_terminal::output::{
    Cell, Column, column, print_object, require_confirmation, table, write_line, write_stdout,
};

pub use troupe_terminal::cli::GiveUpArgs;

const PATH: &str = "/v1/lost-ranges";

const RANGES: &[Column] = &[
    column("SPACE", "/range", Cell::Space),
    column("START", "/range/start", Cell::Plain),
    column("END", "/range/end", Cell::Plain),
    column("SPANS KEYSPACES", "/spans_keyspaces", Cell::Plain),
    column("ESTIMATED SIZE", "/approximate_bytes", Cell::Bytes),
];

const IN_DOUBT: &[Column] = &[
    column("START TS", "/start_ts", Cell::Plain),
    column("PRIMARY", "/primary", Cell::Plain),
    column("A LOCKED KEY", "/key", Cell::Plain),
];

/// Runs `troupe recover give-up`.
pub async fn run(client: &ClientArgs, args: &GiveUpArgs) -> Result<(), CliError> {
    let request = ApiRequest::get(PATH).with_timeout(client.timeout);
    if client.show_curl {
        return write_line(&curl_line(client, &request));
    }
    let loss = fetch(client, &request).await?;
    match client.output {
        OutputFormat::Table => write_stdout(render(&loss).as_bytes())?,
        format => print_object(format, &loss)?,
    }
    if args.dry_run || items(&loss, "ranges").is_empty() {
        return Ok(());
    }
    // With --yes, nothing else would protect a Store that is merely restarting.
    let mut down = items(&loss, "stores").iter().filter_map(Value::as_u64);
    if let Some(store) = down.find(|store| !args.stores.contains(store)) {
        return Err(CliError::Usage(format!(
            "Store {store} is down and may hold these ranges; start it, or name it in --stores if it is \
             lost for good. See docs/operating/accidents.md#a-range-is-lost"
        )));
    }
    require_confirmation(client, "permanently give up this data and these Stores?")?;
    let request =
        ApiRequest::new(Method::DELETE, PATH).with_optional("plan", loss["plan"].as_str());
    let done = fetch(client, &request.with_timeout(client.timeout)).await?;
    match items(&done, "ranges") {
        [] => eprintln!("no range is lost any more, so nothing was changed"),
        _ => eprintln!(
            "the Stores are removed; the ranges are empty, and take writes in a few seconds"
        ),
    }
    Ok(())
}

fn items<'a>(loss: &'a Value, name: &str) -> &'a [Value] {
    loss[name].as_array().map_or(&[], Vec::as_slice)
}

fn render(loss: &Value) -> String {
    let (ranges, in_doubt) = (items(loss, "ranges"), items(loss, "in_doubt"));
    if ranges.is_empty() {
        return "Every range has a replica on a running Store.\n".to_owned();
    }
    let mut text = format!(
        "Stores that are down: {}\n\nWithout them, all data in these ranges is lost:\n{}",
        loss["stores"],
        table(RANGES, ranges)
    );
    if !in_doubt.is_empty() {
        text +=
            "\nThe outcome of these transactions is lost too, so they may end up partly applied:\n";
        text += &table(IN_DOUBT, in_doubt);
    }
    text
}
