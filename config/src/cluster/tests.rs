//! Tests for settings that apply to the whole cluster.
use super::Scope;
use crate::layers::as_table;
use crate::units::duration;
use crate::{Config, Layers, Origin};
use std::collections::BTreeMap;

fn settings(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect()
}

#[test]
fn a_setting_overrides_the_file_but_not_a_flag() {
    let mut layers = Layers::new();
    layers.file("f", "[schedule]\nmax-operators = 10\nhot-requests = 1").unwrap();
    layers.flag("--set", "schedule.hot-requests", "2").unwrap();
    let both = settings(&[("schedule.max-operators", "30"), ("schedule.hot-requests", "3")]);
    let loaded = layers.combine(&both).unwrap().loaded;
    assert_eq!(
        (loaded.config.schedule.max_operators, loaded.config.schedule.hot_requests),
        (30, 2)
    );
    assert_eq!(loaded.origin("schedule.max-operators"), Origin::Cluster);
    assert!(layers.check_settings(&settings(&[("schedule.hot-requests", "0")])).is_err());
}

#[test]
fn a_node_leaves_out_only_the_settings_that_it_cannot_use() {
    let all = settings(&[("a.b", "1"), ("limits.value", "1GiB"), ("schedule.balance", "false")]);
    let combined = Layers::new().combine(&all).unwrap();
    assert_eq!(combined.ignored.keys().collect::<Vec<_>>(), ["a.b", "limits.value"]);
    assert!(!combined.loaded.config.schedule.balance);
}

/// Regression: a setting was tried only once, before the one that it depends on.
#[test]
fn settings_that_depend_on_each_other_survive_an_unknown_one() {
    let all = [
        ("a.b", "1"),
        ("limits.import-line", "17MiB"),
        ("limits.value", "8MiB"),
        ("raft.max-entry-bytes", "9MiB"),
    ];
    let combined = Layers::new().combine(&settings(&all)).unwrap();
    assert_eq!(combined.ignored.keys().collect::<Vec<_>>(), ["a.b"]);
}

#[test]
fn a_doubtful_value_in_use_stops_neither_a_node_nor_other_changes() {
    let mut layers = Layers::new();
    let file = "node.data = ['~/data']\nnode.labels.rack = ''\nlog.level = 'info,h2'";
    layers.file("f", file).unwrap();
    let stored = settings(&[("http.allowed-hosts", "db,*.db"), ("schedule.balance", "false")]);
    let config = layers.combine(&stored).unwrap().loaded.config;
    assert_eq!(config.http.allowed_hosts, ["db", "*.db"]);
    assert_eq!(config.validate_for_start().unwrap().len(), 4);
    layers.check_changes(&stored, |key| key == "schedule.balance").unwrap();
    assert!(layers.check_settings(&stored).is_err());

    layers.flag("--log-level", "log.level", "warning").unwrap();
    assert!(layers.combine(&stored).is_err());
}

#[test]
fn dangerous_settings_are_refused() {
    let check = |key, text| Layers::new().check_settings(&settings(&[(key, text)]));
    for (key, text) in [
        ("raft.lease", "1s"),
        ("node.insecure", "true"),
        ("log.level", "inof"),
        ("log.level", ""),
        ("log.level", "info,=debug"),
        ("pd.tso-window", "30d"),
        ("pd.tso-window", "50ms"),
        ("pd.operator-timeout", "1s"),
        ("http.keep-alive", "18446744073709551615s"),
        ("limits.value", "18446744073709551615"),
        ("cluster.replicas", "2"),
        ("schedule.cooldown", "400d"),
        ("raft.max-message-bytes", "128MiB"),
        ("storage.write-buffer", "1024GiB"),
    ] {
        assert!(check(key, text).is_err(), "{key} = {text}");
    }
    check("log.level", "warn,troupe_actors::replica=debug").unwrap();
}

