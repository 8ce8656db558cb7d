//! A query uses an index only if that costs less than scanning.
use super::*;

async fn count(gateway: &Gateway, filter: &str) -> Value {
    let answer = explained(gateway, &json!({ "where": filter, "agg": [{ "count": {} }] })).await;
    json!([answer["rows"][0][0], answer["explain"]["index"]])
}

#[actix_web::test]
async fn an_index_is_given_up_once_it_matches_too_much() {
    let documents = (0..5000).map(|i| json!({ "n": i * 7919 % 5000 }));
    let gateway = indexed(Config::default(), documents).await;
    assert_eq!(count(&gateway, "json.n > 300").await, json!([4699, null]));
    assert_eq!(count(&gateway, "json.n < 1500").await, json!([1500, null]));
    assert_eq!(count(&gateway, "json.n < 200").await, json!([200, "n"]));
    assert_eq!(count(&gateway, "json.n < 200 && json.m == null").await, json!([200, "n"]));

    for (filter, index) in [("json.n % 20 == 0", json!("n")), ("json.n % 500 == 0", Value::Null)] {
        let body = json!({ "where": filter, "order_by": "json.n", "limit": 10 });
        let answer = explained(&gateway, &body).await;
        assert_eq!(answer["rows"].as_array().unwrap().len(), 10);
        assert_eq!(answer["explain"]["index"], index, "{filter}");
    }
}

#[actix_web::test]
async fn an_index_is_kept_if_documents_are_large_or_a_scan_is_not_allowed() {
    for (bytes, max_rows, index) in [(1, 1000, None), (3000, 1000, Some("n")), (1, 500, Some("n"))]
    {
        let mut config = Config::default();
        config.limits.query_rows = max_rows;
        let documents = (0..600).map(|n| json!({ "n": n, "text": "x".repeat(bytes) }));
        let gateway = indexed(config, documents).await;
        assert_eq!(count(&gateway, "json.n < 200").await, json!([200, index]));
    }
}
