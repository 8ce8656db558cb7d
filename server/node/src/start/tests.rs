//! Tests for building a configuration from the `troupe start` command line.
use super::layers;
use crate::boot::BootConfig;
use crate::cli::StartArgs;
use clap::{Args, Command, FromArgMatches};
use std::time::Duration;
use troupe_terminal::exit::Exit;

fn args(line: &str) -> StartArgs {
    let command = StartArgs::augment_args(Command::new("start")).no_binary_name(true);
    StartArgs::from_arg_matches(&command.try_get_matches_from(line.split_whitespace()).unwrap())
        .unwrap()
}

fn load(
    args: &StartArgs,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<troupe_config::Loaded, troupe_terminal::CliError> {
    Ok(super::layers(args, environment)?.load()?)
}

fn variables(name: &str, value: &str) -> Vec<(String, String)> {
    vec![(name.to_owned(), value.to_owned())]
}

#[test]
fn flags_override_the_environment_and_the_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "[node]\nhttp-address = \"127.0.0.1:1\"\n[raft]\ntick = \"2s\"")
        .unwrap();
    let line = format!(
        "--config {} --http 127.0.0.1:3 --data /a --data /b --label zone=z --set raft.lease=1s",
        file.path().display()
    );
    let loaded = load(&args(&line), variables("TROUPE__NODE__HTTP_ADDRESS", "127.0.0.1:2"));
    let loaded = loaded.unwrap();
    let node = &loaded.config.node;
    assert_eq!(node.http_address, "127.0.0.1:3");
    assert_eq!(node.data.len(), 2);
    assert_eq!(node.labels["zone"], "z");
    assert_eq!(loaded.config.raft.tick, Duration::from_secs(2));
    assert_eq!(loaded.origin("raft.lease").to_string(), "flag --set raft.lease");
}

#[test]
fn explicit_settings_override_the_fast_clock() {
    let loaded = load(&args("--fast-clock"), variables("TROUPE__RAFT__TICK", "200ms")).unwrap();
    assert_eq!(loaded.config.raft.tick, Duration::from_millis(200));
    assert_eq!(loaded.config.raft.lease, Duration::from_millis(800));
    assert_eq!(loaded.origin("raft.lease").to_string(), "profile --fast-clock");
    assert_eq!(loaded.origin("storage.block-cache").to_string(), "default");
}

#[test]
fn an_address_that_others_can_reach_needs_certificates_or_insecure() {
    let open = load(&args("--http 10.0.0.1:1"), []).unwrap();
    let error: troupe_terminal::CliError = open.config.validate().unwrap_err().into();
    assert_eq!(error.exit(), Exit::Config);
    assert!(error.to_string().contains("--insecure"), "{error}");
    let allowed = load(&args("--http 10.0.0.1:1 --insecure"), []).unwrap();
    allowed.config.validate().unwrap();
    let both = load(&args("--certs certs --insecure"), []).unwrap();
    assert!(both.config.validate().is_err());
    let secure = layers(&args("--http 10.0.0.1:1 --certs /nowhere"), []).unwrap();
    let error = BootConfig::load(secure, None).err().unwrap().to_string();
    assert!(error.contains("/nowhere/ca.crt cannot be read"), "{error}");
}

#[test]
fn a_wrong_setting_is_named() {
    let error = load(&args("--set raft.tikc=1s"), []).unwrap_err();
    assert!(error.to_string().contains("did you mean `raft.tick`?"), "{error}");
    assert_eq!(error.exit(), Exit::Config);
    assert_eq!(load(&args("--set nonsense"), []).unwrap_err().exit(), Exit::Usage);
}

#[test]
fn a_token_or_a_certificate_in_the_data_directory_implies_the_addresses() {
    let data = tempfile::tempdir().unwrap();
    let addresses = |line: &str| {
        let config =
            load(&args(&format!("--data {} {line}", data.path().display())), []).unwrap().config;
        let node = config.node;
        format!(
            "{} {} {} {}",
            node.certs.is_some(),
            node.http_address,
            node.grpc_address,
            node.reachable_grpc()
        )
    };
    assert_eq!(addresses(""), "false 127.0.0.1:20180 127.0.0.1:20160 127.0.0.1:20160");
    assert_eq!(
        addresses("--join 127.0.0.1 --token t"),
        "true 127.0.0.1:20180 127.0.0.1:20160 127.0.0.1:20160"
    );
    assert_eq!(
        addresses("--join a --token t --http 10.0.0.2:1"),
        "true 10.0.0.2:1 10.0.0.2:20160 10.0.0.2:20160"
    );
    let authority = crate::certs::create(&data.path().join("admin")).unwrap();
    for (host, expected) in [
        ("fd00::1", "true [fd00::1]:20180 [fd00::1]:20160 [fd00::1]:20160"),
        ("db1.example", "true 0.0.0.0:20180 0.0.0.0:20160 db1.example:20160"),
    ] {
        crate::certs::issue_node(&authority, &[host.to_owned()], &data.path().join("certs"))
            .unwrap();
        assert_eq!(addresses(""), expected);
        assert_eq!(addresses(&format!("--certs {}/certs", data.path().display())), expected);
    }
}

#[test]
fn a_node_that_has_lost_its_certificate_does_not_start_without_tls() {
    let data = tempfile::tempdir().unwrap();
    crate::certs::create(&data.path().join("certs")).unwrap();
    let error = layers(&args(&format!("--data {}", data.path().display())), []).unwrap_err();
    assert!(error.to_string().contains("node.crt is missing"));
}

/// Regression: after `sudo troupe init`, the service could not read its certificate and ran without TLS.
#[test]
fn a_node_that_cannot_read_its_certificate_does_not_start() {
    let data = tempfile::tempdir().unwrap();
    // Unlike missing permissions, this stops root too.
    std::fs::write(data.path().join("certs"), "").unwrap();
    let error = layers(&args(&format!("--data {}", data.path().display())), []).unwrap_err();
    assert!(error.to_string().contains("cannot read"), "{error}");
}

/// Regression: it served its data to every local process.
#[test]
fn a_node_that_has_used_tls_does_not_start_without_its_certificates() {
    let data = tempfile::tempdir().unwrap();
    std::fs::write(data.path().join("revoked.json"), "[]").unwrap();
    let layers = layers(&args(&format!("--data {}", data.path().display())), []).unwrap();
    let error = BootConfig::load(layers, None).err().unwrap().to_string();
    assert!(error.contains("has run with TLS; pass --certs"), "{error}");
}
