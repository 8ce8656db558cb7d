//! Tests of the options that follow from a configuration.
use super::{rocks, transport};
use troupe_config::{ByteSize, Config};

/// Regression: a small node's memtables could take 128 MiB, whatever its budget said.
#[test]
fn memtables_get_only_their_budget() {
    let mut config = Config::default();
    config.storage.write_buffer = ByteSize::mib(8);
    assert_eq!(rocks(&config).total_write_buffer_bytes, ByteSize::mib(32).bytes());
}

#[test]
fn the_outbox_holds_the_largest_entry_for_several_followers() {
    let mut config = Config::default();
    assert_eq!(transport(&config).link.outbox_bytes, 64 << 20);
    config.raft.max_entry_bytes = ByteSize::mib(122);
    assert_eq!(transport(&config).link.outbox_bytes, 488 << 20);
}
