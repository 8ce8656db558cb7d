//! TiKV's records, the rewriting and joining of files, and encryption.
mod storage;

use super::files::Files;
use super::join::{Input, Join};
use super::record::{Family, Write, entry_key};
use super::rewrite::Rewrite;
use super::table::{Compression, ReadAt, TableReader, TableWriter};
use super::{Result, cipher};
use crate::proto::backup::{CipherInfo, File, cipher_info};
use crate::proto::import_sstpb::RewriteRule;
use troupe_types::KeyRange;
use troupe_types::key::encode_ordered;

pub(super) type Entries = Vec<(Vec<u8>, Vec<u8>)>;

pub(super) fn table_of(entries: &Entries, compression: Compression) -> Vec<u8> {
    let mut table = TableWriter::new(compression);
    entries.iter().for_each(|(key, value)| table.add(key, value));
    table.finish([].into()).unwrap()
}

fn reader(file: Vec<u8>) -> ReadAt {
    Box::new(move |at, size| Ok(file[at as usize..][..size].to_vec()))
}

pub(super) fn entries_of(file: Vec<u8>) -> Result<Entries> {
    let (size, mut entries) = (file.len() as u64, Vec::new());
    let mut table = TableReader::open(reader(file), size)?;
    while let Some((key, value)) = table.next_entry()? {
        entries.push((key.to_vec(), value.to_vec()));
    }
    Ok(entries)
}

#[test]
fn rows_have_the_bytes_and_checksums_of_tikv() {
    let mut files = Files::new(Compression::None);
    files.add(b"1234", 300, Some(b"56789"));
    files.add(b"long", 2, Some(&[7; 256]));
    let [(default, values), (write, records)] = files.finish().try_into().unwrap();
    let short_key = b"z1234\0\0\0\0\xfb\xff\xff\xff\xff\xff\xff\xfe\xd3".to_vec();
    let long_key = b"zlong\0\0\0\0\xfb\xff\xff\xff\xff\xff\xff\xff\xfd".to_vec();
    // The only point of `tikv.range_index`: its key, and the bytes and keys up to it.
    let point =
        [&18_u64.to_be_bytes()[..], &long_key, &274_u64.to_be_bytes(), &1_u64.to_be_bytes()]
            .concat();
    assert!(values.windows(point.len()).any(|it| it == point));
    assert_eq!(entries_of(values).unwrap(), [(long_key.clone(), vec![7; 256])]);
    let expected = [(short_key, b"P\xac\x02v\x0556789".to_vec()), (long_key, b"P\x02".to_vec())];
    assert_eq!(entries_of(records).unwrap(), expected);
    assert_eq!((&*default.name, default.total_kvs, default.total_bytes), ("_default.sst", 1, 260));
    // The published check value of CRC-64/XZ.
    assert_eq!((write.crc64xor, write.total_kvs, write.total_bytes), (0x995d_c9bb_df19_39fa, 1, 9));
}

#[test]
fn malformed_records_are_refused() {
    for record in [&b""[..], b"P", b"P\x80", b"P\x01v", b"P\x01v\x02a", b"X\x01"] {
        assert!(Write::decode(record).is_err(), "{record:?}");
    }
}

