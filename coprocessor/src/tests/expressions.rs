//! What expressions mean, and which are rejected.
use super::{Table, select};

const DOCUMENT: &str = r#"{"n": 7, "price": 19.90, "name": "Zoë", "on": true, "none": null, "a-b": 1,
    "twice": 1, "twice": 2, "t\u0061b": "a\tb", "half": "\ud800", "huge": 1e999, "big": 9223372036854775808,
    "tags": [ "x y", "b\" \\", 3 ], "user": {"address": {"city": "Oslo"}},
    "items": [{"n": 1, "parts": [5]}, {"n": 8, "parts": []}, {}]}"#;

/// Each line has an expression, ` => `, and its value or error.
fn check(document: impl Into<Vec<u8>>, cases: &str) {
    let table = Table::of([document]);
    let differs = |line: &str| {
        let (expression, expected) = line.trim().split_once(" => ")?;
        let actual = table.query(&select(expression));
        let actual = actual.replace(&format!("PLAN_INVALID: in `{expression}`: "), "");
        (actual != expected).then(|| format!("{expression} => {actual}\n"))
    };
    let wrong: String = cases.lines().filter_map(differs).collect();
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn fields_are_read_from_documents() {
    check(
        DOCUMENT,
        r#"
        key => 'k00000'
        json.price => 19.9
        json['a-b'] => 1
        json.twice => 2
        size(json.tab) => 3
        json.half => null
        json.huge => null
        json.tags => ["x y","b\" \\",3]
        json.tags[2] => 3
        json.tags[3] => null
        json.tags[-1] => null
        json.user.address.city => 'Oslo'
        json.user['add' + 'ress'] => {"city":"Oslo"}
        json.name.first => null
        has(json.n) && !has(json.none) && !has(json.user.phone) => true
        size(json.user) + size(json.items) => 4
    "#,
    );
    check(r#"{"n": 7} and more"#, "json.n => null \n json => null \n size(value) => 17");
    check(
        &b"{\"n\": 7, \"s\": \"\xff\"}"[..],
        "json.n => null \n json => null \n size(value) => 18",
    );
    check("\u{feff}{\"n\": 7}", "json.n => 7 \n json => {\"n\":7} \n size(value) => 9");
    check(" 12.50 ", "json * 2 => 25 \n json.n => null");
}

#[test]
fn numbers_are_exact() {
    check(
        DOCUMENT,
        r#"
        0.1 + 0.2 == 0.3 => true
        json.price * 100 == 1990 => true
        .5 + 1e-3 => 0.501
        json.n / 2 => 3.5
        2 / 3 => 0.66666666666666666667
        -2 / 3e30 => -0.00000000000000000000000000000066666666666666666667
        -json.n % 4 => -3
        json.price % -2 => 1.9
        json.big % 10 => 8
        -9223372036854775808 % -1 => 0
        json.big - 1 => 9223372036854775807
        18446744073709551615u + 1 => 18446744073709551616
        int(-json.price) => -19
        int('007') + decimal('0.12345678901234567890123') => 7.12345678901234567890123
        int('seven') => null
        decimal('1e-9223372036854775807') => null
        9223372036854775807 + 1 => QUERY_FAILED: integer overflow at key "k00000"
        int(json.big) => QUERY_FAILED: integer overflow at key "k00000"
        1 / (json.n - 7.0) => QUERY_FAILED: division by zero at key "k00000"
        1e300 * 1e300 => QUERY_FAILED: a result has more than 400 digits before or after the decimal point at key "k00000"
    "#,
    );
}

#[test]
fn missing_and_ill_typed_values_are_null() {
    check(
        DOCUMENT,
        r#"
        json.missing + 1 => null
        json.name < 1 => null
        json.name != 1 => null
        json.none == json.missing => null
        json.missing == null && null != json.n => true
        !json.n => null
        json.missing > 1 || json.on => true
        json.missing > 1 || !json.on => null
        json.missing > 1 && !json.on => false
        json.missing ? 1 : 2 => 2
        json.missing in [1, 2] => null
        json.name in [1, 2] => null
        json.n in ['a', 7.0, -1] => true
        false && 1 / 0 == 1 => false
        json.on ? 1 : 1 / 0 => 1
    "#,
    );
}

#[test]
fn strings_and_arrays_have_functions() {
    check(
        DOCUMENT,
        r#"
        json.name.upperAscii() + string(json.price) => 'ZOë19.9'
        json.name.size() => 3
        (json.name + '!').indexOf('!') => 3
        json.name.substring(1, 9) + json.name.substring(2) => 'oëë'
        json.name.substring(2, 1) => ''
        json.name.startsWith('Z') && json.name.endsWith('ë') && !json.name.contains('x') => true
        json.name.matches('(?i)^zO\\W$') && key.matches(r'^[\w.]{3,64}$') => true
        'naïve idea'.matches(r'\bidea\b') && 'a\\b'.matches(r'a\\b') => true
        json.n.matches('7') => null
        3 in json.tags && 'address' in json.user && !('x' in json.tags) => true
        json.items.exists(item, item.n > json.n) => true
        json.items.all(item, item.n > 0) => null
        json.items.exists(json, json.parts.exists(part, part == json.n + 4)) => true
        json.user.all(x, true) => null
    "#,
    );
}

#[test]
fn mistakes_are_explained() {
    check(
        "{}",
        r#"
        age > 1 => unknown name `age`; write `json.age` for a field, or `'age'` for a string
        value.age => `value` is a string and has no fields; write `json.age`
        SUM(json.a) => `SUM` is an aggregate; use it in `agg`
        true AND false => syntax error at column 6: unexpected 'AND'; use `&&`
        json.a = 1 => syntax error at column 8: unexpected '='; use `==`
        json.a + => syntax error at column 9: the expression is incomplete
        size() => wrong number of arguments for `size`
        [1] => a list is allowed only after `in`
        1 in [key] => the list after `in` may contain only literals
        json.a.map(x, x) => of the macros, only `has`, `exists` and `all` are supported
        key.matches(value) => the pattern of `matches` must be a string literal
        key.matches('(?i)[a][b][c][d][e][f][g][h][i]') => patterns with `(?i)` may have at most 8 character classes; use `lowerAscii` instead
        key.matches('[a][b][c][d][e][f][g][h]?i[j]') => false
        key.matches('(') => invalid regular expression: unclosed group
        key.matches(r'\pL{999}') => invalid regular expression: heap usage during NFA compilation exceeded limit of 262144
        0.12345678901234567890123 => 0.12345678901234567890123 has too many digits for a literal; write decimal('0.12345678901234567890123')
    "#,
    );
}

#[test]
fn a_field_that_needs_quotes_is_shown_with_them() {
    let advice =
        "a field needs quotes unless its name has only ASCII letters, digits and `_`; write";
    check(
        "{}",
        &format!(
            "json.first-name => {advice} `json['first-name']`
            json.größe => {advice} `json['größe']`
            json.user.first-name.startsWith('A') => {advice} `json.user['first-name']`
            json.check-in > json.a-json.2nd => {advice} `json['check-in']` and `json['2nd']`
            json.a-1 > age => unknown name `age`; write `json.age` for a field, or `'age'` for a string
            json.a-json.b => null"
        ),
    );
}

/// A stack overflow would end the process. Test threads have as much stack as the server's.
#[test]
fn deep_expressions_are_rejected() {
    let table = Table::of(["{}"]);
    let shapes = [
        ("", "1", "+1"),
        ("", "json", ".a"),
        ("", "json", "[0]"),
        ("(1+", "1", ")"),
        ("[", "1", "]"),
        ("!-", "1", ""),
        ("size(", "1", ")"),
        ("1?1:", "1", ""),
        ("", "json", ".filter(a,b)"),
        ("json.all(a,", "1", ")"),
        ("{1:", "1", "}"),
    ];
    for ((before, middle, after), depth) in
        shapes.into_iter().flat_map(|it| [(it, 60), (it, 250), (it, 1300)])
    {
        let expression = format!("{}{middle}{}", before.repeat(depth), after.repeat(depth));
        for expression in [format!("json.filter({expression}, 1)"), expression] {
            let result = table.query(&select(&expression));
            assert!(result.starts_with("PLAN_INVALID"), "{expression}: {result}");
        }
    }
}

#[test]
fn the_work_for_one_row_is_limited() {
    let too_costly =
        "PLAN_TOO_COSTLY: the expressions exceed the work limit for one row at key \"k00000\"";
    let numbers = format!("[{}0]", "0,".repeat(1000));
    check(numbers, &format!("json.all(a, json.all(b, json.all(c, true))) => {too_costly}"));
    check(
        format!("[{}1]", "1,".repeat(4000)),
        &format!("json.exists(x, 0 in json) => {too_costly}"),
    );
    // Each position of this text leads to a new state of the DFA.
    let bits: String =
        (0..20_000_u32).map(|i| format!("{:b}", i.wrapping_mul(2_654_435_761))).collect();
    check(
        bits,
        &format!("value.matches('1[01]{{30}}x') => {too_costly} \n value.matches('x') => false"),
    );
}
