//! Calls every function that TiDB can push down.
use super::*;
use troupe_types::Code;

/// The numbers of the signatures that `scalarExprSupportedByTiKV` admits in TiDB 2f9776e8e7.
const PUSHED: &str = "
    1-7 10-16 20-26 30-36 40-46 50-56 60-66 100-106 110-116 120-126 130-136 140-146 150-156
    160-166 200-201 203-205 207-216 218 223-226 2101-2114 2121-2123 2131-2134 2136-2152 3101-3116
    3118-3127 3129-3130 3142-3147 4001-4007 4101-4114 4201-4214 4310 4313 4315 4317 4319 4504 4507
    4510 4569 4576-4577 5001-5013 5015 5024 5026-5027 5029 5110 5112-5117 5146-5148 5151-5155 5183
    5188 6001 6003 6012-6018 6022-6026 6028-6029 6033-6034 6066-6067 6069-6070 6075 6088-6089
    6092-6106 6108-6126 6128-6151 7001 7003 7005-7007 7009 7013-7015 7020-7021 7026 7029 7034 7042
    7044-7048 7051-7056 7063-7066 7071-7072";

const RESULTS: [u8; 8] = [
    code::BIGINT,
    code::VARCHAR,
    code::DOUBLE,
    code::DECIMAL,
    code::DATETIME,
    code::DURATION,
    code::JSON,
    code::VECTOR,
];

fn pushed() -> impl Iterator<Item = i32> {
    PUSHED.split_whitespace().flat_map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        first.parse().unwrap()..=last.parse().unwrap()
    })
}

fn request(sig: i32, tp: u8, children: Vec<Bytes>) -> tipb::DagRequest {
    let expr = tipb::Expr { sig, children, ..leaf(ExprType::ScalarFunc, tp, &[]) };
    tipb::DagRequest { flags: SELECT, ..dag(code::BIGINT, [projection(expr)]) }
}

/// Returns the result types and the numbers of arguments that compile.
fn shapes(sig: i32) -> Vec<(u8, usize)> {
    let all = RESULTS.into_iter().flat_map(|tp| (0..5).map(move |arity| (tp, arity)));
    let null = encoded(null(code::NULL));
    all.filter(|(tp, arity)| run_on(request(sig, *tp, vec![null.clone(); *arity]), &[]).is_ok())
        .collect()
}

#[test]
fn every_pushed_signature_has_a_kernel_that_survives_extreme_arguments() {
    let rounds = std::env::var("PROPTEST_CASES").map_or(20, |it| it.parse().unwrap());
    // The compiler converts a constant to whatever kind the function takes.
    let mut extremes = vec![
        null(code::NULL),
        uint(u64::MAX),
        binary(b"\xff\0"),
        vector("[]"),
        vector("[3e38]"),
        json(r#"[{"a": 1}, []]"#),
        duration("-838:59:59"),
    ];
    extremes.extend([0, 1, -1, 36, i64::MIN, i64::MAX].map(int));
    extremes.extend([f64::MAX, -f64::MIN_POSITIVE, 0.5].map(real));
    extremes.extend(["9".repeat(81), format!("-0.{}", "9".repeat(81))].map(|it| decimal(&it)));
    extremes.extend(["", "é😀", "$[0]", "%U%x%j%", "YEAR", "DAY_MICROSECOND"].map(text));
    extremes.extend(["0000-00-00", "2024-00-00", "9999-12-31 23:59:59.999999"].map(datetime));
    let extremes = Vec::from_iter(extremes.into_iter().map(encoded));
    let (mut below, mut answered) = (random_below(), 0);
    for sig in pushed() {
        let shapes = shapes(sig);
        assert!(!shapes.is_empty(), "the signature {sig} has no kernel");
        for _ in 0..rounds {
            let (tp, arity) = shapes[below(shapes.len())];
            let arguments = (0..arity).map(|_| extremes[below(extremes.len())].clone()).collect();
            let result = run_on(request(sig, tp, arguments), &[vec![datum::NULL]]);
            assert!(
                !matches!(result, Err(Error::Refused(Code::NotSupported, _))),
                "{sig}: {result:?}"
            );
            answered += usize::from(result.is_ok());
        }
    }
    assert!(answered > pushed().count() * rounds / 2, "only {answered} calls had a result");
}
