//! Tests the external sort against one in memory.
use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::path::Path;
use troupe_config::Config;

fn disk_in(folder: &Path) -> Arc<ScratchDisk> {
    let mut config = Config::default();
    config.node.data = vec![folder.into()];
    config.encryption.master_key_file = Some("master.key".to_owned());
    ScratchDisk::new(&config, 0)
}

fn row(key: Vec<u8>, number: usize, bytes: usize) -> RawRow {
    let expires_at = number.is_multiple_of(3).then_some(UnixMillis(number as u64 + 1));
    RawRow { key: key.into(), value: vec![number as u8; bytes].into(), expires_at }
}

fn merged(pile: Pile) -> io::Result<Vec<RawRow>> {
    let mut merge = pile.merge()?;
    std::iter::from_fn(|| merge.next_row().transpose()).collect()
}

/// Sizes at which a record ends just before, at, or just after the end of a block or of a write.
fn value_bytes() -> impl Strategy<Value = usize> {
    let near = |blocks: usize| {
        let full = blocks * (BLOCK_BYTES - CHECKSUM_BYTES) - HEADER_BYTES;
        full - 20..full + 3
    };
    prop_oneof![8 => 0..3_usize, 4 => near(1), 1 => near(WRITE_BYTES / BLOCK_BYTES)]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn a_merge_is_a_stable_sort(
        steps in prop::collection::vec(
            (prop::collection::vec(0..3_u8, 0..3), value_bytes(), 0..8),
            0..40,
        ),
    ) {
        let folder = tempfile::tempdir().unwrap();
        let (disk, mut pile, mut rows) = (disk_in(folder.path()), Pile::default(), Vec::new());
        for (number, (key, bytes, spills)) in steps.into_iter().enumerate() {
            rows.push(row(key, number, bytes));
            pile.add(&rows[number]);
            if spills < 3 {
                pile.spill(&disk).unwrap();
            }
        }
        prop_assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
        rows.sort_by(|one, other| one.key.cmp(&other.key));
        prop_assert!(merged(pile).unwrap() == rows);
    }
}

#[test]
fn a_failed_spill_loses_no_row() {
    let (mut pile, rows) = (Pile::default(), [row(vec![2], 0, 1), row(vec![1], 1, 1)]);
    rows.iter().for_each(|row| pile.add(row));
    assert!(pile.spill(&disk_in(Path::new("/no-such-folder"))).is_err());
    assert_eq!(merged(pile).unwrap(), [rows[1].clone(), rows[0].clone()]);
}

#[test]
fn a_damaged_block_is_an_error() {
    let (folder, mut pile) = (tempfile::tempdir().unwrap(), Pile::default());
    pile.add(&row(vec![1], 1, 100));
    pile.spill(&disk_in(folder.path())).unwrap();
    pile.chunks[0].start += 1;
    assert!(merged(pile).unwrap_err().to_string().contains("checksum"));
}
