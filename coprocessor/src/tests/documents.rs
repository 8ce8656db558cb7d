//! The fast paths for documents and numbers must agree with the libraries.
use crate::Number;
use crate::document::{visit_members, visit_plain_members};

#[test]
fn the_fast_path_accepts_only_what_serde_json_reads_the_same_way() {
    let valid = r#" {"a":-10.5, "long name é" : "x\"y\\z and more","":[0,true, {"b":null},[ ]],"c":{},"d":false} "#;
    assert!(visit_plain_members(valid, |_, _| {}));
    for (at, old) in valid.char_indices() {
        for new in " \t\x1f\"\\,:[]{}-+.01eué".split("") {
            for rest in [at, at + old.len_utf8(), valid.len()] {
                let json = [&valid[..at], new, &valid[rest..]].concat();
                let (mut fast, mut slow) = (Vec::new(), Vec::new());
                if visit_plain_members(&json, |name, value| {
                    fast.push((name.to_vec(), &json[value]))
                }) {
                    assert!(
                        visit_members(&json, |name, value| slow
                            .push((Vec::from(name), value.get()))),
                        "{json}"
                    );
                    assert_eq!(fast, slow, "{json}");
                }
            }
        }
    }
}

#[test]
fn a_number_has_one_representation() {
    for digits in
        ["0", "10", "250", "99999999999999999", "999999999999999999", "9223372036854775807"]
    {
        for text in [
            digits.to_owned(),
            format!("-{digits}.0"),
            format!("-0.{digits}"),
            format!("{digits}.5"),
        ] {
            let number = Number::parse(&text).unwrap();
            assert_eq!(Some(&number), Number::parse(&format!("{text}e0")).as_ref());
            assert_eq!(*number.decimal(), text.parse::<bigdecimal::BigDecimal>().unwrap());
        }
    }
}
