//! Seeded properties: every spelling of some documents reads back as those documents.
use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use serde_json::json;

/// Text that is never a number, with every character that some format treats specially.
const TEXT: &str = "[=+@' \"{é]{0,2}x[a-c,;|\t\r\n\"\\\\'{}\\[\\] é😀]{0,8}";

fn people() -> impl Strategy<Value = Vec<(String, String, String)>> {
    vec((TEXT, "-?[1-9][0-9]{0,5}\\.[0-9]{1,2}", "0[0-9]{1,20}"), 1..6)
}

fn documents(people: &[(String, String, String)]) -> Vec<String> {
    let one = |(id, (name, price, code)): (usize, &(String, String, String))| {
        format!(r#"{{"id":{id},"name":{},"price":{price},"code":"{code}"}}"#, json!(name))
    };
    people.iter().enumerate().map(one).collect()
}

fn keyed(documents: &[String]) -> Vec<String> {
    documents.iter().enumerate().map(|(id, json)| document(&id.to_string(), json)).collect()
}

fn encoded(text: &str, encoding: usize, is_gzip: bool) -> Vec<u8> {
    let marked = format!("\u{feff}{text}");
    let bytes = match encoding {
        0 => text.into(),
        1 => marked.into(),
        2 => utf16(&marked, u16::to_le_bytes),
        3 => utf16(&marked, u16::to_be_bytes),
        _ => utf16(text, u16::to_le_bytes),
    };
    if is_gzip { gzip(&bytes) } else { bytes }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(74),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_table_gives_its_documents(
        people in people(),
        delimiter in select(&[",", ";", "\t", "|"][..]),
        end in select(&["\n", "\r\n", "\r"][..]),
        (has_title, has_gaps, is_gzip) in any::<(bool, bool, bool)>(),
        encoding in 0..5_usize,
    ) {
        let mut lines = vec![["id", "name", "price", "code"].join(delimiter)];
        for (id, (name, price, code)) in people.iter().enumerate() {
            let name = format!("\"{}\"", name.replace('"', "\"\""));
            let price = price.replace('.', if delimiter == ";" { "," } else { "." });
            lines.push([id.to_string(), name, price, code.clone()].join(delimiter));
            lines.extend(has_gaps.then(|| delimiter.repeat(id)));
        }
        if has_title {
            lines.insert(0, format!("Prices, by name; 2024{end}"));
        }
        let file = encoded(&lines.join(end), encoding, is_gzip);
        prop_assert_eq!(rows(file, by("id")), keyed(&documents(&people)));
    }

    #[test]
    fn any_json_gives_its_documents(
        people in people(),
        end in select(&["\n", "\r\n", "\r", " "][..]),
        (is_array, is_gzip) in any::<(bool, bool)>(),
        encoding in 0..5_usize,
    ) {
        let documents = documents(&people);
        let spread = Vec::from_iter(documents.iter().map(|it| format!("{{{end}\t{}", &it[1..])));
        let text = if is_array { format!("[{end}{}]", spread.join(" ,")) } else { spread.join(end) };
        prop_assert_eq!(rows(encoded(&text, encoding, is_gzip), by("id")), keyed(&documents));
    }

    #[test]
    fn an_exported_table_imports_without_options(
        people in people(),
        (key, value) in (TEXT, "[-=a-c'\r\n\", ]{0,6}"),
        delimiter in select(&b",\t"[..]),
    ) {
        let mut lines = keyed(&documents(&people));
        lines.push(format!(r#"{{"key":{},"value":{},"expires_at_ms":9}}"#, json!(key), json!(value)));
        lines.push(r#"{"key":{"b64":"AA=="},"value":{"b64":"/w=="}}"#.to_owned());
        prop_assert_eq!(rows(export::table(&lines, delimiter), Options::default()), lines);
    }

    /// `read` compares several sizes of chunks.
    #[test]
    fn any_input_ends_without_a_panic_and_converts_to_valid_rows(
        parts in vec(select(&[
            "{", "}", "[", "]", ",", ";", ":", "\"", "\\", "\n", "\r", " ", "\t", "id", "\"id\"", "1", "1,5",
            "-", ".", "e", "é", "\u{feff}", "\0", "{\"kvs\":", "_key", "_value", "Total", "sep=", "id,x\n",
        ][..]), 0..14),
        key in select(&[None, Some("id"), Some("@row")][..]),
    ) {
        let read = read(parts.concat(), Options { key, ..Options::default() });
        if read.format != Format::Rows {
            let are_rows = read.rows.iter().all(|row| row.starts_with("{\"key\":"));
            prop_assert!(are_rows);
        }
        prop_assert!(read.error.is_none_or(|error| error.line > 0));
    }
}
