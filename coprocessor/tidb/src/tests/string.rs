//! String functions, hashes and UUIDs.
use super::*;

pub(super) fn string<const N: usize>(name: &str, arguments: [tipb::Expr; N]) -> tipb::Expr {
    collated(46, call(name, code::VARCHAR, arguments))
}

pub(super) fn number<const N: usize>(name: &str, arguments: [tipb::Expr; N]) -> tipb::Expr {
    collated(46, call(name, code::BIGINT, arguments))
}

pub(super) fn collated(id: i32, expr: tipb::Expr) -> tipb::Expr {
    typed(expr, |ty| ty.collate = -id)
}

fn in_charset(name: &str, expr: tipb::Expr) -> tipb::Expr {
    typed(expr, |ty| ty.charset = name.to_owned())
}

/// Compares each result with a constant.
#[track_caller]
pub(super) fn check(cases: impl IntoIterator<Item = (tipb::Expr, tipb::Expr)>) {
    for (at, (expr, expected)) in cases.into_iter().enumerate() {
        assert_eq!(evaluate(expr), Ok(evaluate(expected).unwrap()), "case {at}");
    }
}

pub(super) fn nothing() -> tipb::Expr {
    null(code::VARCHAR)
}

#[test]
fn text_is_measured_in_characters_and_binary_strings_in_bytes() {
    check([
        (number("Length", [text("né")]), int(3)),
        (number("BitLength", [text("né")]), int(24)),
        (number("CharLengthUTF8", [text("né")]), int(2)),
        (number("CharLengthUTF8", [binary(b"\xe4\xb8!")]), int(3)),
        (number("ASCII", [text("é")]), int(0xc3)),
        (number("ASCII", [text("")]), int(0)),
        (string("ReverseUTF8", [text("né")]), text("én")),
        (string("Reverse", [text("né")]), binary(b"\xa9\xc3n")),
        (string("RightUTF8", [text("né"), int(1)]), text("é")),
        (string("Right", [text("né"), int(1)]), binary(b"\xa9")),
        (string("Right", [text("né"), int(i64::MAX)]), text("né")),
        (string("Right", [text("né"), int(i64::MIN)]), text("")),
        (string("Substring2Args", [text("été"), int(3)]), text("té")),
        (string("Substring2ArgsUTF8", [text("été"), int(3)]), text("é")),
        (string("Substring3Args", [text("été"), int(-3), int(1)]), text("t")),
    ]);
    let cases = [
        (1, 2, "ét"),
        (-2, 9, "té"),
        (0, 2, ""),
        (4, 1, ""),
        (-4, 9, ""),
        (2, -1, ""),
        (i64::MIN, i64::MIN, ""),
    ];
    check(cases.map(|(position, length, expected)| {
        (string("Substring3ArgsUTF8", [text("été"), int(position), int(length)]), text(expected))
    }));
}

#[test]
fn strings_are_rewritten() {
    check([
        (string("UpperUTF8", [text("größe")]), text("GRÖßE")),
        (string("UpperUTF8", [in_charset("gbk", text("aéβ"))]), text("AéΒ")),
        (string("LowerUTF8", [text("Ab")]), text("ab")),
        (string("Lower", [binary(b"Ab")]), text("Ab")),
        (string("LTrim", [text("  \ta ")]), text("\ta ")),
        (string("RTrim", [text(" a\t  ")]), text(" a\t")),
        (string("Replace", [text("aaaA"), text("aa"), text("é")]), text("éaA")),
        (string("Replace", [text("a"), text(""), text("b")]), text("a")),
        (string("HexStrArg", [text("\né")]), text("0AC3A9")),
        (string("HexIntArg", [int(-2)]), text("FFFFFFFFFFFFFFFE")),
        (string("Space", [int(2)]), text("  ")),
        (string("Space", [int(-2)]), text("")),
    ]);
}

#[test]
fn each_function_of_a_list_has_its_own_rule_for_null() {
    check([
        (string("Concat", [text("a"), text("b")]), text("ab")),
        (string("Concat", [text("a"), nothing()]), nothing()),
        (string("ConcatWS", [text("-"), nothing(), text(""), text("b")]), text("-b")),
        (string("ConcatWS", [nothing(), text("b")]), nothing()),
        (string("Elt", [int(2), nothing(), text("b")]), text("b")),
        (string("Elt", [int(0), text("a")]), nothing()),
        (string("Elt", [int(-1), text("a")]), nothing()),
        (number("FieldInt", [null(code::BIGINT), null(code::BIGINT)]), int(0)),
        (number("FieldReal", [real(0.5), real(1.0), real(0.5)]), int(2)),
        (collated(224, number("FieldString", [text("ß"), nothing(), text("SS")])), int(2)),
        (collated(28, number("Strcmp", [text("中"), text("啊")])), int(1)),
    ]);
}

