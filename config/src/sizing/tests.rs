//! Tests of what nodes of various sizes choose.
use super::{Machine, mib};
use crate::{ByteSize, Config, Layers, Origin};
use std::collections::BTreeMap;

const GIB: u64 = 1024;

fn layers(cores: usize, memory_mib: u64, file: &str) -> Layers {
    let mut layers = Layers::new();
    layers.size_for(Machine { cores, memory: Some(ByteSize::mib(memory_mib)) });
    layers.file("troupe.toml", file).unwrap();
    layers
}

fn sized(cores: usize, memory_mib: u64, file: &str) -> Config {
    layers(cores, memory_mib, file).load().unwrap().config
}

/// Returns the threads for actors, the network, HTTP, reads, transactions and compactions.
fn threads(config: &Config) -> [usize; 6] {
    let (threads, jobs) = (config.threads(config.node.cores), config.storage.background_jobs);
    let (network, http) = (config.actors.network_threads, config.http.workers);
    [threads.actors, network, http, threads.reads, threads.transactions, jobs as usize]
}

/// Returns the MiB of the cache, a write buffer, the log, requests and open transactions.
fn budgets(Config { storage, raft, limits, .. }: &Config) -> [u64; 5] {
    let (requests, open) = (limits.in_flight_bytes, limits.txn_open_bytes);
    [storage.block_cache, storage.write_buffer, raft.log_memory, requests, open].map(mib)
}

#[test]
fn threads_follow_the_cores() {
    for (cores, expected) in [
        (1, [1, 1, 2, 2, 2, 2]),
        (2, [1, 1, 2, 2, 2, 2]),
        (16, [8, 4, 8, 16, 8, 8]),
        (64, [32, 16, 32, 32, 32, 12]),
    ] {
        assert_eq!(threads(&sized(cores, 8 * GIB, "")), expected, "{cores} cores");
    }
}

#[test]
fn budgets_follow_the_memory() {
    for (cores, memory, expected) in [
        (1, 512, [144, 8, 64, 64, 64]),
        (2, 2 * GIB, [576, 32, 256, 256, 256]),
        (2, 100 * GIB, [45 * GIB, 32, 256, 256, 256]),
        (16, 20 * GIB, [9 * GIB, 64, 512, 512, 512]),
        (64, 200 * GIB, [90 * GIB, 64, 1024, 1024, 1024]),
    ] {
        assert_eq!(budgets(&sized(cores, memory, "")), expected, "{cores} cores, {memory} MiB");
    }
}

#[test]
fn stores_divide_the_node() {
    let config = sized(16, 40 * GIB, "node.data = ['a', 'b', 'c', 'd']");
    assert_eq!(threads(&config), [8, 4, 8, 4, 2, 8]);
    assert_eq!(budgets(&config), [18 * GIB / 4, 32, 256, 1024, 1024]);
}

#[test]
fn every_machine_gets_a_valid_configuration_that_fits() {
    for cores in [0, 1, 2, 3, 16, 64, 100_000] {
        for memory in [1, 256, 300, 512, 1000, 2 * GIB, 9 * GIB, 64 * GIB, 8192 * GIB] {
            for data in ["['a']", "['a', 'b', 'c']"] {
                let config = sized(cores, memory, &format!("node.data = {data}"));
                config.validate().unwrap();
                let budget = mib(config.memory_budget());
                let is_tiny = memory < 256 * config.node.data.len() as u64;
                assert!(is_tiny || budget <= memory * 3 / 4 + 1, "{budget} of {memory} MiB");
            }
        }
    }
}

#[test]
fn the_two_settings_replace_the_machine() {
    let expected = sized(16, 64 * GIB, "");
    assert_eq!(sized(2, GIB, "node.cores = 16\nnode.memory = '64GiB'"), expected);
    assert_eq!(sized(16, 64 * GIB, "node.cores = 0\nnode.memory = 0"), expected);
    for wrong in ["node.memory = '100MiB'", "node.memory = 8", "node.cores = 5000"] {
        let error = sized(2, GIB, wrong).validate().unwrap_err().to_string();
        assert!(error.contains(wrong.split(' ').next().unwrap()), "{error}");
    }
}

