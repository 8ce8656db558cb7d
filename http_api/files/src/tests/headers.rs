//! Tables without a header must not lose their first row unnoticed.
use super::*;

const HEADERLESS: [(&str, &str); 11] = [
    ("1,Oslo,12.5\n2,Rome,8\n3,Lima,4\n", "a,b,c"),
    ("7;0,5\n3;1\n", "a,b"),
    ("Ann\tcook\nBo\tchef\n", "a,b"),
    ("2024-01-31,rain\n2024-02-01,sun\n", "a,b"),
    ("Oslo,unknown\nRome,8\nLima,4\n", "a,b"),
    ("Oslo\nRome\n", "a"),
    ("Oslo,5\n", "a,b"),
    ("x,5,5\ny,6,7\n", "a,b,c"),
    ("Bonaire,BQ,\nAruba,AW,AA\nChad,TD,CD\n", "a,b,c"),
    ("Bonaire,,\nAruba,AW,AA\nChad,TD,CD\n", "a,b,c"),
    ("Oslo,north,\nRome,south,5\nLima,west,6\n", "a,b,c"),
];

#[test]
fn a_missing_header_is_reported_with_the_option_that_keeps_every_row() {
    for (file, names) in HEADERLESS {
        let Read { notes, error, .. } = read(file, by("@row"));
        let mut said = notes.into_iter().chain(error.map(|it| it.to_string()));
        assert!(said.any(|it| it.contains("--columns")), "{file}");
        let named = rows(file, Options { columns: Some(names), ..by("@row") });
        assert_eq!(named.len(), file.lines().count(), "{file}");
    }
}

#[test]
fn a_first_line_that_starts_a_count_stops_the_import() {
    for key in ["@row", "1"] {
        fails(HEADERLESS[0].0, by(key), &["line 1: this looks like data", "--columns"]);
    }
}

#[test]
fn numbers_may_still_be_names() {
    for file in ["city,2023,2024\nOslo,1,2\nRome,3,4", "0,1\n1,5\n2,6", "1,2,3\n4,5,6\n7,8,9"] {
        let read = read(file, by("@row"));
        assert_eq!((read.rows.len(), read.error), (2, None), "{file}");
        assert!(read.notes[0].starts_with("line 1: this looks like data"), "{:?}", read.notes);
    }
    assert_eq!(read("city,2023\nOslo,1", by("city")).notes, [""; 0]);
}

#[test]
fn an_empty_last_cell_does_not_make_a_title() {
    let read = read("\"Bonaire, Saba\",\"BQ\",\"\"\nAruba,AW,AA\nChad,TD,CD", by("@row"));
    assert_eq!(read.lines, [2, 3]);
    assert!(read.notes.iter().all(|it| !it.contains("skipped")), "{:?}", read.notes);
    assert!(read.notes.iter().any(|it| it.contains("if it is a title")), "{:?}", read.notes);
    for title in ["Exported by,Ann,\n", "Sales,,\n", "Sales,net,\n\n"] {
        let expected = [document("1", r#"{"a":"x","b":"y","c":1}"#)];
        assert_eq!(rows(format!("{title}a,b,c\nx,y,1"), by("@row")), expected, "{title}");
    }
}

#[test]
fn a_wide_title_stays_a_title_above_a_table_without_numbers() {
    for (title, header) in [
        ("Staff list,,Printed 2024-03-01,", "First,Last,Email,Paid"),
        ("Contact,,Address,", "first,last,email,paid"),
        ("Account:,DE12 3456,Private,", "First,Last,Email,Paid"),
    ] {
        let table = format!("{header}\nAnn,Lee,ann@example.com,$5.00\nBo,Ek,bo@example.com,$7.50");
        assert_eq!(
            rows(format!("{title}\n{table}"), by("@row")),
            rows(table, by("@row")),
            "{title}"
        );
    }
}
