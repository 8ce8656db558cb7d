//! Random tables and requests, with the answers of a real TiKV. `docs/TIDB.md` says how to record them again.
use super::*;
use base64::prelude::{BASE64_STANDARD, Engine};
use tipb::analyze_req::AnalyzeType;

#[derive(Clone)]
struct Case {
    line: usize,
    kind: i64,
    request: Vec<u8>,
    pairs: Vec<Pair>,
    response: Vec<u8>,
}

fn cases() -> Vec<Case> {
    let (mut pairs, mut cases) = (Vec::<Pair>::new(), Vec::new());
    let bytes = |text| BASE64_STANDARD.decode(text).unwrap();
    for (line, text) in (1..).zip(include_str!("recorded.txt").lines()) {
        match Vec::from_iter(text.split(' '))[..] {
            ["row", key, value] => pairs.push((bytes(key), bytes(value))),
            ["request", kind, prefix, request, response] => {
                let (prefix, kind) = (bytes(prefix), kind.parse().unwrap());
                let pairs =
                    pairs.iter().filter(|(key, _)| key.starts_with(&prefix)).cloned().collect();
                cases.push(Case {
                    line,
                    kind,
                    request: bytes(request),
                    pairs,
                    response: bytes(response),
                });
            }
            _ => panic!("line {line} is not valid"),
        }
    }
    cases
}

/// Sorts the rows if they come from a hash aggregation.
fn rows_in(request: &[u8], response: &[u8]) -> Vec<String> {
    if tipb::SelectResponse::decode(response).unwrap().error.is_some() {
        return vec!["an SQL error".to_owned()];
    }
    let request = tipb::DagRequest::decode(request).unwrap();
    let mut rows = Vec::from_iter(
        values_in(response).chunks(request.output_offsets.len()).map(|it| it.join(" | ")),
    );
    let last = tipb::Executor::decode(request.executors.last().unwrap().clone()).unwrap();
    if last.tp() == ExecType::TypeAggregation {
        rows.sort();
    }
    rows
}

/// Sorts what has no order, and removes what is random.
fn statistics_in(request: &[u8], response: &[u8]) -> String {
    let mut all = match tipb::AnalyzeReq::decode(request).unwrap().tp() {
        AnalyzeType::TypeMixed => Message::decode(response).unwrap(),
        AnalyzeType::TypeIndex | AnalyzeType::TypeCommonHandle => tipb::AnalyzeMixedResp {
            index_resp: Message::decode(response).ok(),
            columns_resp: None,
        },
        _ => tipb::AnalyzeMixedResp {
            columns_resp: Message::decode(response).ok(),
            index_resp: None,
        },
    };
    let (index, columns) =
        (all.index_resp.get_or_insert_default(), all.columns_resp.get_or_insert_default());
    index.cms.iter_mut().for_each(|it| it.top_n.sort_by_key(|top| top.data.clone()));
    let rows = columns.row_collector.get_or_insert_default();
    for sample in &mut rows.samples {
        *sample =
            encoded(tipb::RowSample { weight: 0, ..Message::decode(sample.clone()).unwrap() });
    }
    rows.samples.sort();
    let sketches =
        index.collector.iter_mut().chain(&mut columns.collectors).flat_map(|it| &mut it.fm_sketch);
    sketches.chain(&mut rows.fm_sketch).for_each(|it| it.hashset.sort());
    format!("{all:?}")
}

#[test]
fn the_answers_equal_those_of_tikv() {
    let cases = cases();
    assert!(cases.len() > 300);
    let mut differences = Vec::new();
    for Case { line, kind, request, pairs, response } in cases {
        let ours = match run(kind, request.clone().into(), pairs.iter().collect()) {
            Ok(response) => response,
            Err(error @ Error::Sql(..)) => error.response(),
            Err(error) => {
                differences.push(format!("line {line}: {error}"));
                continue;
            }
        };
        let describe = |response: &[u8]| match kind {
            DAG => rows_in(&request, response),
            104 => vec![statistics_in(&request, response)],
            _ => vec![format!("{:?}", tipb::ChecksumResponse::decode(response))],
        };
        let (ours, theirs) = (describe(&ours), describe(&response));
        if ours != theirs {
            differences.push(format!("line {line}: {ours:?}, but TiKV has {theirs:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn fuzz_the_requests_and_rows_of_tidb() {
    let count = std::env::var("PROPTEST_CASES").map_or(8000, |it| it.parse().unwrap());
    let mut below = random_below();
    let mut answered = 0;
    for Case { kind, mut request, mut pairs, .. } in cases().into_iter().cycle().take(count) {
        pairs.truncate(3);
        for _ in 0..=below(3) {
            let (row, choice) = (below(pairs.len()), below(8));
            let bytes = match choice {
                0..4 => &mut request,
                4 => &mut pairs[row].0,
                _ => &mut pairs[row].1,
            };
            let position = below(bytes.len());
            bytes[position] =
                [0, 1, 0x7f, 0x80, 0xff, below(256) as u8, bytes[position] ^ 1 << below(8)]
                    [below(7)];
        }
        answered += usize::from(run(kind, request.into(), pairs.iter().collect()).is_ok());
    }
    assert!(answered > count / 10, "only {answered} damaged requests got far");
}
