//! Tests for each command's `--show-curl` output and for how outcomes are reported.
use super::{outcome, problems, question, request, safe_point_note, tables};
use crate::api::tests::check_curl;
use crate::cli::CtlCommand;
use crate::cli::tests::{Cli, Command};
use clap::Parser;
use serde_json::json;
use troupe_terminal::exit::Exit;
use troupe_terminal::output::table;

fn parse(words: &str) -> CtlCommand {
    let all = ["troupe", "ctl"].into_iter().chain(words.split(' '));
    let Command::Ctl(args) = Cli::try_parse_from(all).unwrap().command else {
        panic!("not `ctl`");
    };
    args.command
}

#[test]
fn each_command_is_one_documented_request() {
    check_curl("ctl", |words| request(&parse(words)).unwrap());
}

#[test]
fn an_awaited_change_reports_its_outcome() {
    let command = parse("region move-peer 7 --from 1 --to 4 --wait 5s");
    let sent = request(&command).unwrap();
    let exit = |answer| match outcome(&command, &sent, &answer) {
        Ok(()) => Exit::Ok,
        Err(error) => error.exit(),
    };
    assert_eq!(exit(json!({"state": "succeeded"})), Exit::Ok);
    assert_eq!(exit(json!({"state": "running", "id": 881})), Exit::OutcomeUnknown);
    assert_eq!(exit(json!({"state": "unknown"})), Exit::OutcomeUnknown);
    assert_eq!(exit(json!({"state": "timed_out"})), Exit::Failed);
    assert_eq!(exit(json!({})), Exit::Failed);
}

#[test]
fn problems_decide_the_exit_code_and_cannot_control_the_terminal() {
    let exit = |answer| problems::outcome(&answer).map_or_else(|error| error.exit(), |()| Exit::Ok);
    let item =
        json!({"severity": "warning", "title": "A\u{1b}[2J", "why": "B.", "next_step": "C."});
    let unchecked = json!([{"what": "jobs", "why": "no reply"}]);
    let both = json!({"items": [item], "unchecked": unchecked});
    let text = "warning: A [2J\n  why    B.\n  next   C.\n\ncould not check jobs: no reply\n";
    assert_eq!(problems::render(&both), text);
    assert_eq!(exit(both), Exit::Failed);
    assert_eq!(exit(json!({"items": [], "unchecked": unchecked})), Exit::Partial);
    assert_eq!(exit(json!({"items": [], "unchecked": []})), Exit::Ok);
    assert_eq!(exit(json!({})), Exit::Failed);
}

#[test]
fn without_wait_a_running_change_is_a_success() {
    let command = parse("region move-peer 7 --from 1 --to 4");
    let sent = request(&command).unwrap();
    assert!(outcome(&command, &sent, &json!({"state": "running"})).is_ok());
}

#[test]
fn irreversible_commands_require_confirmation() {
    assert!(question(&parse("store remove 4")).is_some());
    assert!(question(&parse("region remove-peer 1 --store 4")).is_some());
    assert!(question(&parse("region release 1 --store 4 --force")).is_some());
    assert!(question(&parse("gc advance -10m")).is_some());
    assert!(question(&parse("rule set a/b --voters 1")).is_some());
    assert!(question(&parse("rule set a/b --voters 1 --dry-run")).is_none());
    assert!(question(&parse("rule set a/b --voters 2:ssd --voters 1")).is_none());
    assert!(question(&parse("config set cluster.pd-replicas=1")).is_some());
    assert!(question(&parse("config set cluster.tikv-api=v1-raw")).is_some());
    assert!(question(&parse("config set cluster.replicas=3")).is_none());
    assert!(question(&parse("gc barrier remove backup")).is_none());
    assert!(question(&parse("locks resolve")).is_none());
    assert!(question(&parse("store drain 4")).is_none());
    assert!(question(&parse("region move-peer 1 --from 1 --to 2")).is_none());
}

