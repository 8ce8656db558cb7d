//! Shows the result of `troupe ctl region check` and turns it into an exit code.
use serde_json::Value;
use troupe_terminal::CliError;
use troupe_terminal::output::{Cell, Column, cell, column, table};

const REPLICAS: &[Column] = &[
    column("STORE", "/store", Cell::Plain),
    column("PEER", "/peer", Cell::Plain),
    column("RESULT", "/result", Cell::Plain),
    column("QUARANTINED", "/quarantined", Cell::Plain),
    column("CHECKSUM", "/checksum", Cell::Plain),
    column("ROWS", "/rows", Cell::Plain),
    column("SIZE", "/bytes", Cell::Bytes),
    column("REASON", "/reason", Cell::Plain),
];

fn replicas(answer: &Value) -> &[Value] {
    answer["replicas"].as_array().map_or(&[], Vec::as_slice)
}

/// Renders the verdict, followed by one row per replica.
pub(super) fn render(answer: &Value) -> String {
    let [region, index, verdict] = ["region", "index", "verdict"].map(|name| cell(&answer[name]));
    format!("Region {region} at index {index}: {verdict}\n{}", table(REPLICAS, replicas(answer)))
}

/// Fails unless every replica was checked and agrees.
pub(super) fn outcome(answer: &Value) -> Result<(), CliError> {
    let region = &answer["region"];
    let each = |result: &str, say: &dyn Fn(&Value) -> &'static str| {
        let found = replicas(answer).iter().filter(|replica| replica["result"] == result);
        let line = |replica: &Value| {
            format!("the replica of Region {region} on Store {} {}", replica["store"], say(replica))
        };
        found.map(line).collect::<Vec<_>>().join("; ")
    };
    let differs = |replica: &Value| match replica["quarantined"] == true {
        true => "differs from the majority and is now in quarantine",
        false => "differs from the majority and may still be in service: run the check again",
    };
    match answer["verdict"].as_str() {
        Some("consistent") => Ok(()),
        Some("incomplete") => Err(CliError::Partial(each("not_checked", &|_| "was not checked"))),
        Some("diverged") => Err(CliError::Corrupt(each("differs", &differs))),
        Some("no_majority") => Err(CliError::Corrupt(format!(
            "the replicas of Region {region} hold different data and no majority agrees, so none \
             was quarantined"
        ))),
        _ => Err(CliError::BadResponse("`verdict` is missing or unknown".to_owned())),
    }
}
