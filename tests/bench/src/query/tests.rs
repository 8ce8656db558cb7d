//! Tests of the query benchmark that need no cluster.
use super::*;

#[test]
fn half_of_the_orders_fall_into_thirty_groups() {
    assert!((0..2000).all(|id| (130..=200).contains(&orders::document(id).len())));
    let totals = orders::expected(2000);
    assert_eq!(totals.len(), 30);
    assert!((900..1100).contains(&totals.values().map(|(count, _)| count).sum::<u64>()));
}

#[tokio::test]
async fn sqlite_computes_the_expected_totals() {
    let mut python = Python::start("python3".as_ref(), "unused").unwrap();
    python.load(500).await.unwrap();
    assert_eq!(python.ask(Contender::Sqlite).await.unwrap().totals, orders::expected(500));
}

#[test]
fn the_goals_are_judged_without_the_result_cache() {
    let round = |seconds, bytes| {
        vec![Cost { seconds, server_cpu_seconds: seconds, client_cpu_seconds: 1.0, bytes }]
    };
    let costs = [
        (Contender::Query, round(1.0, 10.0)),
        (Contender::WarmQuery, round(0.1, 10.0)),
        (Contender::CachedQuery, round(0.001, 10.0)),
        (Contender::RustScan, round(5.0, 2000.0)),
        (Contender::PythonScan, round(25.0, 2000.0)),
    ];
    let explain =
        r#"[{"tasks":1,"regions":1,"bytes_scanned":1,"bytes_received":1,"executors":[]}]"#;
    let explanations = serde_json::from_str(explain).unwrap();
    let text = Results { costs: costs.into(), explanations, ..Results::default() }.markdown();
    let row = "no caches | `scan` in Rust | 5.00× (goal of 20× missed) | 3.00× | 200× (goal of 100× met) |";
    assert!(text.contains(row), "{text}");
}
