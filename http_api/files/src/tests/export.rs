//! CSV output.
use crate::export::{Columns, FileType, csv_line};

pub(super) fn table(lines: &[String], delimiter: u8) -> String {
    let mut columns = Columns::new(delimiter);
    lines.iter().for_each(|line| columns.add(line.as_bytes()).unwrap());
    let rows: String = lines.iter().map(|line| columns.row(line.as_bytes()).unwrap()).collect();
    format!("{}{}{rows}", columns.byte_order_mark(), columns.header())
}

#[test]
fn the_name_decides_the_format() {
    let of = |name| FileType::of(name).map(|it| (it.delimiter, it.is_gzip)).ok();
    assert_eq!(of("out.CSV"), Some((Some(b','), false)));
    assert_eq!(of("a.b.tsv.gz"), Some((Some(b'\t'), true)));
    assert_eq!(of("out.ndjson.gz"), Some((None, true)));
    assert_eq!(of("csv"), Some((None, false)));
    assert_eq!(of("out.xlsx"), None);
}

#[test]
fn fields_become_columns() {
    let lines = [
        r#"{"key":"a","value":"{\"n\": -1.50, \"=f\": \"=1+1\"}"}"#,
        r#"{"key":"b","value":{"json":{"tags":[1, 2],"n":12345678901234567890}}}"#,
        r#"{"key":{"b64":"AA=="},"value":"@é","expires_at_ms":5}"#,
        r#"{"done":true,"rows":3}"#,
    ];
    let expected = "\u{feff}_key,n,'=f,tags,_value,_expires_at_ms\n\
                    a,-1.50,'=1+1,,,\n\
                    b,12345678901234567890,,\"[1,2]\",,\n\
                    \"{\"\"b64\"\":\"\"AA==\"\"}\",,,,'@é,5\n";
    assert_eq!(table(&lines.map(String::from), b','), expected);
}

#[test]
fn text_in_a_result_never_becomes_a_formula() {
    let line =
        csv_line(br#"["=A1","+1","-1",-1,"@a","\t=1","a;=1",null,"it's",0.12345678901234567890]"#);
    assert_eq!(
        line.unwrap(),
        "'=A1,'+1,'-1,-1,'@a,\"'\t=1\",\"a;=1\",,it's,0.12345678901234567890\n"
    );
    assert_eq!(csv_line(b"[null]").unwrap(), "\"\"\n");
}

#[test]
fn a_chosen_format_overrides_the_name_or_is_refused() {
    assert_eq!(FileType::json_lines("x.csv"), FileType::default());
    assert!(FileType::json_lines("x.csv.gz").is_gzip);
    for name in ["", "x.txt", "x.csv.gz"] {
        assert_eq!(FileType::csv(name).unwrap().delimiter, Some(b','));
    }
    for name in ["x.tsv", "x.ndjson.gz", "x.xlsx"] {
        assert!(FileType::csv(name).is_err(), "{name}");
    }
}

#[test]
fn text_that_resembles_a_number_comes_back_as_text() {
    let values = ["1", "2.50", "true", r#""1,234""#, r#"".5""#, r#""TRUE""#];
    let lines = Vec::from_iter(
        values
            .iter()
            .enumerate()
            .map(|(at, value)| super::document(&format!("k{at}"), &format!(r#"{{"x":{value}}}"#))),
    );
    assert_eq!(super::rows(table(&lines, b','), crate::Options::default()), lines);
}
