//! Memory, bombs and damaged input.
use super::*;
use crate::Cause;
use crate::text::Text;

fn remembering(max_keys: usize) -> Settings {
    Settings { max_keys, ..by("id").check(MAX_RECORD).unwrap() }
}

fn table(ids: impl IntoIterator<Item = usize>) -> String {
    ids.into_iter().fold("id,x\n".to_owned(), |file, id| file + &format!("{id},{:100}.\n", ""))
}

#[test]
fn memory_does_not_grow_with_the_file() {
    let array = |count: usize| {
        let documents = (0..count).map(|id| format!("{{\"id\":{id}{:100}}}", ""));
        format!("[{}]", Vec::from_iter(documents).join(","))
    };
    for count in [3000, 30_000] {
        for file in [table(0..count).into_bytes(), gzip(array(count).as_bytes())] {
            let (read, held) = read_in_chunks(&file, remembering(1000), 4096);
            assert_eq!((read.rows.len(), read.error, read.notes), (count, None, vec![]));
            assert!(held < 400 << 10, "{held} bytes for {count} rows");
        }
    }
}

#[test]
fn repeated_keys_beyond_the_memory_are_found_or_a_note_says_otherwise() {
    let read = |ids: &[usize]| read_in_chunks(table(ids.to_vec()).as_bytes(), remembering(2), 99).0;
    for (ids, first) in [([1, 2, 9, 10, 10], "line 5"), ([5, 1, 9, 8, 1], "line 3")] {
        let error = read(&ids).error.unwrap();
        assert!(error.line == 6 && error.message.contains(first), "{error}");
    }
    let missed = read(&[1, 2, 8, 9, 8]);
    assert!(missed.notes[0].contains("only its first 2 keys"), "{missed:?}");
}

#[test]
fn a_bomb_is_refused_after_a_few_megabytes() {
    for unit in [&b"\n"[..], b"\0"] {
        let bomb = gzip(&unit.repeat(1 << 20)).repeat(10_000);
        let (read, held) = read_in_chunks(&bomb, remembering(1), 4096);
        let error = read.error.unwrap();
        assert!(matches!(error.cause, Cause::Bomb | Cause::LongRecord(_)), "{error}");
        assert!(error.line < 17 << 20 && held < 2 * MAX_RECORD, "{error}, {held} bytes");
    }
}

#[test]
fn damaged_gzip_and_utf16_are_errors() {
    let (text, none) = ("{\"key\":\"a\",\"value\":\"b\"}\n", Options::default());
    let file = gzip(text.as_bytes());
    assert_eq!(rows(file.repeat(2), none).len(), 2);
    for end in 2..file.len() {
        fails(&file[..end], none, &["gzip"]);
    }
    let odd = [utf16(text, u16::to_le_bytes), vec![b'{']].concat();
    fails(odd, none, &["line 2:", "UTF-16LE"]);
}

#[test]
fn a_record_that_never_ends_is_refused() {
    for (start, filler, message) in [
        ("", " ", "too long"),
        ("", "x", "too long"),
        ("{\"id\":\"", "x", "too long"),
        ("[", " ", "too long"),
        ("{\"id\":1,\n", "{\"id\":2}\n", "line 2: key must be a string"),
        ("id\n\"", "x\n", "line 2: a quote"),
        ("id\n", ",", "more than 16384 cells"),
    ] {
        let file = start.to_owned() + &filler.repeat(2 * MAX_RECORD / filler.len());
        let (read, held) = read_in_chunks(file.as_bytes(), remembering(1), 4096);
        let error = read.error.unwrap().to_string();
        assert!(error.contains(message) && held < MAX_RECORD + 10_000, "{error}, {held} bytes");
    }
}

/// Regression: each silent import kept up to 13 MiB outside the memory limit.
#[test]
fn a_long_line_is_freed_while_the_import_goes_on() {
    let mut text = Text::new(None);
    text.input.push(Some([&[b'x'; 1 << 20][..], b"next"].concat().into()));
    while text.fill().unwrap() {}
    let line = text.take(1 << 20);
    assert_eq!((line.len(), text.bytes()), (1 << 20, &b"next"[..]));
    assert!(line.is_unique());
}