#[test]
fn a_key_that_is_set_wins_even_at_its_default() {
    let config = sized(64, 200 * GIB, &Config::default().to_toml());
    assert_eq!(Config { node: Config::default().node, ..config }, Config::default());
    assert_eq!(threads(&sized(64, GIB, "actors.threads = 3"))[0], 3);

    let settings = BTreeMap::from([("http.workers".to_owned(), "2".to_owned())]);
    let loaded = layers(16, 64 * GIB, "").combine(&settings).unwrap().loaded;
    assert_eq!((loaded.config.http.workers, loaded.origin("http.workers")), (2, Origin::Cluster));
    let origin = loaded.origin("storage.block-cache").to_string();
    assert_eq!(origin, "profile for 16 cores and 64GiB");
}

#[test]
fn the_cache_makes_room_for_larger_buffers() {
    let config = sized(2, 2 * GIB, "limits.in-flight-bytes = '512MiB'");
    assert_eq!(budgets(&config), [320, 32, 256, 512, 256]);
}

#[test]
fn a_small_node_keeps_the_budgets_that_its_limits_need() {
    let file = "limits = { body = '200MiB', txn-session-bytes = '250MiB' }\n\
                raft.max-entry-bytes = '64MiB'";
    let config = sized(1, 256, file);
    config.validate().unwrap();
    assert_eq!(budgets(&config), [8, 4, 64, 200, 250]);
}

#[test]
fn one_setting_allows_larger_values() {
    for (memory, value) in [(256, "8MiB"), (GIB, "33000000"), (GIB, "120MiB"), (64 * GIB, "127MiB")]
    {
        sized(2, memory, &format!("limits.value = '{value}'")).validate().unwrap();
    }
    // Validation does not compare these with a value, but it must pass each of them.
    let Config { actors, limits, .. } = sized(2, GIB, "limits.value = '120MiB'");
    for room in [actors.mailbox_bytes, limits.batch_bytes, limits.txn_bytes, limits.body] {
        assert!(room > limits.value, "{room}");
    }
    assert!(sized(2, GIB, "limits.value = '128MiB'").validate().is_err());
    let capped = sized(2, GIB, "limits = { value = '120MiB', body = '24MiB' }");
    assert!(capped.validate().unwrap_err().to_string().contains("limits.body"));
}

#[test]
fn limits_that_were_written_for_smaller_values_stay_valid() {
    for file in [
        "limits.import-line = '13MiB'",
        "limits.read-bytes = '6MiB'",
        "raft.max-entry-bytes = '7MiB'",
    ] {
        let config = sized(2, GIB, file);
        config.validate().unwrap();
        assert_eq!(config.limits.value, ByteSize::mib(6), "{file}");
    }
    assert_eq!(sized(2, GIB, "limits.read-bytes = '8MiB'").limits.value, ByteSize::kib(7936));
}

#[test]
fn limits_that_were_raised_by_hand_stay_as_they_are() {
    let file = "limits = { value = '30MiB', import-line = '61MiB', body = '32MiB' }
                raft.max-entry-bytes = '31MiB'";
    let config = sized(2, GIB, file);
    config.validate().unwrap();
    assert_eq!(config.limits.txn_bytes, ByteSize::mib(16));
}

#[test]
fn absurd_values_are_refused_without_overflow() {
    let huge = "'18446744073709551615'";
    let file = format!("storage.write-buffer = {huge}\nlimits.read-bytes = {huge}");
    assert!(sized(2, GIB, &file).validate().is_err());
    assert!(sized(2, GIB, &format!("node.memory = {huge}")).validate().is_err());
}
