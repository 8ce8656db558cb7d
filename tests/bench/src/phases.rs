//! Prints and verifies the benchmarks that measure one load in several phases.
use crate::books::Books;
use crate::fill;
use crate::groups::number;
use crate::load::{Data, LoadSetup};
use crate::options::Space;
use crate::result::Cell;
use serde::Serialize;
use serde_json::{Value, json};
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::output::{self, Column, column, print_list};

/// Number of keys read back after a load.
const VERIFIED: u32 = 2000;

const COLUMNS: &[Column] = &[
    column("LOAD", "/load", output::Cell::Plain),
    column("PHASE", "/phase", output::Cell::Plain),
    column("OPS/S", "/ops", output::Cell::Plain),
    column("P50 ms", "/p50", output::Cell::Plain),
    column("P99 ms", "/p99", output::Cell::Plain),
    column("P99.9 ms", "/p999", output::Cell::Plain),
    column("MAX ms", "/max", output::Cell::Plain),
    column("ERRORS", "/errors", output::Cell::Plain),
    column("STEAL %", "/steal", output::Cell::Plain),
];

/// The measurement of one load in one phase.
#[derive(Serialize)]
pub struct Row {
    pub phase: String,
    #[serde(flatten)]
    pub cell: Cell,
}

/// Prints a summary as a table, or all figures as JSON.
pub fn print(rows: &[Row], format: OutputFormat) -> Result<(), CliError> {
    let show = |row| if format == OutputFormat::Table { summary(row) } else { json!(row) };
    print_list(format, &json!({ "items": rows.iter().map(show).collect::<Vec<_>>() }), COLUMNS)
}

fn summary(Row { phase, cell }: &Row) -> Value {
    let (latency, ms) = (cell.latency_us, |us: f64| number(us / 1000.0));
    json!({
        "load": cell.workload.as_str(), "phase": phase, "ops": number(cell.ops_per_second),
        "p50": ms(latency.p50), "p99": ms(latency.p99), "p999": ms(latency.p999),
        "max": ms(latency.max), "errors": cell.errors + cell.unanswered,
        "steal": cell.steal_percent,
    })
}

/// Fails if a sample of the keys contradicts the acknowledged writes.
pub async fn verify(
    setup: &LoadSetup,
    (data, space): (&Data, Space),
    books: &mut Books,
) -> Result<(), CliError> {
    match fill::verify(setup, (data, space), (books, VERIFIED.min(data.keys.count()))).await? {
        (_, 0) => Ok(()),
        (verified, wrong) => {
            Err(CliError::Failed(format!("{wrong} of {verified} keys read back wrong")))
        }
    }
}