/// Regression: a huge `snapshot.concurrent-receive` was accepted, and no node started again.
#[test]
fn no_count_that_a_node_starts_with_is_unbounded() {
    let keys = Layers::new().load().unwrap().explain().into_iter();
    let counts = keys.filter(|it| it.value.as_ref().is_some_and(toml::Value::is_integer));
    let accepts = |key: &String| {
        let huge = settings(&[(key, &i64::MAX.to_string())]);
        Scope::of(key) == Scope::Restart && Layers::new().check_settings(&huge).is_ok()
    };
    let unbounded: Vec<String> = counts.map(|it| it.key).filter(accepts).collect();
    assert_eq!(
        unbounded,
        ["raft.log-keep-entries", "limits.query-rows", "http.max-watches"],
        "mere thresholds"
    );
}

/// Regression: a tiny `pd.tso-window` stopped all timestamps, and other timers kept a core busy.
#[test]
fn only_harmless_durations_may_be_tiny() {
    let keys = Layers::new().load().unwrap().explain().into_iter();
    let is_duration =
        |value: &toml::Value| value.as_str().is_some_and(|it| duration::from_text(it).is_ok());
    let durations = keys.filter(|it| it.value.as_ref().is_some_and(is_duration));
    let accepts = |key: &String| Layers::new().check_settings(&settings(&[(key, "1ms")])).is_ok();
    let unbounded: Vec<String> = durations.map(|it| it.key).filter(accepts).collect();
    let harmless = [
        "raft.batch-wait",
        "regions.merge-after",
        "schedule.snapshot-interval",
        "schedule.cooldown",
        "schedule.slow-recovery",
        "http.keep-alive",
        "http.slow-request",
    ];
    assert_eq!(unbounded, harmless);
}

/// Regression: a huge `raft.max-message-bytes` quarantined every replica at the next start.
#[test]
fn only_budgets_and_thresholds_may_have_any_size() {
    let keys = Layers::new().load().unwrap().explain().into_iter();
    let is_size = |value: &toml::Value| value.as_str().is_some_and(|it| it.ends_with('B'));
    let sizes = keys.filter(|it| it.value.as_ref().is_some_and(is_size));
    let accepts = |key: &String| {
        let huge = settings(&[(key, &format!("{}B", i64::MAX))]);
        Scope::of(key) == Scope::Restart && Layers::new().check_settings(&huge).is_ok()
    };
    let unbounded: Vec<String> = sizes.map(|it| it.key).filter(accepts).collect();
    let harmless = [
        "raft.max-uncommitted-bytes",
        "raft.log-keep-bytes",
        "raft.log-memory",
        "raft.log-cache-bytes",
        "storage.reserve",
        "snapshot.rate-per-second",
        "limits.scan-bytes",
        "limits.query-bytes",
        "limits.txn-open-bytes",
        "limits.import-line",
        "limits.body-min-rate",
        "limits.in-flight-bytes",
        "actors.recorder-bytes",
    ];
    assert_eq!(unbounded, harmless);
}

#[test]
fn exactly_the_online_keys_change_while_running() {
    fn other(value: &toml::Value) -> Vec<String> {
        let number = value.as_integer().map(|it| (it + 2).to_string());
        let switch = value.as_bool().map(|it| (!it).to_string());
        number
            .into_iter()
            .chain(switch)
            .chain(["77s", "77MiB", "v1-raw"].map(str::to_owned))
            .collect()
    }
    let old = Config::default();
    for key in Layers::new().load().unwrap().explain() {
        let mut layers = Layers::new();
        let texts = key.value.as_ref().map(other).unwrap_or_default();
        if texts.iter().any(|text| layers.flag("", &key.key, text).is_ok()) {
            let running = old.with_online_values(&layers.load().unwrap().config);
            let has_changed = as_table(&running) != as_table(&old);
            assert_eq!(has_changed, Scope::of(&key.key) == Scope::Online, "{}", key.key);
        }
    }
}
