//! Arithmetic and casts, where the recorded answers do not reach: warnings, and TiDB's own rules.
use super::*;
use crate::types::flag;

fn unsigned(expr: tipb::Expr) -> tipb::Expr {
    typed(expr, |ty| ty.flag = flag::UNSIGNED)
}

#[test]
fn decimals_cross_the_limit_of_128_bits_in_both_directions() {
    let (max, above) = (&*i128::MAX.to_string(), &*(1_u128 << 127).to_string());
    for (name, a, b, expected) in [
        ("PlusDecimal", max, "1", above),
        ("MinusDecimal", above, "1", max),
        ("MinusDecimal", above, above, "0"),
        ("MinusDecimal", "0", &i128::MIN.to_string(), above),
        ("ModDecimal", &i128::MIN.to_string(), "-1", "0"),
        ("PlusDecimal", max, "0.25", &format!("{max}.25")),
        ("MultiplyDecimal", max, "-100", &format!("-{max}00")),
    ] {
        let result = evaluate(call(name, code::DECIMAL, [decimal(a), decimal(b)]));
        assert_eq!(result.unwrap(), expected, "{name} {a} {b}");
    }
}

#[test]
fn a_decimal_in_a_chunk_has_no_word_across_the_point() {
    let mut chunk = Vec::new();
    Decimal::parse(b"-12345678901.05").unwrap().0.encode_for_chunk(&mut chunk);
    let words = [12, 345_678_901, 50_000_000, 0, 0, 0, 0, 0, 0].map(u32::to_le_bytes);
    assert_eq!(chunk, [&[11, 2, 2, 1], words.as_flattened()].concat());
}

#[test]
fn results_and_warnings_follow_tidb() {
    let to_int = |from| call("CastStringAsInt", code::BIGINT, [from]);
    let to_decimal = |from| {
        typed(call("CastStringAsDecimal", code::DECIMAL, [from]), |ty| {
            (ty.flen, ty.decimal) = (3, 1)
        })
    };
    let zero = call("MinusDecimal", code::DECIMAL, [decimal("1.50"), decimal("1.5")]);
    let third = call("DivideDecimal", code::DECIMAL, [decimal("1"), decimal("3")]);
    let first = call("CoalesceTime", code::DATETIME, [datetime("2024-02-29")]);
    let in_tenths = typed(first, |ty| ty.decimal = 1);
    let cases: [(_, _, &[i32]); _] = [
        (call("IntDivideInt", code::BIGINT, [int(1), int(0)]), "NULL", &[1365]),
        (call("ModReal", code::DOUBLE, [real(1.0), real(0.0)]), "NULL", &[1365]),
        (call("MinusInt", code::BIGINT, [uint(1), uint(2)]), "-1", &[]),
        (to_int(text("18446744073709551615")), "-1", &[8030]),
        (to_int(text("18446744073709551616")), "-1", &[1292]),
        (unsigned(to_int(text("-1"))), "18446744073709551615", &[8031]),
        (unsigned(to_int(decimal("-1"))), "0", &[1292]),
        (unsigned(to_int(real(2.5))), "2", &[]),
        (call("CastDecimalAsString", code::VARCHAR, [zero]), "'0.00'", &[]),
        (call("CastDecimalAsReal", code::DOUBLE, [third]), "0.3333", &[]),
        (call("CastDurationAsInt", code::YEAR, [duration("01:02:03")]), "2004", &[]),
        (call("CastTimeAsString", code::VARCHAR, [in_tenths]), "'2024-02-29 00:00:00.0'", &[]),
        (to_int(json("null")), "0", &[1292]),
        (to_decimal(text("x")), "0.0", &[1292]),
        (to_decimal(text("1.25")), "1.3", &[1292]),
        (to_decimal(text("99.99")), "99.9", &[1690]),
        (to_decimal(real(1e100)), "99.9", &[1292, 1690]),
        (
            typed(call("CastJsonAsString", code::VAR_STRING, [json("1234")]), |ty| ty.flen = 2),
            "'12'",
            &[1406],
        ),
    ];
    for (case, (expr, result, warnings)) in cases.into_iter().enumerate() {
        assert_eq!(evaluate_with_warnings(expr), (result.into(), warnings.into()), "case {case}");
    }
}

#[test]
fn a_strict_update_fails_although_tidb_sends_no_sql_mode() {
    let in_update =
        |expr| evaluate_in(tipb::DagRequest { flags: 1 << 4, ..Default::default() }, expr);
    let quotient = in_update(call("DivideReal", code::DOUBLE, [real(1.0), real(0.0)]));
    assert!(matches!(quotient, Err(Error::Sql(1365, _))));
    let time = in_update(call("CastStringAsTime", code::DATE, [text("never")]));
    assert!(matches!(time, Err(Error::Sql(1292, _))));
}

#[test]
fn a_constant_may_be_of_another_kind_than_its_type() {
    let as_bits = typed(binary(&[1, 0]), |ty| (ty.tp, ty.flen) = (code::BIT.into(), 16));
    assert_eq!(evaluate(call("EQInt", code::BIGINT, [as_bits, int(256)])).unwrap(), "1");
    let as_decimal = typed(int(-2), |ty| ty.tp = code::DECIMAL.into());
    let sum = call("PlusDecimal", code::DECIMAL, [as_decimal, decimal("0.5")]);
    assert_eq!(evaluate(sum).unwrap(), "-1.5");
}
