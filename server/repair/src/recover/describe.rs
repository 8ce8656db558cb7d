//! Tells the operator what a plan does, and what may be lost.
use super::core::{Loss, Part, Plan, Transaction};
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::output::{grid, print_object, write_stdout};
use troupe_types::key::{PREFIX_LEN, RAW_PREFIX, TXN_PREFIX};
use troupe_types::{KeyRange, Timestamp};

/// Longer tables are cut off, so that the warnings stay on the screen.
const MAX_ROWS: usize = 40;

pub(super) fn print(plan: &Plan, format: OutputFormat) -> Result<(), CliError> {
    let survivors = Vec::from_iter(plan.survivors.iter().map(|(ident, _)| ident.store));
    let mut parts = Vec::from_iter(&plan.parts);
    parts.sort_by_key(|part| std::cmp::Reverse(part.loss));
    let ranges = Vec::from_iter(parts.into_iter().map(range));
    let transactions = Vec::from_iter(plan.in_doubt.iter().map(transaction));
    if format != OutputFormat::Table {
        let all = json!({
            "cluster": plan.cluster,
            "surviving_stores": survivors,
            "lost_stores": plan.lost,
            "intact_regions": plan.intact.len(),
            "ranges": ranges,
            "transactions": transactions,
            "warnings": warnings(plan),
        });
        return print_object(format, &all);
    }
    let mut text = format!(
        "Surviving Stores: {survivors:?}\nLost Stores: {:?}\nRegions that stay as they are: {}\n\nRanges to rebuild:\n",
        Vec::from_iter(&plan.lost),
        plan.intact.len()
    );
    text += &table(&["space", "start", "end", "stores", "newest_write", "may_lose"], &ranges);
    if !transactions.is_empty() {
        text += "\nTransactions that may end half committed, or be rolled back although they had committed:\n";
        text += &table(&["start_ts", "primary", "locked_keys", "committed_keys"], &transactions);
    }
    text += "\n";
    text.extend(warnings(plan).iter().map(|line| format!("* {line}\n")));
    write_stdout(text.as_bytes())
}

fn table(fields: &[&str], items: &[Value]) -> String {
    let cell = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    };
    let titles = fields.iter().map(|field| field.replace('_', " ").to_uppercase());
    let rows = items.iter().map(|item| fields.iter().map(|field| cell(&item[*field])).collect());
    let mut text = grid(titles.collect(), rows.take(MAX_ROWS).collect());
    if items.len() > MAX_ROWS {
        text += &format!("and {} more; --output json lists them all\n", items.len() - MAX_ROWS);
    }
    text
}

fn range(part: &Part) -> Value {
    let range = &part.region.range;
    let space = match range.start.first() {
        Some(&RAW_PREFIX) => "raw",
        Some(&TXN_PREFIX) => "kv",
        _ => "pd",
    };
    let loss = match part.loss {
        Loss::Nothing => "nothing",
        Loss::LatestWrites => "latest writes",
        Loss::Unknown => "anything (quarantined)",
        Loss::Everything => "everything",
    };
    let newest = part.source.map(|it| it.newest).filter(|ts| *ts != Timestamp::ZERO);
    json!({
        "space": space,
        "start": key(&range.start),
        "end": key(&range.end),
        "region": part.region.id,
        "former_region": part.source.map(|it| it.region),
        "stores": Vec::from_iter(part.region.peers.iter().map(|peer| peer.store)),
        "newest_write": newest.map(time),
        "may_lose": loss,
    })
}

fn transaction(it: &Transaction) -> Value {
    json!({
        "start_ts": it.start_ts.to_string(),
        "primary": key(&it.primary),
        "locked_keys": it.locked_keys,
        "committed_keys": it.committed_keys,
    })
}

/// Returns `None` for either end of a key space.
fn key(stored: &[u8]) -> Option<String> {
    let (&[_, a, b, c], name) = stored.split_first_chunk::<PREFIX_LEN>()?;
    match u32::from_be_bytes([0, a, b, c]) {
        0 => (!name.is_empty()).then(|| name.escape_ascii().to_string()),
        keyspace => Some(format!("{} in keyspace {keyspace}", name.escape_ascii())),
    }
}

fn time(ts: Timestamp) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ts.physical_ms()))
        .to_string()
}

fn warnings(plan: &Plan) -> Vec<String> {
    let is_emptied = |range: KeyRange| plan.parts_in(&range).any(|it| it.loss == Loss::Everything);
    let (pd, txn) = (plan.may_lose(&KeyRange::system()), plan.may_lose(&KeyRange::txn_space()));
    let is_pd_gone = is_emptied(KeyRange::system());
    let lines = [
        (
            !plan.resumes && !plan.may_lose(&KeyRange::default()),
            "Every Region has a majority. Try starting the survivors instead.",
        ),
        (
            is_emptied(KeyRange::default()),
            "Some ranges have no replica left and will be EMPTY. Is a survivor missing from this plan?",
        ),
        (
            is_pd_gone,
            "PD starts anew, without users, tokens, rules, indexes or the certificate authority's key.",
        ),
        (
            pd && !is_pd_gone,
            "The latest changes to users, tokens, rules and settings may be undone.",
        ),
        (
            txn,
            "A transaction that committed after a range's newest write may lack its keys in that range.",
        ),
        (
            plan.skips_time,
            "The cluster's time is ahead of the survivors' clocks. It skips an hour, which shortens TTLs. Are the clocks right?",
        ),
        (
            txn || plan.may_lose(&KeyRange::raw_space()),
            "Backups and feeds may hold writes that are lost here. Keep what they wrote, and start new ones.",
        ),
        ((pd || txn) && !is_pd_gone, "Secondary indexes are built again."),
        (
            true,
            "The lost Stores can never return. The cluster gets a new id, so restart TiKV's clients.",
        ),
    ];
    let lines = lines.into_iter().filter(|it| it.0).map(|it| it.1.to_owned());
    let history =
        plan.safe_point.map(|ts| format!("The history before {} can no longer be read.", time(ts)));
    lines.chain(history).collect()
}
