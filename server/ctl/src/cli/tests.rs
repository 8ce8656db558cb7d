//! Tests of the client's arguments, and a command line that holds only the commands that tests parse.
use super::{CtlArgs, KvArgs, KvCommand, LeaseArgs, QueryArgs, TxnArgs};
use clap::{CommandFactory, Parser, Subcommand};
use troupe_terminal::cli::ClientArgs;

#[derive(Debug, Parser)]
#[command(name = "troupe")]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Kv(KvArgs),
    Query(Box<QueryArgs>),
    Txn(TxnArgs),
    Lease(LeaseArgs),
    Ctl(CtlArgs),
}

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(line.split_whitespace())
}

#[test]
fn the_declaration_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn a_value_may_begin_with_a_dash_after_two_dashes() {
    let cli = parse("troupe kv put -- k -5").unwrap();
    let Command::Kv(args) = cli.command else { panic!("not `kv`") };
    let KvCommand::Put(put) = args.command else { panic!("not `put`") };
    assert_eq!(put.value.as_deref(), Some("-5"));
}

#[test]
fn help_offers_only_the_key_space_that_a_command_accepts() {
    for (command, spaces) in [("history", "kv"), ("checksum", "raw"), ("get", "kv, raw")] {
        let help = parse(&format!("troupe kv {command} -h")).unwrap_err().to_string();
        let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(help.contains(&format!("[possible values: {spaces}]")), "{help}");
    }
}