#[test]
fn a_check_fails_unless_every_replica_agrees() {
    let answer = |verdict: &str, result: &str, quarantined: bool| {
        json!({"region": 7, "index": "90", "verdict": verdict, "replicas": [
            {"store": 1, "peer": 11, "result": "agrees", "quarantined": false},
            {"store": 2, "peer": 12, "result": result, "quarantined": quarantined},
        ]})
    };
    assert!(super::check::outcome(&answer("consistent", "agrees", false)).is_ok());
    let cases = [
        (answer("incomplete", "not_checked", false), Exit::Partial, "Store 2 was not checked"),
        (answer("diverged", "differs", true), Exit::InputOutput, "is now in quarantine"),
        (answer("diverged", "differs", false), Exit::InputOutput, "may still be in service"),
        (answer("no_majority", "disputed", false), Exit::InputOutput, "none was quarantined"),
    ];
    for (answer, exit, text) in cases {
        let error = super::check::outcome(&answer).unwrap_err();
        assert_eq!(error.exit(), exit);
        let said = error.to_string();
        assert!(said.contains(text) && !said.contains("Store 1"), "{said}");
    }
    let printed = super::check::render(&answer("diverged", "differs", true));
    let lines: Vec<Vec<&str>> = printed.lines().map(|it| it.split_whitespace().collect()).collect();
    assert_eq!(lines[0].join(" "), "Region 7 at index 90: diverged");
    assert_eq!(lines[3][..3], ["2", "12", "differs"]);
}

#[test]
fn a_safe_point_that_did_not_move_is_explained() {
    let note = |reached: &str| {
        safe_point_note(&json!({"txn_safe_point": reached, "requested": "1000"})).unwrap_or("")
    };
    assert!(note("1001").contains("did not move"));
    assert_eq!(note("1000"), "");
    assert!(note("999").contains("barrier"));
}

#[test]
fn deadlocks_are_printed_with_their_cycles() {
    let answer = json!({
        "waits": [{"store": 2, "waiter": "30", "holder": "20", "key": "c", "waited_ms": 7}],
        "edges": [],
        "recent": [{"at_ms": 5, "victim": "10", "cycle": [
            {"waiter": "10", "holder": "20", "key": "a"},
            {"waiter": "20", "holder": "10", "key": {"hex": "00ff"}},
        ]}],
    });
    let printed = tables::deadlocks(&answer).unwrap();
    let lines: Vec<&str> = printed.lines().map(str::trim_end).collect();
    assert_eq!(lines[0], "waiting for locks: 1");
    assert_eq!(lines[2].split_whitespace().collect::<Vec<_>>(), ["2", "30", "20", "c", "7"]);
    assert_eq!(lines[4], "recent deadlocks: 1");
    assert!(lines[6].ends_with("10->20 (a), 20->10 (hex:00ff)"), "{}", lines[6]);
    assert_eq!(tables::deadlocks(&json!({"waits": []})).unwrap_err().exit(), Exit::Failed);
}

#[test]
fn a_trace_can_be_requested_as_text() {
    let sent = request(&parse("traces ff --format text")).unwrap();
    assert_eq!(sent.url("n:1"), "http://n:1/v1/traces/ff?format=text");
}

#[test]
fn a_trace_names_its_longest_delay() {
    let delay = json!({"activity": "disk", "node": 2, "place": "raft_log", "took_us": 2021});
    let line = tables::longest_delay(&json!({ "delay": delay })).unwrap();
    assert_eq!(line, "\nlongest delay: 2.021 ms, disk, at raft_log on node 2\n");
    assert_eq!(tables::longest_delay(&json!({"delay": null})), None);
}

#[test]
fn traces_are_listed_in_the_units_of_slow_requests() {
    let trace =
        json!({"id": "ff", "started_ms": 1500, "spans": 4, "duration_us": 7199, "root": "put"});
    let printed = table(tables::columns(&parse("traces")).unwrap(), &[trace]);
    assert_eq!(
        printed.split_whitespace().collect::<Vec<_>>().join(" "),
        "ID AT SPANS TOOK MS ROOT ff 1970-01-01T00:00:01.500Z 4 7.20 put"
    );
}
