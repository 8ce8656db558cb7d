//! Tests for each command's `--show-curl` output and for how outcomes map to exit codes.
use super::{outcome, request};
use crate::api::tests::check_curl;
use crate::cli::TxnCommand;
use crate::cli::tests::{Cli, Command};
use clap::Parser;
use serde_json::{Value, json};
use std::path::Path;
use troupe_terminal::CliError;
use troupe_terminal::exit::Exit;

/// The contents of every file that these tests read.
const FILE: &str = "\n{\"then\":[{\"add\":{\"key\":\"n\",\"by\":1}}]}\n";

fn parse(words: &str) -> TxnCommand {
    let all = ["troupe", "txn"].into_iter().chain(words.split(' '));
    let Command::Txn(args) = Cli::try_parse_from(all).unwrap().command else {
        panic!("not `txn`");
    };
    args.command
}

fn file(_: &Path) -> Result<String, CliError> {
    Ok(FILE.to_owned())
}

#[test]
fn each_command_is_one_documented_request() {
    check_curl("txn", |words| request(&parse(words), &file).unwrap());
}

#[test]
fn flags_cannot_repeat_settings_from_the_file() {
    let run = parse("run f --mode pessimistic");
    let twice = |_: &Path| Ok("{\"mode\":\"optimistic\",\"then\":[]}".to_owned());
    assert_eq!(request(&run, &twice).unwrap_err().exit(), Exit::Usage);
    let no_json = |_: &Path| Ok("[1]".to_owned());
    assert_eq!(request(&run, &no_json).unwrap_err().exit(), Exit::Usage);
}

#[test]
fn an_unreadable_file_is_named_in_the_error() {
    let error = super::request::read(Path::new("no/such/file.json")).unwrap_err();
    assert_eq!(error.exit(), Exit::InputOutput);
    assert!(error.to_string().contains("no/such/file.json"), "{error}");
}

#[test]
fn committing_a_malformed_id_is_a_usage_error() {
    let error = request(&parse("commit abc"), &file).unwrap_err();
    assert_eq!(error.exit(), Exit::Usage);
    assert!(error.to_string().starts_with("`abc` is not a transaction id"), "{error}");
    assert!(request(&parse("commit tx_1-2-3"), &file).is_ok());
}

fn exit(command: &str, answer: &Value) -> Exit {
    match outcome(&parse(command), answer) {
        Ok(()) => Exit::Ok,
        Err(error) => error.exit(),
    }
}

#[test]
fn failed_conditions_set_the_exit_code() {
    assert_eq!(exit("run f", &json!({"succeeded": true})), Exit::Ok);
    assert_eq!(exit("run f", &json!({"succeeded": false})), Exit::ElseDone);
    assert_eq!(exit("run f", &json!({})), Exit::Failed);
}

#[test]
fn only_a_completed_commit_is_a_success() {
    let cases = [
        ("commit t", "committed", Exit::Ok),
        ("commit t", "committing", Exit::OutcomeUnknown),
        ("commit t", "unknown", Exit::OutcomeUnknown),
        ("commit t", "rolled_back", Exit::Failed),
        ("rollback t", "rolled_back", Exit::Ok),
        ("rollback t", "committed", Exit::Failed),
        ("status t", "rolled_back", Exit::Ok),
        ("keepalive t", "open", Exit::Ok),
    ];
    for (command, state, expected) in cases {
        assert_eq!(exit(command, &json!({ "state": state })), expected, "{command} {state}");
    }
    assert_eq!(exit("commit t", &json!({})), Exit::Failed);
}
