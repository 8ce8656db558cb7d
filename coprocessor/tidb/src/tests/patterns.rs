//! `LIKE` and regular expressions.
use super::string::{check, collated, nothing, number, string};
use super::*;

fn like(id: i32, subject: &str, pattern: &str) -> bool {
    let like = number("LikeSig", [text(subject), text(pattern), int(b'!'.into())]);
    evaluate(collated(id, like)).unwrap() == "1"
}

fn regexp(subject: &str, pattern: &str) -> tipb::Expr {
    number("RegexpLikeSig", [text(subject), text(pattern)])
}

fn replace(subject: &str, pattern: &str, replacement: &str) -> tipb::Expr {
    string("RegexpReplaceSig", [text(subject), text(pattern), text(replacement)])
}

/// Returns all words of up to `length` letters.
fn words(letters: &str, length: usize) -> Vec<String> {
    let tails = if length == 0 { Vec::new() } else { words(letters, length - 1) };
    let longer = tails.iter().flat_map(|tail| letters.chars().map(move |it| format!("{it}{tail}")));
    longer.chain([String::new()]).collect()
}

#[test]
fn like_agrees_with_its_definition() {
    fn matches(text: &[char], pattern: &[char]) -> bool {
        match (text, pattern) {
            (_, ['%', rest @ ..]) => (0..=text.len()).any(|at| matches(&text[at..], rest)),
            ([a, text @ ..], [b, rest @ ..]) => (a == b || *b == '_') && matches(text, rest),
            _ => text.is_empty() && pattern.is_empty(),
        }
    }
    for pattern in words("aé%_", 4) {
        for subject in words("aé", 3) {
            let expected =
                matches(&Vec::from_iter(subject.chars()), &Vec::from_iter(pattern.chars()));
            assert_eq!(like(46, &subject, &pattern), expected, "{subject} {pattern}");
        }
    }
}

#[test]
fn like_compares_single_characters_by_the_collation() {
    for (id, subject, pattern, expected) in [
        (46, "a%!", "a!%!", true),
        (46, "ab", "a!_", false),
        (46, "a ", "a", false),
        (46, "aba", "%ab%ba%", false),
        (224, "Crème brûlée", "c%EM%ULE_", true),
        (224, "ß", "ss", false),
        (224, "😀", "😁", false),
        (45, "😀", "😁", true),
        (28, "中a", "_A", true),
        (87, "中", "_", true),
        (249, "中", "___", true),
        (63, "中", "___", true),
    ] {
        assert_eq!(like(id, subject, pattern), expected, "{id} {subject} {pattern}");
    }
}

#[test]
fn regular_expressions_have_the_dialect_of_go() {
    for (pattern, accepted, rejected) in [
        (r"^\w\d\s$", "a1 ", "é1 "),
        (r"\ba", "éa", "ea"),
        (r#"{"a{,2}"#, r#"{"a{,2}"#, r#"{"a"#),
        (r"^a{2,3}?$", "aaa", "aaaa"),
        (r"^[][]+$", "[]", "a"),
        (r"^[\w-.]+$", "a-.", ","),
        (r"[a&&b-]", "&", "c"),
        (r"[^[:alpha:]\D]", "1", "a!"),
        (r"\<\Q.*\E\101\x42\x{e9}", "<.*ABé", "<xABé"),
        (r"\p{Han}\p{^Lu}\PL", "中a1", "中A1"),
        (r"(?i:é)(?P<1>b)", "Éb", "ÉB"),
        (r"(?ii)a(?i-i)b(?)", "Ab", "AB"),
        (r"^a(?i)+b", "aaB", "aAB"),
    ] {
        let found = [accepted, rejected].map(|it| evaluate(regexp(it, pattern)).unwrap());
        assert_eq!(found, ["1", "0"], "{pattern}");
    }
}

#[test]
fn options_choose_the_flags_and_the_match() {
    let flagged = |pattern, flags| number("RegexpLikeSig", [text("a\nB"), text(pattern), flags]);
    let (subject, digits) = (|| text("é12é345"), || text("[0-9]+"));
    check([
        (flagged("a.B", text("")), int(0)),
        (flagged("a.b", text("cis")), int(1)),
        (collated(224, flagged("^b", text("m"))), int(1)),
        (collated(224, flagged("b", text("ic"))), int(0)),
        (flagged("a", nothing()), nothing()),
        (string("RegexpSubstrSig", [subject(), digits(), int(3)]), text("2")),
        (string("RegexpSubstrSig", [subject(), digits(), int(1), int(i64::MAX)]), nothing()),
        (number("RegexpInStrSig", [subject(), digits(), int(2), int(2)]), int(5)),
        (number("RegexpInStrSig", [subject(), digits(), int(1), int(0), int(1)]), int(4)),
        (number("RegexpInStrSig", [subject(), digits(), null(code::BIGINT)]), nothing()),
        (
            string("RegexpReplaceSig", [subject(), digits(), text("-"), int(3), int(1)]),
            text("é1-é345"),
        ),
        (string("RegexpReplaceSig", [binary(b"\xffa\xfe"), text("a."), text("")]), binary(b"\xff")),
        (replace("éaab", "a*", "-"), text("-é-b-")),
        (replace("ab a", "(a)(b)?", r"\2\1\\$1\"), text(r"ba\$1 a\$1")),
    ]);
}

#[test]
fn bad_patterns_and_options_are_sql_errors() {
    for (expr, reason) in [
        (regexp("a", ""), "Empty pattern"),
        (regexp("a", "(a"), "missing closing ): `(a`"),
        (regexp("a", "[a-"), "missing closing ]: `[a-`"),
        (regexp("a", "a**"), "nested repetition"),
        (regexp("a", "a{1001}"), "repeat count"),
        (regexp("a", r"(a)\1"), "escape sequence"),
        (regexp("a", "(?=a)"), "Perl syntax"),
        (regexp("a", r"\p{Nothing}"), "not found"),
        (regexp("a", &("(".repeat(999) + &")".repeat(999))), "maximum number"),
        (replace("a", "(a)", r"\2"), "Substitution number"),
        (number("RegexpLikeSig", [text("a"), text("a"), text("x")]), "match type"),
        (number("RegexpInStrSig", [text("é"), text("a"), int(2)]), "out of bounds"),
        (number("RegexpInStrSig", [text("a"), text("a"), int(1), int(1), int(2)]), "return_option"),
    ] {
        let found = evaluate(expr);
        assert!(matches!(&found, Err(Error::Sql(1139, it)) if it.contains(reason)), "{found:?}");
    }
}

#[test]
fn a_text_that_overflows_the_cache_of_states_is_still_searched() {
    let (noise, tail) = (words("ab", 9).concat(), format!("a{}c", "b".repeat(30)));
    check([
        (regexp(&noise, "a[ab]{30}c"), int(0)),
        (regexp(&format!("{noise}{tail}"), "a[ab]{30}c"), int(1)),
        (replace(&format!("{noise}{tail}"), "a[ab]{30}c", ""), text(&noise)),
    ]);
}

#[test]
fn groups_cost_only_the_states_that_the_text_reaches() {
    let long = "a".repeat(20_000);
    check([(replace(&long, "^(.{0,1000}).*$", r"\1"), text(&long[..1000]))]);
}

#[test]
fn only_quadratic_searches_exceed_the_work_limit() {
    let long = "a".repeat(100_000);
    check([(replace(&long, "aaaa", ""), text(""))]);
    assert!(evaluate(replace(&long, "a*b|a", "")).unwrap_err().to_string().contains("work limit"));
}