fn input(family: Family, entries: &[(&'static str, u64, &str)]) -> Input {
    let encoded =
        entries.iter().map(|(key, ts, value)| (entry_key(key.as_bytes(), *ts), Vec::from(*value)));
    let (file, first_key) = (table_of(&encoded.collect(), Compression::Lz4), entries[0].0.into());
    Input {
        size: file.len() as u64,
        read: reader(file),
        family,
        rewrite: Rewrite::default(),
        first_key,
    }
}

fn joined(inputs: Vec<Input>) -> Result<String> {
    let (mut join, mut rows) = (Join::new(inputs)?, Vec::new());
    while let Some((key, value)) = join.next_row()? {
        rows.push(format!(
            "{}={}",
            key.escape_ascii(),
            value.unwrap_or("deleted".into()).escape_ascii()
        ));
    }
    Ok(rows.join(" "))
}

#[test]
fn overlapping_files_give_the_newest_change_of_each_key() {
    let values =
        || input(Family::Default, &[("a", 8, "aborted"), ("a", 4, "long"), ("a", 1, "old")]);
    let first = || {
        input(
            Family::Write,
            &[("a", 9, "R\x08"), ("a", 5, "P\x04S\x01"), ("b", 3, "P\x02"), ("d", 3, "P\x02v\x00")],
        )
    };
    let second =
        input(Family::Write, &[("b", 7, "D\x06"), ("c", 7, "L\x06"), ("c", 3, "P\x02v\x01xR")]);
    assert_eq!(joined(vec![second, values(), first()]).unwrap(), "a=long b=deleted c=x d=");
    assert!(joined(vec![values(), first()]).unwrap_err().detail.contains("value of key 62"));
    assert!(joined(vec![values()]).unwrap_err().detail.contains("together"));
}

#[test]
fn the_largest_row_is_restored() {
    const BYTES: usize = 127 << 20;
    let mut files = Files::new(Compression::None);
    files.add(b"a", 1, Some(&[7; 256]));
    files.add(&[b'b'; 64 << 10], 1, Some(&vec![7; BYTES]));
    let input = |(file, content): (File, Vec<u8>)| Input {
        size: content.len() as u64,
        read: reader(content),
        family: Family::parse(&file.cf).unwrap(),
        rewrite: Rewrite::default(),
        first_key: "a".into(),
    };
    // An incremental backup may bring a file that overlaps.
    let other = self::input(
        Family::Default,
        &[("a", 2, &"x".repeat(2 << 20)), ("c", 2, &"x".repeat(2 << 20))],
    );
    let mut join =
        Join::new(files.finish().into_iter().map(input).chain([other]).collect()).unwrap();
    let sizes = std::iter::from_fn(|| join.next_row().unwrap()).map(|it| it.1.unwrap().len());
    assert_eq!(Vec::from_iter(sizes), [256, BYTES]);
}

#[test]
fn a_rule_selects_and_renames_keys() {
    let entries = [
        ("s1b", 5, "D\x01"),
        ("t1a", 5, "D\x01"),
        ("t1b", 7, "D\x01"),
        ("t1b", 6, "P\x01v\x016"),
        ("t1c", 3, "D\x01"),
        ("t1d", 4, "P\x01v\x014"),
        ("t1e", 5, "D\x01"),
    ];
    for (is_encoded, prefix) in [(true, "t2"), (false, "the longer prefix ")] {
        let bound = |end: &str| match format!("{prefix}{end}") {
            key if is_encoded => encode_ordered(key.as_bytes()),
            key => key.into(),
        };
        let rule = RewriteRule {
            old_key_prefix: "t1".into(),
            new_key_prefix: prefix.into(),
            ignore_before_timestamp: 4,
            ignore_after_timestamp: 6,
        };
        let rewrite = Rewrite {
            rule,
            range: KeyRange::new(bound("b"), bound("e")),
            is_encoded,
            is_plain: false,
        };
        let rows = joined(vec![Input { rewrite, ..input(Family::Write, &entries) }]);
        assert_eq!(rows.unwrap(), format!("{prefix}b=6 {prefix}d=4"));
    }
}

/// TiKV uses OpenSSL, whose counter carries through all 128 bits.
#[test]
fn encryption_matches_openssl() {
    let cipher_type = cipher_info::Method::Aes256Ctr.into();
    let (info, mut text) = (CipherInfo { cipher_type, cipher_key: vec![1; 32].into() }, [0; 24]);
    text.chunks_mut(7).for_each(cipher::new(&info, &[0xff; 16]).unwrap());
    assert_eq!(hex::encode(text), "0c538d65095587c749d66bb2104e3ae37298caa565031ead");
    assert!(cipher::new(&info, &[]).is_err());
    assert!(cipher::new(&CipherInfo { cipher_type: 5, ..info }, &[0; 16]).is_err());
}

#[test]
fn a_raw_row_has_tikvs_form_in_each_api_version() {
    use super::raw::Format;
    use troupe_types::UnixMillis;
    use troupe_types::raw_value::RawValue;

    let v2_key = b"zk\0\0\0\0\0\0\0\xf8\xff\xff\xff\xff\xff\xff\xff\xfe";
    let cases: [(_, _, &[u8], &[u8]); 5] = [
        (Format::V1, None, b"zk", b"v"),
        (Format::V1Ttl, None, b"zk", b"v\0\0\0\0\0\0\0\0"),
        (Format::V1Ttl, Some(258), b"zk", b"v\0\0\0\0\0\0\x01\x02"),
        (Format::V2, None, v2_key, b"v\0"),
        (Format::V2, Some(258), v2_key, b"v\0\0\0\0\0\0\x01\x02\x01"),
    ];
    for (format, seconds, key, value) in cases {
        let row =
            RawValue { value: "v".into(), expires_at: seconds.map(|it| UnixMillis(it * 1000)) };
        assert_eq!(format.entry(b"k", &row).unwrap(), (key.into(), value.into()));
        let read = format.row("k".into(), value.to_vec().into()).unwrap();
        assert_eq!((read.value, read.expires_at), (Some(row.value), row.expires_at));
    }
    assert_eq!(Format::V2.row("k".into(), "\x02".into()).unwrap().value, None);
    for value in ["", "v\x01", "v\x04"] {
        assert!(Format::V2.row("k".into(), value.into()).is_err(), "{value:?}");
    }
}
