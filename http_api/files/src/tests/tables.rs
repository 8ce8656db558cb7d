//! CSV as people and spreadsheets write it.
use super::*;

/// Returns the JSON of each cell in column `x`.
fn column(file: &str, options: Options<'_>) -> Vec<String> {
    let x = |row: &String| row.split_once("\"x\":").unwrap().1.trim_end_matches('}').to_owned();
    rows(file, options).iter().map(x).collect()
}

#[test]
fn a_spreadsheets_file_gives_the_same_documents_as_a_clean_one() {
    let clean = "id,name,price,paid\n1,\"Zoë, \"\"Z\"\"\nSmith\",1234.5,true\n2,Bo,-7,false\n";
    let expected = [
        document("1", r#"{"id":1,"name":"Zoë, \"Z\"\nSmith","price":1234.5,"paid":true}"#),
        document("2", r#"{"id":2,"name":"Bo","price":-7,"paid":false}"#),
    ];
    let zoe = "\"Zoë, \"\"Z\"\"\nSmith\"";
    let spellings = [
        clean.to_owned(),
        clean.replace('\n', "\r").replace("\rSmith", "\nSmith"),
        format!("```csv\n{clean}# checked\n```\n"),
        format!(
            "\u{feff}Sales, 2024;;;;\r\n;;;;\r\nid;name;price;paid;\r\n1;{zoe};1.234,5;TRUE;\r\n;;;;\r\n2;Bo;-7;FALSE;\r\nTotal;;1.227,5;;\r\n"
        ),
        format!("sep=|\nid|name|price|paid\n1|{zoe}|1\u{a0}234,5|True\n2|Bo|−7|False"),
        format!(
            "[Report]\nid\t7\n\nid\tname\tprice\tpaid\n1\t{zoe}\t1,234.5\ttrue\n  \n2\tBo\t-7\tfalse"
        ),
        format!(
            "id , name, price, paid\n1, {zoe} , \"1,234.5\", true\n\"2\",\"Bo\",\"-7\",\"false\""
        ),
    ];
    for file in spellings {
        assert_eq!(rows(&file, by("id")), expected, "{file}");
        assert_eq!(rows(&file, by("@row")), expected, "{file}");
        assert_eq!(rows(gzip(&utf16(&file, u16::to_be_bytes)), by("ID")), expected, "{file}");
    }
}

#[test]
fn codes_keep_their_digits_and_make_their_column_text() {
    assert_eq!(column("x\n12\n007", by("x")), ["\"12\"", "\"007\""]);
    assert_eq!(
        column("x\n12345678901234567890\n1", by("x")),
        ["\"12345678901234567890\"", "\"1\""]
    );
    for text in ["+4930123", "12E3", "123 456 789", "192.168.100.200", "1.", "00.5", "2024-03-04"] {
        assert_eq!(column(&format!("id,x\n1,{text}"), by("id")), [format!("\"{text}\"")]);
    }
    assert_eq!(column("x\n.5\n12.50\n1.5E-07\n0", by("x")), ["0.5", "12.50", "1.5E-07", "0"]);
    assert_eq!(column("x\n1.10", Options { text: Some("x"), ..by("x") }), ["\"1.10\""]);
}

#[test]
fn a_code_after_the_sample_keeps_its_digits() {
    let file: String = (1..1100).map(|n| format!("{n}\n")).collect();
    let read = read(format!("x\n{file}007"), by("x"));
    assert_eq!(read.rows[1099], document("007", r#"{"x":"007"}"#));
    assert!(read.notes[0].starts_with("line 1101: `007`"), "{:?}", read.notes);
}

#[test]
fn an_ambiguous_number_needs_evidence_or_an_option() {
    for (file, point, comma) in [
        ("id;x\n1;1.234", "1.234", "1234"),
        ("id;x\n1;1,234", "1234", "1.234"),
        ("id,x\n1,\"1,234\"", "1234", "1.234"),
        ("id,x\n1,\"1,2\"", "\"1,2\"", "1.2"),
    ] {
        fails(file, by("id"), &["line 2:", "column `x`", "--decimal"]);
        assert_eq!(column(file, Options { decimal: Some("point"), ..by("id") }), [point]);
        assert_eq!(column(file, Options { decimal: Some("comma"), ..by("id") }), [comma]);
    }
    assert_eq!(column("id,x\n1,1.234", by("id")), ["1.234"]);
    assert_eq!(column("id;x\n1;1.234\n2;0,5", by("id")), ["1234", "0.5"]);
    assert_eq!(column("id;y;x\n1;0.5;1.234", by("id")), ["1.234"]);
    fails("id;y;z;x\n1;0.5;0,5;1.234", by("id"), &["ambiguous"]);
}

#[test]
fn what_is_unusual_gets_a_note() {
    for (file, note) in [
        ("Title\nid,x\n1,2", "line 2: this is the header"),
        ("id,x\n1,2\n2,n/a", "line 3: `n/a` in column `x` was stored as text"),
        ("id,x\n1,$5\n2,$6", "line 2: column `x` is text"),
        ("id,x\n1,31/01/2024", "line 2: column `x` is text"),
        ("id,x,y\n1,2", "line 2: this row has only 2 of 3 cells"),
        ("id,x,\n1,2,3", "line 2: a cell without a header"),
        ("id,x\na,2\nTotal,2", "line 3: this row was imported"),
    ] {
        let read = read(file, by("id"));
        assert!(read.error.is_none() && read.notes[0].starts_with(note), "{read:?}");
    }
    assert_eq!(read("id,x\n1,a\n2,", by("id")).notes, [""; 0]);
}

#[test]
fn a_bad_table_is_reported_with_its_line() {
    let cases: [(&[u8], &[&str]); 10] = [
        (b"a;b\n1;2", &["line 1:", "no column `id`", "`a`, `b`", "--columns"]),
        (b"id,x\n1,\"a\nb\"\n1,c", &["line 4:", "also on line 2", "--duplicates last"]),
        (b"id,x\r\n1,a,b", &["line 2:", "has 3", "quotes"]),
        (b"id,x\n1,a\nPage 1 of 2", &["line 3:", "has 1"]),
        (b"id,x\n,a", &["line 2:", "empty"]),
        (b"id,x\n1,\"a\n2,b\n", &["line 2:", "quote"]),
        (b"id,x\n1,\"a\n2,\"b\"\n", &["line 2:", "quote"]),
        (b"id,x,x\n", &["line 1:", "two columns"]),
        (b"id,x\n1.23457E+19,a", &["line 2:", "rounded"]),
        (b"id,x\n1,a\n2,Zo\xeb", &["line 3:", "not UTF-8", "--encoding"]),
    ];
    for (file, parts) in cases {
        fails(file, by("id"), parts);
    }
    fails(b"id,gr\xf6\xdfe\n1,2", by("id"), &["line 1:", "not UTF-8"]);
    fails("a,b;c\n1,2;3", by("@row"), &["--delimiter"]);
    fails("PK\x03\x04", by("id"), &["workbook"]);
    assert_eq!(read("x", Options::default()).error.unwrap().cause, crate::Cause::Json);
}

#[test]
fn options_describe_other_tables() {
    let options = Options { columns: Some("id,x"), delimiter: Some(":"), ..by("id") };
    assert_eq!(column("1:a,b\n2:\"Hi\" there", options), [r#""a,b""#, r#""\"Hi\" there""#]);
    assert_eq!(column("id,x\n1,a\n1,b", Options { duplicates: Some("last"), ..by("id") }).len(), 2);
    for options in [
        by("a,"),
        Options { delimiter: Some("ab"), ..by("a") },
        Options { decimal: Some("dot"), ..by("a") },
        Options { encoding: Some("klingon"), ..by("a") },
        Options { duplicates: Some("first"), ..by("a") },
    ] {
        assert!(options.check(1).is_err(), "{options:?}");
    }
}

#[test]
fn a_repeated_header_is_not_a_document() {
    for (header, before) in [("id,x", ""), ("\u{feff}\"id\",\"x\"", ""), (",id,x", ",")] {
        let file = format!("{header}\n{before}a,1\n{header}\n{header}\n{before}id,2\n");
        let read = read(file, by("id"));
        let expected =
            [document("a", r#"{"id":"a","x":1}"#), document("id", r#"{"id":"id","x":2}"#)];
        assert_eq!((read.rows, read.error), (expected.to_vec(), None));
        assert_eq!(read.notes, ["line 3: repeated headers such as this one were skipped"]);
    }
    assert_eq!(column("x\nx", by("x")), ["\"x\""]);
    assert_eq!(column("_key,x\n_key,x", Options::default()), ["\"x\""]);
    let notes = read("_key,x\n_key,x", Options::default()).notes;
    assert_eq!(notes[0], "line 2: this row was imported, but repeats the header");
}

#[test]
fn addresses_are_not_numbers_with_thousands() {
    let addresses = "id;y;x\n1;0,5;192.168.100.200\n2;1;192.168.100.201\n3;2;10.0.0.1";
    let expected = ["\"192.168.100.200\"", "\"192.168.100.201\"", "\"10.0.0.1\""];
    assert_eq!(column(addresses, by("id")), expected);
    let amounts = "id;y;x\n1;0,5;1.200.100.100\n2;1;2.500.000.000";
    assert_eq!(column(amounts, by("id")), ["1200100100", "2500000000"]);
}

#[test]
fn a_header_that_is_narrower_than_its_rows_is_not_taken_for_a_title() {
    for file in ["name,age\nAnn,31,x\nBo,45,y", "price\n1,5\n2,5"] {
        fails(file, by("@row"), &["line 1:", "give every column a name", "--key"]);
    }
    for title in ["Sales\n", "Sales, 2024\n", "Sales, net\n\n"] {
        let expected = [document("1", r#"{"city":"Oslo","2023":1,"2024":2}"#)];
        assert_eq!(rows(format!("{title}city,2023,2024\nOslo,1,2"), by("@row")), expected);
    }
}

#[test]
fn a_header_that_may_be_a_title_gets_a_note() {
    let has_note = |file, key| {
        let notes = read(file, by(key)).notes;
        notes.iter().any(|it| it.starts_with("line 1: this was taken as the header"))
    };
    assert!(has_note("Sales, net\ncity,sum\nOslo,1", "@row"));
    assert!(has_note("Staff, Oslo\n\nname,role\nAnn,cook", "@row"));
    assert!(!has_note("Sales, net\ncity,sum\nOslo,1", "Sales"));
    for file in ["a,b\nx,1\ny,2", "a,b\nx,n/a\ny,2", "a,b\nx,y\nz,w", "a,b\n\nx,y\n\nz,w"] {
        assert!(!has_note(file, "@row"), "{file}");
    }
}

#[test]
fn quotes_that_are_escaped_with_backslashes_get_a_note() {
    for cells in [r#""a \"b\", c""#, r#""5\", wide""#, r#""say \"hi\"",z"#] {
        let notes = read(format!("id,x,y\n1,{cells}"), by("id")).notes;
        assert!(notes[0].starts_with(r#"line 2: `\"` does not escape"#), "{notes:?}");
    }
    for cells in [r#""C:\","D:\""#, r#""""a \""b""",z"#, r#"{"a":"\"b"},5""#] {
        assert_eq!(read(format!("id,x,y\n1,{cells}"), by("id")).notes, [""; 0], "{cells}");
    }
}

#[test]
fn line_ends_in_cells_are_kept() {
    let file = "id,x\r\n1,\"a\r\nb\"\r\n2,\"a\rb\"\r\n3,\"a\nb\"\r\n";
    assert_eq!(column(file, by("id")), [r#""a\r\nb""#, r#""a\rb""#, r#""a\nb""#]);
}

#[test]
fn a_quoted_empty_cell_is_text_unless_it_stands_for_a_gap() {
    for (file, first) in [
        ("id,x\n1,\"\"\n2,a", r#"{"id":1,"x":""}"#),
        ("id,x\n1,\"\"", r#"{"id":1,"x":""}"#),
        ("id,x\n1,\n2,a", r#"{"id":1}"#),
        ("id,x\n1,\"\"\n2,5", r#"{"id":1}"#),
        ("id,\n1,\"\"", r#"{"id":1}"#),
        ("id,x\n\"1\",\"\"\n\"2\",\"a\"", r#"{"id":1}"#),
        ("\"id\",\"n\",\"x\"\n\"1\",\"\",\"\"\n\"2\",\"5\",\"a\"", r#"{"id":1}"#),
    ] {
        let read = read(file, by("id"));
        assert_eq!((&read.rows[0], read.notes), (&document("1", first), vec![]), "{file}");
    }
    assert_eq!(column("x\na\n\"\"\n\nb", by("@row")), ["\"a\"", "\"\"", "\"b\""]);
    assert_eq!(rows("x\na\n\"\"\nb", by("x")).len(), 2);
    let gaps: String = (1..=1000).map(|id| format!("{id},\"\"\n")).collect();
    assert_eq!(rows(format!("id,x\n{gaps}1001,5"), by("id"))[0], document("1", r#"{"id":1}"#));
}

#[test]
fn a_fault_in_the_rows_that_decide_the_types_comes_before_any_row() {
    for fault in [&b"3;Zo\xeb"[..], b"3;a;b", b";5", b"3;\"a", b"3;1.234"] {
        let read = read([b"id;x\n1;1\n2;2\n", fault, b"\n"].concat(), by("id"));
        assert_eq!((read.rows.len(), read.error.unwrap().line), (0, 4), "{fault:?}");
    }
    let sample: String = (0..1000).map(|id| format!("{id};a\n")).collect();
    let late = read([b"id;x\n", sample.as_bytes(), b"x;Zo\xeb\n"].concat(), by("id"));
    assert_eq!((late.rows.len(), late.error.unwrap().line), (1000, 1002));
}

#[test]
fn rows_between_stray_quotes_get_a_note() {
    let notes = read("id\tx\ty\n1\t\"\ta\n2\tb\tc\n3\t\"\td\n", by("id")).notes;
    assert!(notes[0].starts_with("line 2: a cell spans lines that look like rows"), "{notes:?}");
    assert_eq!(read("id,x,y\n1,\"a, b\nc\",d", by("id")).notes, [""; 0]);
}

#[test]
fn a_file_that_is_not_text_is_named() {
    let tar = [b"a.csv", &[0; 252][..], b"ustar\0", &[0; 249], b"id,x\n1,a\n"].concat();
    for (file, what) in [
        (&b"BZh91AY&SY\xe5\xff"[..], "bzip2"),
        (b"\x04\x22\x4d\x18\x64\x40\xa7", "LZ4"),
        (b"]\0\0\x80\0\xff", "LZMA"),
        (b"7z\xbc\xaf\x27\x1c", "7-Zip"),
        (b"PAR1\x15\x04", "Parquet"),
        (b"SQLite format 3\0\x10\0", "SQLite"),
        (&tar, "tar archive"),
        (&gzip(&tar), "tar archive"),
        (&gzip(&gzip(b"id\n1\n")), "twice"),
        (b"ORC\x11\0\0\n1", "binary"),
    ] {
        for options in [Options::default(), Options { encoding: Some("latin1"), ..by("@row") }] {
            fails(file, options, &["line 1:", what]);
        }
    }
    assert_eq!(column("PAR1,x\n1,2", by("PAR1")), ["2"]);
}

#[test]
fn a_file_without_rows_says_so() {
    for (file, note) in [
        (&b""[..], "the file is empty"),
        (b"\xef\xbb\xbf \r\n\n", "the file is empty"),
        (&gzip(b""), "the file is empty"),
        (b"id,x\n", "the file has no rows"),
        (b"[]", "the file has no rows"),
    ] {
        let read = read(file, by("id"));
        assert_eq!((read.notes, read.error), (vec![note.to_owned()], None));
    }
}
