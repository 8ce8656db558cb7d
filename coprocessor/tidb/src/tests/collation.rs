//! Sort keys, case and encodings.
use crate::types::Collation;
use crate::types::charset::{Chinese, to_lower, to_upper};

static CRC: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISO_HDLC);

fn key(id: i32, text: impl AsRef<[u8]>) -> Vec<u8> {
    let mut key = Vec::new();
    Collation::with_id(-id).unwrap().append_key(text.as_ref(), &mut key);
    key
}

/// Returns `SUM(CRC32(CONCAT(c, function(c))))` over the characters before U+32000, except the space.
fn digest(function: impl Fn(char) -> Vec<u8>) -> u64 {
    let checksum = |it: char| CRC.checksum(&[it.to_string().into_bytes(), function(it)].concat());
    ('\0'..'\u{32000}').filter(|it| *it != ' ').map(|it| u64::from(checksum(it))).sum()
}

#[test]
fn every_character_has_the_sort_key_that_tidb_gives_it() {
    for (id, expected) in [
        (224, 435_173_142_504_009),
        (255, 435_008_666_872_324),
        (28, 435_354_538_281_329),
        (87, 435_243_043_325_690),
        (249, 435_558_022_104_759),
        // This digest, of `gb18030_chinese_ci`, is MySQL's.
        (248, 436_034_575_857_715),
    ] {
        assert_eq!(digest(|it| key(id, it.to_string())), expected, "collation {id}");
    }
}

/// If a new version of Rust fails this, add its new capital letters to `is_unknown`.
#[test]
fn every_character_changes_case_as_in_tidb() {
    for (charset, expected) in [
        (None, [435_407_804_359_833, 435_366_162_612_403]),
        (Some(Chinese::Gbk), [435_411_163_654_163, 435_365_626_265_787]),
        (Some(Chinese::Gb18030), [435_428_174_130_449, 435_394_662_695_228]),
    ] {
        let found =
            [to_upper, to_lower].map(|map| digest(|it| map(it, charset).to_string().into()));
        assert_eq!(found, expected, "{charset:?}");
    }
}

#[test]
fn decoding_undoes_encoding() {
    let all = || ('\0'..='\u{10100}').chain([char::MAX]).map(String::from);
    let in_gbk = all().filter(|it| Chinese::Gbk.encode(it.as_bytes()).is_ok());
    for (charset, text) in
        [(Chinese::Gb18030, String::from_iter(all())), (Chinese::Gbk, in_gbk.collect())]
    {
        assert!(charset.decode(&charset.encode(text.as_bytes()).unwrap()) == Some(text));
    }
}

#[test]
fn a_key_joins_the_weights_of_the_characters() {
    for (id, expected) in [
        (45, "004100534e2d"),
        (224, "0e330fea0feafb40ce2d"),
        (255, "1c471e711e71fb40ce2d0209"),
        (28, "413fd321"),
        (87, "613fd6d0"),
        (249, "6181308938d6d0"),
    ] {
        assert_eq!(hex::encode(key(id, "aß中 ")), expected, "collation {id}");
    }
}

#[test]
fn strings_compare_as_their_keys_do() {
    let parts = ["", " ", "\0", "s", "S", "ß", "€", "啊", "😀"].map(str::as_bytes);
    let parts = [&parts[..], &[b"\xff"]].concat();
    let texts = Vec::from_iter(parts.iter().flat_map(|a| parts.iter().map(|b| [*a, *b].concat())));
    for id in [63, 309, 46, 45, 224, 255, 28, 87, 248, 249] {
        let collation = Collation::with_id(-id).unwrap();
        let keyed = Vec::from_iter(texts.iter().map(|it| (it, key(id, it))));
        for (a, a_key) in &keyed {
            for (b, b_key) in &keyed {
                assert_eq!(collation.compare(a, b), a_key.cmp(b_key), "{collation:?} {a:?} {b:?}");
            }
        }
    }
}
