//! Tests of the options that follow from a configuration.
use super::rocks;
use troupe_config::{ByteSize, Config};

/// Regression: a small node's memtables could take 128 MiB, whatever its budget said.
#[test]
fn memtables_get_only_their_budget() {
    let mut config = Config::default();
    config.storage.write_buffer = ByteSize::mib(8);
    assert_eq!(rocks(&config).total_write_buffer_bytes, ByteSize::mib(32).bytes());
}