#[test]
fn blank_lines_are_reported_and_hold_no_memory() {
    let mut reader = Reader::new(Options::default().check(MAX_RECORD).unwrap());
    for (chunk, line) in [("\n   ".to_owned(), 2), (" ".repeat(200_000) + "\n", 3)] {
        reader.push(Some(chunk.into()));
        let step =
            std::iter::repeat_with(|| reader.step().unwrap()).find(|it| *it != Step::Working);
        assert_eq!((step, reader.line()), (Some(Step::Skipped), line));
    }
    assert_eq!(reader.held_bytes(), 0);
}

#[test]
fn lists_of_names_are_bounded() {
    let names = |count: usize| vec!["a"; count].join(",");
    assert!(by(&names(16)).check(MAX_RECORD).is_ok());
    assert_eq!(by(&names(17)).check(MAX_RECORD).unwrap_err().cause, Cause::Option("key"));
    let text = Options { text: Some(&names(1025)), ..by("a") }.check(MAX_RECORD);
    assert_eq!(text.unwrap_err().cause, Cause::Option("text"));
}

/// Returns a table whose short record makes a row of `columns` KB.
fn wide_table(columns: usize) -> String {
    let names: String = (0..columns).map(|at| format!(",c{at:0999}")).collect();
    format!("id{names}\n1{}\n", ",x".repeat(columns))
}

#[test]
fn a_record_cannot_grow_into_a_row_above_the_limit() {
    let (plain, escaped) = ("x".repeat(400_000), "\u{1}".repeat(200_000));
    for (file, key) in [
        (format!("id,x\n1,a\n2,{escaped}\n"), "id"),
        (format!("_key,_value\na,a\nb,{escaped}\n"), "_key"),
        (format!("id,x\n1,a\n{plain},a\n"), "id,id,id"),
        (format!("{{\"id\":1}}\n\n{{\"id\":\"{plain}\"}}"), "id,id,id"),
    ] {
        let (read, _) = read_in_chunks(file.as_bytes(), by(key).check(MAX_RECORD).unwrap(), 4096);
        let error = read.error.unwrap();
        assert!(matches!(error.cause, Cause::LongRecord(_)) && error.line == 3, "{error}");
    }
    let file = wide_table(100);
    let (read, _) = read_in_chunks(file.as_bytes(), by("id").check(100_400).unwrap(), 4096);
    assert!(matches!(read.error.unwrap(), Error { line: 2, cause: Cause::LongRecord(_), .. }));
}

/// Returns the reader after the file's last row, and whether that row's step was announced as long.
fn after_last_row(file: Vec<u8>, options: Options<'_>) -> (Reader, bool) {
    let (mut reader, mut was_long) = (Reader::new(options.check(MAX_RECORD).unwrap()), false);
    reader.push(Some(file.into()));
    reader.push(None);
    loop {
        let is_long = reader.has_long_step();
        match reader.step().unwrap() {
            Step::Row { .. } => was_long = is_long,
            Step::End => return (reader, was_long),
            _ => {}
        }
    }
}

#[test]
fn long_steps_are_announced() {
    let long = "x".repeat(300_000);
    let row = format!("{{\"key\":\"a\",\"value\":\"\"}}\n{{\"value\":\"{long}\"}}\n");
    assert!(after_last_row(row.into(), Options::default()).1);
    assert!(after_last_row(wide_table(100).into(), by("id")).1);
    assert!(!after_last_row(wide_table(2).into(), by("id")).1);
}

#[test]
fn expansion_is_reported() {
    let added = |file: Vec<u8>, options| after_last_row(file, options).0.added_bytes();
    let rows = "{\"key\":\"a\",\"value\":\"b\"}\n".repeat(1000);
    let compressed = gzip(rows.as_bytes());
    let expected = (rows.len() - compressed.len()) as u64;
    assert_eq!(added(compressed, Options::default()), expected);
    assert_eq!(added(rows.into(), Options::default()), 0);
    assert!(added((wide_table(1) + &"1,x\n".repeat(100)).into(), by("@row")) > 100_000);
}
