//! Mathematical functions, and those of vectors.
use super::*;

#[test]
fn floats_round_halves_to_even_and_decimals_away_from_zero() {
    check("RoundReal", code::DOUBLE, [real(2.5)], "2");
    check("RoundDec", code::DECIMAL, [decimal("-2.5")], "-3");
    check("CeilDecToDec", code::DECIMAL, [decimal("-0.25")], "0");
    check("CeilDecToInt", code::BIGINT, [decimal("7.01")], "8");
    check("FloorDecToInt", code::BIGINT, [decimal("-7.01")], "-8");
    check("FloorIntToDec", code::DECIMAL, [uint(u64::MAX)], "18446744073709551615");
    check("AbsDecimal", code::DECIMAL, [decimal("-1.50")], "1.50");
    check("Sign", code::BIGINT, [real(-0.0)], "0");
}

#[test]
fn an_argument_out_of_range_gives_null_and_a_result_out_of_range_fails() {
    check("Sqrt", code::DOUBLE, [real(-4.0)], "NULL");
    check("Acos", code::DOUBLE, [real(1.5)], "NULL");
    for name in ["Log1Arg", "Log2", "Log10"] {
        check(name, code::DOUBLE, [real(0.0)], "NULL, warning 3020");
        check(name, code::DOUBLE, [real(1.0)], "0");
    }
    for base in [-2.0, 0.0, 1.0] {
        check("Log2Args", code::DOUBLE, [real(base), real(8.0)], "NULL, warning 3020");
    }
    check("Log2", code::DOUBLE, [real(0.125)], "-3");
    check("AbsInt", code::BIGINT, [int(i64::MIN)], "error 1690");
    check("Exp", code::DOUBLE, [real(710.0)], "error 1690");
    check("Cot", code::DOUBLE, [real(0.0)], "error 1690");
    check("Pow", code::DOUBLE, [real(-8.0), real(0.5)], "error 1690");
}

#[test]
fn a_seed_gives_the_random_number_of_mysql() {
    check("RandWithSeedFirstGen", code::DOUBLE, [int(3)], "0.9057697559760601");
    check("RandWithSeedFirstGen", code::DOUBLE, [null(code::BIGINT)], "0.15522042769493574");
}

#[test]
fn a_negative_base_stands_for_a_signed_number() {
    for (digits, from, to, expected) in [
        (" +zz!", 36, 10, "'1295'"),
        ("1012", 2, 16, "'5'"),
        ("x", 10, 2, "'0'"),
        ("-2", 10, 16, "'FFFFFFFFFFFFFFFE'"),
        ("-255", 10, -16, "'-FF'"),
        ("ffffffffffffffff", -16, 16, "'7FFFFFFFFFFFFFFF'"),
        ("10000000000000000", 16, 10, "error 1690"),
        ("1", 37, 10, "NULL"),
        ("1", 10, i64::MIN, "NULL"),
    ] {
        check("Conv", code::VARCHAR, [text(digits), int(from), int(to)], expected);
    }
}

#[test]
fn vectors_of_one_size_have_distances() {
    for (name, other, expected) in [
        ("VecL1DistanceSig", "[4,-2]", "7"),
        ("VecL2DistanceSig", "[4,-2]", "5"),
        ("VecNegativeInnerProductSig", "[4,3]", "-10"),
        ("VecCosineDistanceSig", "[-2,-4]", "2"),
        ("VecCosineDistanceSig", "[0,0]", "NULL"),
        ("VecL2DistanceSig", "[1]", "error 1105"),
    ] {
        check(name, code::DOUBLE, [vector("[1,2]"), vector(other)], expected);
    }
    check("VecL2NormSig", code::DOUBLE, [vector("[5,12]")], "13");
    check("VecDimsSig", code::BIGINT, [vector("[]")], "0");
    check("VecAsTextSig", code::VARCHAR, [vector("[0.1, 2e3]")], "'[0.1,2000]'");
}
