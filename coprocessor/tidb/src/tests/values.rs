//! Checks the functions of times, JSON and numbers, one call at a time.
mod json;
mod math;
mod time;

use super::*;

/// Evaluates a call in a `SELECT`. `expected` looks like "7", "NULL, warning 1292" or "error 1690".
#[track_caller]
fn check(name: &str, tp: u8, arguments: impl IntoIterator<Item = tipb::Expr>, expected: &str) {
    let select = tipb::DagRequest { flags: 1 << 1 | 1 << 6, ..Default::default() };
    let outcome = match evaluate_in(select, call(name, tp, arguments)) {
        Ok((value, codes)) => {
            codes.iter().fold(value, |text, code| format!("{text}, warning {code}"))
        }
        Err(Error::Sql(code, _)) => format!("error {code}"),
        Err(refusal) => panic!("{name}: {refusal}"),
    };
    assert_eq!(outcome, expected, "{name}");
}