#[test]
fn huge_results_are_not_built() {
    let spaces = |count| string("Space", [int(count)]);
    assert_eq!(evaluate_with_warnings(spaces(i64::MAX)), ("NULL".to_owned(), vec![1301]));
    assert_eq!(evaluate_with_warnings(spaces(17 << 20)), ("NULL".to_owned(), vec![]));
    assert!(matches!(evaluate(spaces(i64::MAX)), Err(Error::Sql(1301, _))));
    let squared = string("Replace", [spaces(1 << 20), text(" "), spaces(1 << 20)]);
    assert!(evaluate(squared).unwrap_err().to_string().contains("work limit"));
}

#[test]
fn conversions_reject_what_the_character_set_lacks() {
    let encode = |name, from| string("ToBinary", [in_charset(name, text(from))]);
    let decode = |name, from: &[u8]| in_charset(name, string("FromBinary", [binary(from)]));
    check([
        (encode("gbk", "a中"), binary(b"a\xd6\xd0")),
        (decode("gb18030", b"\x81\x30\x89\x38\xd6\xd0"), text("ß中")),
        (decode("latin1", b"\xff"), binary(b"\xff")),
    ]);
    let message = "Invalid gbk character string: 'C39F'";
    assert_eq!(evaluate(encode("gbk", "aß")), Err(Error::Sql(1300, message.to_owned())));
    for (name, bytes, shown) in [
        ("gbk", &b"\x81\x30\x89\x38"[..], r"\x810\x898"),
        ("gb18030", b"\x80a", r"\x80a"),
        ("gb18030", b"\xd6", r"\xD6"),
        ("ascii", b"\xc3\xa9", r"\xC3\xA9"),
        ("utf8mb4", b"abcdef\xff", "abcdef..."),
    ] {
        let message = format!("Cannot convert string '{shown}' from binary to {name}");
        assert_eq!(evaluate(decode(name, bytes)), Err(Error::Sql(3854, message)));
    }
}

#[test]
fn hashes_and_compressed_lengths() {
    check([
        (string("MD5", [text("abc")]), text("900150983cd24fb0d6963f7d28e17f72")),
        (string("SHA1", [text("abc")]), text("a9993e364706816aba3e25717850c26c9cd0d89d")),
        (number("CRC32", [text("123456789")]), int(0xcbf4_3926)),
    ]);
    let length =
        |bytes: &[u8]| evaluate_with_warnings(number("UncompressedLength", [binary(bytes)]));
    assert_eq!(length(b"\x01\x01\0\0x"), ("257".to_owned(), vec![]));
    assert_eq!(length(b"\x01\x01\0\0"), ("0".to_owned(), vec![1259]));
    assert_eq!(length(b""), ("0".to_owned(), vec![]));
}

#[test]
fn uuids_have_a_version_and_may_have_a_time() {
    let time =
        |uuid| typed(call("UUIDTimestamp", code::DECIMAL, [text(uuid)]), |ty| ty.decimal = 6);
    let (new, instant) = (|| string("UUID", []), || decimal("1645557742.000000"));
    check([
        (time("C232AB00-9414-11EC-8000-000000000001"), instant()),
        (time("{1ec9414c-232a-6b00-8000-000000000001}"), instant()),
        (time("017f22e279b070008000000000000001"), instant()),
        (time("urn:uuid:017f22e2-79b0-4000-8000-000000000001"), nothing()),
        (number("UUIDVersion", [new()]), int(1)),
        (number("EQString", [new(), new()]), int(0)),
    ]);
    for bad in ["", "017f22e2+79b0-4000-8000-000000000001", "g17f22e279b070008000000000000001"] {
        assert!(matches!(evaluate(time(bad)), Err(Error::Sql(1411, _))), "{bad}");
    }
}

#[test]
fn a_cast_counts_characters_in_every_character_set() {
    for charset in ["utf8mb4", "latin1", "ascii"] {
        let cast = typed(call("CastStringAsString", code::VARCHAR, [text("éa")]), |ty| {
            (ty.flen, ty.charset) = (1, charset.to_owned());
        });
        assert_eq!(evaluate_with_warnings(cast), (r"'\xc3\xa9'".to_owned(), vec![1406]));
    }
}
