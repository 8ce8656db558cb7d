//! Tests of an encrypted engine: what its files show, conversion in place, and refusal without keys.
use super::super::super::verify_files_with;
use super::*;
use crate::encryption::tests::{encrypted_folder, files_with, masters, new_data_key};
use crate::encryption::{KEYS_FILE, KeyError};
use crate::error::with_causes;
use std::path::PathBuf;

/// Compression leaves the first occurrence in each block as it is.
const SECRET: &str = "Zq8planted7Xw";
const NOTHING: [PathBuf; 0] = [];

fn open_in(folder: &Path, encryption: &Encryption) -> RocksEngine {
    RocksEngine::open_encrypted(&folder.join("kv"), &small(), encryption).unwrap()
}

/// Writes to every column family in every way that makes a file.
fn plant(engine: &RocksEngine, round: usize) {
    let key = |n: usize| format!("r{SECRET}/{round}/{n:04}");
    for cf in Cf::ALL {
        buffered(engine, (0..200).map(|n| put(cf, &key(n), SECRET)).collect());
    }
    engine.make_durable().unwrap();
    let file = engine.build_file(Cf::Default, &|add| add(key(200).as_bytes(), Some(b"ingested")));
    engine.ingest_file(&engine.stage_file(Cf::Default, file.unwrap()).unwrap(), None).unwrap();
    if round.is_multiple_of(2) {
        engine.compact_to_last_level(Cf::Default, key(0).as_bytes(), key(0).as_bytes());
    }
}

fn rows(engine: &RocksEngine) -> [contract::Rows; Cf::ALL.len()] {
    Cf::ALL.map(|cf| scan(&*engine.snapshot(), cf, &KeyRange::default(), false))
}

#[test]
fn a_plain_engine_is_converted_in_place() {
    let (encryption, dir) = encrypted_folder();
    let engine = open_in(dir.path(), &Encryption::default());
    (0..4).for_each(|round| plant(&engine, round));
    let before = rows(&engine);
    drop(engine);
    let in_hex = hex::encode_upper(SECRET);
    let found = [SECRET, &in_hex].map(|text| format!("{:?}", files_with(dir.path(), text)));
    assert!(found[0].contains(".sst") && found[0].contains("MANIFEST") && found[1].contains("LOG"));

    let engine = open_in(dir.path(), &encryption);
    assert!(rows(&engine) == before);
    let plain = encryption.usage(dir.path());
    assert!(plain.plain_bytes > 0);
    for file in &plain.plain_files {
        engine.rewrite_table(file).unwrap();
    }
    assert!(rows(&engine) == before);
    new_data_key(&encryption);
    plant(&engine, 4);
    let after = rows(&engine);
    drop(engine);
    let usage = encryption.usage(dir.path());
    assert_eq!((usage.plain_bytes, usage.plain_files), (0, Vec::new()));
    assert!(usage.earlier_key_bytes > 0 && usage.current_key_bytes > 0);
    assert_eq!([SECRET, &in_hex].map(|text| files_with(dir.path(), text)), [NOTHING; 2]);
    let unlocked = Encryption::unlock(dir.path(), Some(&masters("a"))).unwrap();
    assert!(rows(&open_in(dir.path(), &unlocked)) == after);
}

#[test]
fn staged_and_exported_files_are_encrypted() {
    let (encryption, dir) = encrypted_folder();
    let engine = open_in(dir.path(), &encryption);
    plant(&engine, 0);
    let file = engine.build_file(Cf::Default, &|add| add(SECRET.as_bytes(), None)).unwrap();
    assert!(String::from_utf8_lossy(&file).contains(SECRET), "it goes to other nodes");
    let _staged = engine.stage_file(Cf::Default, file).unwrap();
    let (all, before) = (range("r", "s"), rows(&engine));
    let files = engine.export(&*engine.snapshot(), &all, dir.path()).unwrap();
    verify_files_with(&files, &encryption).unwrap();
    assert_eq!(files_with(dir.path(), SECRET), NOTHING);
    buffered(&engine, vec![put(Cf::Default, "rother", "value")]);
    engine.replace_range(&all, &files).unwrap();
    assert!(rows(&engine) == before);
}

#[test]
fn zeros_that_a_power_failure_leaves_in_the_manifest_are_ignored() {
    let (encryption, dir) = encrypted_folder();
    plant(&open_in(dir.path(), &encryption), 0);
    let (kv, before) = (dir.path().join("kv"), rows(&open_in(dir.path(), &encryption)));
    for zeros in [1, 6, 7, 4096, 100_000] {
        let name = std::fs::read_to_string(kv.join("CURRENT")).unwrap();
        let manifest = std::fs::File::options().write(true).open(kv.join(name.trim())).unwrap();
        manifest.set_len(manifest.metadata().unwrap().len() + zeros).unwrap();
        assert!(rows(&open_in(dir.path(), &encryption)) == before, "{zeros} zeros");
    }
}

/// This is also how a build without encryption opens it.
#[test]
fn an_engine_without_its_keys_says_that_it_is_encrypted() {
    let (encryption, dir) = encrypted_folder();
    plant(&open_in(dir.path(), &encryption), 0);
    let refused = RocksEngine::open(&dir.path().join("kv"), &small()).err().unwrap();
    assert!(with_causes(&refused).contains("this directory is encrypted"), "{refused:?}");
    assert_eq!(rows(&open_in(dir.path(), &encryption))[0].len(), 201);
    std::fs::remove_file(dir.path().join(KEYS_FILE)).unwrap();
    assert!(matches!(Encryption::unlock(dir.path(), Some(&masters("a"))), Err(KeyError::Lost(_))));
}

#[test]
fn shadows_and_salvaged_engines_read_the_same_as_without_encryption() {
    let (encryption, dir) = encrypted_folder();
    let read = |dir: &Path, keys: &Encryption| {
        plant(&open_in(dir, keys), 0);
        let shadow = RocksEngine::open_shadow_with(&dir.join("kv"), &dir.join("a"), &small(), keys);
        let salvaged = RocksEngine::salvage_with(&dir.join("kv"), &dir.join("b"), &small(), keys);
        [shadow, salvaged].map(|engine| rows(&engine.unwrap()))
    };
    let found = read(dir.path(), &encryption);
    assert!(found.iter().flatten().all(|rows| rows.len() >= 200));
    assert!(found == read(tempfile::tempdir().unwrap().path(), &Encryption::default()));
    assert_eq!(files_with(dir.path(), SECRET), NOTHING);
}
