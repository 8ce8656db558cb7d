//! Tests for layering, suggestions, validation and the sample file.
use crate::sample::sample;
use crate::{ByteSize, Config, ConfigError, Layers, Origin};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

fn load(file: &str, variables: &[(&str, &str)]) -> Result<crate::Loaded, ConfigError> {
    let mut layers = Layers::new();
    layers.file("troupe.toml", file)?;
    let owned = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    layers.environment(owned)?;
    layers.load()
}

#[test]
fn defaults_and_the_fast_clock_are_valid() {
    Config::default().validate().unwrap();
    Config::default().fast_clock().validate().unwrap();
    Config::default().fixed_regions().validate().unwrap();
}

#[test]
fn a_later_layer_wins_and_is_recorded_as_the_origin() {
    let file = "[raft]\ntick = \"500ms\"\nlease = \"4s\"\nbatch-commands = 7\n";
    let mut layers = Layers::new();
    layers.file("troupe.toml", file).unwrap();
    let variables = [("TROUPE__RAFT__TICK", "200ms"), ("TROUPE__RAFT__LEASE", "1s"), ("HOME", "x")];
    let owned = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    layers.environment(owned).unwrap();
    layers.flag("--lease", "raft.lease", "900ms").unwrap();
    let loaded = layers.load().unwrap();

    assert_eq!(loaded.config.raft.batch_commands, 7);
    assert_eq!(loaded.config.raft.tick, Duration::from_millis(200));
    assert_eq!(loaded.config.raft.lease, Duration::from_millis(900));
    assert_eq!(loaded.config.raft.election_ticks, 10);
    assert_eq!(loaded.origin("raft.batch-commands").to_string(), "troupe.toml:4");
    assert_eq!(loaded.origin("raft.tick").to_string(), "environment TROUPE__RAFT__TICK");
    assert_eq!(loaded.origin("raft.lease").to_string(), "flag --lease");
    assert_eq!(loaded.origin("raft.election-ticks"), Origin::Default);
}

#[test]
fn a_configuration_round_trips_through_toml() {
    let mut config = Config::default().fast_clock();
    config.node.labels.insert("zone".into(), "a b".into());
    config.cluster.join = vec!["127.0.0.1:1".into()];
    assert_eq!(load(&config.to_toml(), &[]).unwrap().config, config);
}

#[test]
fn explain_lists_every_key_with_its_value() {
    let loaded = load("[node]\nlabels = { zone = \"a\" }", &[]).unwrap();
    let explained = loaded.explain();
    let declared: usize = Config::SECTIONS.iter().map(|section| section.keys.len()).sum();
    assert_eq!(explained.len(), declared);
    let labels = explained.iter().find(|key| key.key == "node.labels").unwrap();
    assert_eq!(labels.value.as_ref().unwrap().to_string(), "{ zone = \"a\" }");
    assert_eq!(labels.origin.to_string(), "troupe.toml:2");
    assert!(explained.iter().all(|key| key.value.is_some()));
}

#[test]
fn variables_take_lists_maps_numbers_and_switches() {
    let variables = [
        ("TROUPE__NODE__DATA", "/a, /b"),
        ("TROUPE__NODE__LABELS", "zone=a,rack=7"),
        ("TROUPE__NODE__INSECURE", "true"),
        ("TROUPE__CLUSTER__REPLICAS", "5"),
        ("TROUPE__STORAGE__BLOCK_CACHE", "2GiB"),
        ("TROUPE__NODE__ADVERTISE_HTTP", "db.example:1"),
        ("TROUPE__LOG__FORMAT", "json"),
    ];
    let config = load("", &variables).unwrap().config;
    assert_eq!(config.node.data, [Path::new("/a"), Path::new("/b")]);
    let labels = BTreeMap::from([("rack", "7"), ("zone", "a")].map(|(k, v)| (k.into(), v.into())));
    assert_eq!(config.node.labels, labels);
    assert!(config.node.insecure);
    assert_eq!(config.cluster.replicas, 5);
    assert_eq!(config.storage.block_cache, ByteSize(2 << 30));
    assert_eq!(config.node.reachable_http(), "db.example:1");
    assert_eq!(config.log.format, crate::LogFormat::Json);
}

