//! Tests for command-line parsing and help output.
use super::{Cli, Command, OutputFormat};
use clap::{CommandFactory, Parser};
use std::time::Duration;
use troupe_terminal::problem::Problem;
use troupe_types::Code;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(line.split_whitespace())
}

#[test]
fn the_declaration_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn client_options_may_appear_anywhere() {
    let line = "troupe kv get k -o json --url http://h:1 --timeout 250ms --show-curl";
    let cli = parse(line).unwrap();
    assert_eq!(cli.client.output, OutputFormat::Json);
    assert_eq!(cli.client.urls, ["http://h:1"]);
    assert_eq!(cli.client.timeout, Some(Duration::from_millis(250)));
    assert!(cli.client.show_curl);
    let before = parse("troupe -o ndjson kv scan").unwrap();
    assert_eq!(before.client.output, OutputFormat::Ndjson);
}

#[test]
fn the_demo_has_three_nodes_unless_told_otherwise() {
    let Command::Demo(args) = parse("troupe demo").unwrap().command else { panic!("not `demo`") };
    let options: crate::demo::DemoOptions = args.into();
    assert_eq!((options.nodes, options.processes, options.keep), (3, false, None));
    assert_eq!(options.regions, 1);
}

#[test]
fn invalid_command_lines_are_usage_errors() {
    let lines = [
        "troupe",
        "troupe nonsense",
        "troupe kv get",
        "troupe kv put k",
        "troupe kv put k v --file f",
        "troupe kv put k v --if-absent --if-match x",
        "troupe kv cas k v",
        "troupe kv cas k --expect 1",
        "troupe kv cas k v --delete --expect 1",
        "troupe kv cas k v --expect 1 --expect-absent",
        "troupe kv scan --prefix a --start b",
        "troupe kv delete-range --all",
        "troupe kv delete-range --all --confirm c --prefix a",
        "troupe kv get k -o xml",
        "troupe kv get k --timeout fast",
        "troupe ctl region move-peer 1 --from 2",
        "troupe ctl boundary unpin",
        "troupe ctl traces --format mermaid",
        "troupe kv get k --space other",
        "troupe txn",
        "troupe txn run",
        "troupe txn run f --mode careful",
        "troupe txn begin --isolation none",
        "troupe txn ops tx_1-2-3",
        "troupe ctl locks --limit 5 resolve",
        "troupe ctl locks resolve --limit 5",
        "troupe ctl locks --prefix a --end b",
        "troupe ctl gc barrier set backup",
        "troupe ctl gc advance",
        "troupe demo --nodes 0",
        "troupe scenario run",
        "troupe completions tcsh",
    ];
    for line in lines {
        let error = parse(line).expect_err(line);
        assert_eq!(error.exit_code(), 2, "{line}: {error}");
    }
}

#[test]
fn transaction_help_matches_the_golden_file() {
    let golden = include_str!("testdata/help.txt");
    let mut printed = String::new();
    for line in golden.lines().filter(|line| line.starts_with("$ troupe ")) {
        let words = line.trim_start_matches("$ ").split(' ');
        let help = Cli::try_parse_from(words).expect_err("clap reports --help as an error");
        assert_eq!(help.kind(), clap::error::ErrorKind::DisplayHelp, "{line}");
        // Leave out the client options: they show environment values, which vary by machine.
        let help = help.to_string();
        let own = help.split("\nClient options:").next().unwrap_or_default();
        printed.push_str(&format!("{line}\n{own}\n"));
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/cli/testdata/help.txt");
    troupe_golden::check_file(path, &printed);
}

#[test]
fn advice_names_valid_commands_and_no_requests() {
    for code in Code::ALL {
        let body = format!(r#"{{"code":"{}"}}"#, code.as_str());
        let text = Problem::from_reply(400, body.as_bytes()).to_string();
        for http in ["/v1", "GET ", "Retry-After", "enc="] {
            assert!(!text.contains(http), "{text}");
        }
        for command in text.split('`').filter(|part| part.starts_with("troupe ")) {
            let parsed = Cli::try_parse_from(command.replace("ID", "1").split(' '));
            assert!(parsed.is_ok(), "{command}: {parsed:?}");
        }
    }
}