#[test]
fn variables_take_lists_and_maps_as_the_file_does() {
    let file = "[node]\nlabels = { zone = \"a\" }\n[cluster]\njoin = [\"[::1]:1\", \"b:2\"]";
    for join in [r#"["[::1]:1", "b:2"]"#, "[::1]:1,b:2"] {
        let variables =
            [("TROUPE__NODE__LABELS", r#"{zone="a"}"#), ("TROUPE__CLUSTER__JOIN", join)];
        assert_eq!(load("", &variables).unwrap().config, load(file, &[]).unwrap().config);
    }
    assert!(load("", &[("TROUPE__NODE__LABELS", "{zone=a}")]).is_err());
}

#[test]
fn unknown_keys_are_all_reported_with_line_and_suggestion() {
    let file =
        "[raft]\ntikc = \"1s\"\n\n[storge]\nblock-cache = 1\n\n[node]\nblock-cache = 1\nzzz = 1";
    let message = load(file, &[]).unwrap_err().to_string();
    let expected = [
        "troupe.toml:2: unknown key `raft.tikc`; did you mean `raft.tick`?",
        "troupe.toml:4: unknown key `storge`; did you mean `storage`?",
        "troupe.toml:8: unknown key `node.block-cache`; did you mean `storage.block-cache`?",
        "troupe.toml:9: unknown key `node.zzz`",
    ];
    let mut lines: Vec<&str> = message.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, expected);
}

#[test]
fn an_unknown_variable_is_reported_with_a_suggestion() {
    let message = load("", &[("TROUPE__RAFT__TICKS", "1s")]).unwrap_err().to_string();
    assert_eq!(
        message,
        "environment TROUPE__RAFT__TICKS: unknown key `raft.ticks`; did you mean `raft.tick`?"
    );
}

#[test]
fn an_unrelated_key_gets_no_suggestion() {
    for key in ["foo.bar", "http.port", "a.b"] {
        assert_eq!(crate::file::unknown_key(String::new(), key).suggestion, None, "{key}");
    }
}

/// File contents, environment variables, and the expected error prefix.
type Wrong = (&'static str, &'static [(&'static str, &'static str)], &'static str);

#[test]
fn an_invalid_value_is_reported_with_its_key_and_origin() {
    let cases: [Wrong; 6] = [
        ("[raft]\ntick = 5", &[], "troupe.toml:2: raft.tick: "),
        ("[raft]\nlease = \"1s\"\ntick = \"fast\"", &[], "troupe.toml:3: raft.tick: `fast` is not"),
        ("[limits]\nkey = -1", &[], "troupe.toml:2: limits.key: a size cannot be negative"),
        ("", &[("TROUPE__RAFT__TICK", "5")], "environment TROUPE__RAFT__TICK: raft.tick: `5` is"),
        ("", &[("TROUPE__HTTP__WORKERS", "x")], "environment TROUPE__HTTP__WORKERS: http.workers:"),
        ("", &[("TROUPE__NODE__LABELS", "x")], "environment TROUPE__NODE__LABELS: node.labels: "),
    ];
    for (file, variables, expected) in cases {
        let message = load(file, variables).unwrap_err().to_string();
        assert!(message.starts_with(expected), "{message}");
    }
}

#[test]
fn broken_toml_names_its_line() {
    let error = load("[raft]\ntick = = 1\n", &[]).unwrap_err();
    assert!(matches!(error, ConfigError::Syntax { line: 2, .. }), "{error:?}");
}

/// The key that should be reported, and a change that breaks exactly one rule.
type Broken = (&'static str, fn(&mut Config));

const BROKEN: &[Broken] = &[
    ("node.http-address", |c| c.node.http_address = "20180".into()),
    ("node.http-address", |c| c.node.http_address = "[::1:5]:x".into()),
    ("node.http-address", |c| c.node.http_address = "192.168.0.1:20180".into()),
    ("node.grpc-address", |c| c.node.grpc_address = "db.example:20160".into()),
    ("node.grpc-address", |c| c.node.grpc_address = c.node.http_address.clone()),
    ("node.advertise-http", |c| {
        c.node.insecure = true;
        c.node.http_address = "0.0.0.0:20180".into();
    }),
    ("node.advertise-grpc", |c| c.node.advertise_grpc = Some("nowhere".into())),
    ("node.data", |c| c.node.data.clear()),
    ("node.data", |c| c.node.data.push("data".into())),
    ("cluster.name", |c| c.cluster.name = "two words".into()),
    ("cluster.name", |c| c.cluster.name.clear()),
    ("cluster.join", |c| c.cluster.join.push("host".into())),
    ("cluster.replicas", |c| c.cluster.replicas = 2),
    ("cluster.pd-replicas", |c| c.cluster.pd_replicas = 9),
    ("cluster.bootstrap-stores", |c| c.cluster.bootstrap_stores = 0),
    ("cluster.bootstrap-regions", |c| c.cluster.bootstrap_regions = 0),
    ("cluster.bootstrap-regions", |c| c.cluster.bootstrap_regions = 50_000),
    ("raft.heartbeat-ticks", |c| c.raft.heartbeat_ticks = 0),
    ("raft.election-ticks", |c| {
        c.raft.heartbeat_ticks = 10;
    }),
    ("raft.lease", |c| c.raft.lease = Duration::from_millis(9001)),
    ("raft.max-uncommitted-bytes", |c| c.raft.max_uncommitted_bytes = ByteSize::mib(7)),
    ("raft.batch-bytes", |c| c.raft.batch_bytes = ByteSize::mib(9)),
    ("limits.value", |c| c.raft.max_entry_bytes = ByteSize::mib(6)),
    ("limits.import-line", |c| c.limits.import_line = ByteSize::mib(12)),
    ("limits.body", |c| c.limits.body = ByteSize::mib(7)),
    ("limits.body", |c| c.limits.txn_bytes = ByteSize::mib(20)),
    ("limits.body", |c| {
        let tiny = ByteSize(100);
        (c.limits.body, c.limits.batch_bytes, c.limits.txn_bytes) = (tiny, tiny, ByteSize(10));
    }),
    ("limits.read-bytes", |c| c.limits.read_bytes = ByteSize::mib(5)),
    ("limits.read-bytes", |c| c.limits.read_bytes = ByteSize::mib(129)),
    ("limits.txn-ops", |c| c.limits.txn_ops = 0),
    ("limits.txn-bytes", |c| {
        c.limits.body = ByteSize::mib(200);
        c.limits.txn_session_bytes = ByteSize::mib(129);
        c.limits.txn_bytes = ByteSize::mib(129);
    }),
    ("limits.txn-session-bytes", |c| c.limits.txn_session_bytes = ByteSize::mib(15)),
    ("limits.txn-idle-max", |c| c.limits.txn_idle_max = Duration::from_secs(29)),
    ("limits.txn-open", |c| c.limits.txn_open = 0),
    ("limits.txn-open-bytes", |c| c.limits.txn_open_bytes = ByteSize::mib(63)),
    ("limits.scan-rows-max", |c| c.limits.scan_rows_max = 99),
    ("limits.deadline-max", |c| c.limits.deadline_max = Duration::from_secs(9)),
    ("limits.in-flight-bytes", |c| c.limits.in_flight_bytes = ByteSize::mib(15)),
    ("storage.block-cache", |c| c.storage.block_cache = ByteSize(0)),
    ("storage.flush-interval", |c| c.storage.flush_interval = Duration::ZERO),
    ("snapshot.chunk", |c| c.snapshot.chunk = ByteSize(1)),
    ("snapshot.rate-per-second", |c| c.snapshot.rate_per_second = ByteSize::kib(1)),
    ("actors.backoff-max", |c| c.actors.backoff_max = Duration::from_millis(1)),
    ("actors.mailbox-bytes", |c| c.actors.mailbox_bytes = ByteSize(64)),
    ("raft.max-inflight-messages", |c| c.raft.max_inflight_messages = usize::MAX),
    ("actors.storm-min", |c| c.actors.storm_min = 1),
    ("pd.store-silent-after", |c| c.pd.store_silent_after = Duration::from_secs(15)),
    ("pd.tso-window", |c| c.pd.tso_window = Duration::ZERO),
    ("regions.split-size", |c| c.regions.split_size = ByteSize::kib(3)),
    ("regions.split-keys", |c| c.regions.split_keys = 9),
    ("regions.split-load-for", |c| c.regions.split_load_for = Duration::from_millis(999)),
    ("gc.life-time", |c| c.gc.life_time = Duration::from_secs(59)),
    ("http.workers", |c| c.http.workers = 0),
    ("http.allowed-hosts", |c| c.http.allowed_hosts.push("http://x".into())),
    ("http.allowed-origins", |c| c.http.allowed_origins.push("*".into())),
    ("http.allowed-origins", |c| c.http.allowed_origins.push("http://x/".into())),
    ("http.allowed-origins", |c| c.http.allowed_origins.push("https://x:443".into())),
];

#[test]
fn each_violation_triggers_only_its_own_rule() {
    for (key, breakage) in BROKEN {
        let mut config = Config::default();
        breakage(&mut config);
        let Err(ConfigError::Invalid(findings)) = config.validate() else {
            panic!("no findings for {key}");
        };
        let keys: Vec<_> = findings.iter().map(|finding| finding.key).collect();
        assert_eq!(keys, [*key]);
    }
}

#[test]
fn all_findings_are_reported_together_and_name_known_keys() {
    let mut config = Config::default();
    for (_, breakage) in BROKEN {
        breakage(&mut config);
    }
    let Err(ConfigError::Invalid(findings)) = config.validate() else { panic!("no findings") };
    assert!(findings.len() > 20, "{findings:?}");
    let unknown = findings.iter().find(|finding| !crate::file::is_known(finding.key));
    assert_eq!(unknown, None);
}

#[test]
fn loopback_addresses_are_recognised() {
    use crate::validate::is_loopback;
    for address in ["127.0.0.1:1", "127.8.9.1:1", "[::1]:1", "localhost:1"] {
        assert!(is_loopback(address), "{address}");
    }
    for address in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "localhost.example:1", "nonsense"] {
        assert!(!is_loopback(address), "{address}");
    }
}

#[test]
fn the_unedited_sample_file_changes_nothing() {
    assert_eq!(load(&sample(), &[]).unwrap().config, Config::default());
}

#[test]
fn the_sample_file_with_every_key_uncommented_holds_the_defaults() {
    let uncommented: String = sample()
        .lines()
        .map(|line| match line.strip_prefix('#') {
            Some(key) if !key.is_empty() && !key.starts_with(' ') => format!("{key}\n"),
            _ => format!("{line}\n"),
        })
        .collect();
    let loaded = load(&uncommented, &[]).unwrap();
    assert_eq!(loaded.config, Config::default());
    let untouched = loaded.explain().into_iter().find(|key| key.origin == Origin::Default);
    assert_eq!(untouched, None);
}

#[test]
fn the_committed_sample_file_is_fresh() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("troupe.sample.toml");
    troupe_golden::check_file(path, &sample());
}

/// Returns whether a file, a variable, a flag and, if it can have the key, the cluster accept a value.
fn verdicts(key: &str, text: &str) -> Vec<bool> {
    let written = match crate::layers::info_of(key).unwrap().kind {
        crate::Kind::List => format!("{key} = ['{text}']"),
        crate::Kind::Map => format!("{key}.{}'", text.replace('=', "='")),
        _ => format!("{key} = '{text}'"),
    };
    let variable = format!("TROUPE__{}", key.replace('.', "__").replace('-', "_").to_uppercase());
    let mut flagged = Layers::new();
    let flagged = flagged.flag("--set", key, text).and_then(|()| flagged.load());
    let own = [load(&written, &[]), load("", &[(variable.as_str(), text)]), flagged];
    let mut verdicts = Vec::from(own.map(|it| it.is_ok_and(|it| it.config.validate().is_ok())));
    if crate::Scope::of(key) != crate::Scope::Node {
        let settings = BTreeMap::from([(key.to_owned(), text.to_owned())]);
        verdicts.push(Layers::new().check_settings(&settings).is_ok());
    }
    verdicts
}

#[test]
fn every_layer_refuses_a_value_that_would_be_misread() {
    for (key, wrong, right) in [
        ("log.level", "warning", "WARN"),
        ("log.level", "", "off"),
        ("log.level", "info,troupe-actors=debug", "info, troupe_actors=debug"),
        ("log.level", "info,troupe_actors:debug", "info,troupe_actors"),
        ("log.level", "info,raft=verbose", "info,[{region}]=debug"),
        ("http.keep-alive", "18446744073709551615s", "10y"),
        ("http.allowed-hosts", "*.example", "db.example"),
        ("jobs.directory", "s3://bucket", "/mnt/bucket"),
        ("node.data", "~/data", "./~/data"),
        ("node.data", "", "."),
        ("node.certs", "$HOME/certs", "certs"),
        ("node.labels", "zone=", "zone=a"),
        ("node.advertise-grpc", "db:0", "db:1"),
        ("schedule.location-labels", "zone=a", "zone"),
    ] {
        assert!(!verdicts(key, wrong).contains(&true), "{key} = {wrong}");
        assert!(!verdicts(key, right).contains(&false), "{key} = {right}");
    }
}

#[test]
fn every_layer_accepts_months_and_centuries() {
    for (text, days) in [("1M", 30), ("1000y", 36_525)] {
        assert_eq!(verdicts("jobs.hold", text), [true; 4], "{text}");
        let hold = load(&format!("jobs.hold = '{text}'"), &[]).unwrap().config.jobs.hold;
        assert_eq!(hold.as_secs() / 86_400, days);
    }
}

#[test]
fn a_malformed_file_is_refused_with_the_cause() {
    for (file, cause) in
        [("log = ['debug']", "write `[log]`"), ("log.level\u{a0}= 'info'", "non-breaking")]
    {
        let message = load(file, &[]).unwrap_err().to_string();
        assert!(message.starts_with("troupe.toml:1: ") && message.contains(cause), "{message}");
    }
}

#[test]
fn a_variable_with_single_underscores_gets_a_warning() {
    use crate::layers::misspelt_variable;
    let warning = misspelt_variable("TROUPE_GC_LIFE_TIME").unwrap();
    assert!(warning.ends_with("did you mean TROUPE__GC__LIFE_TIME?"), "{warning}");
    for name in ["TROUPE__GC__LIFE_TIME", "TROUPE_URL", "TROUPE_HTTP_PORT", "LOG_LEVEL"] {
        assert_eq!(misspelt_variable(name), None);
    }
}
