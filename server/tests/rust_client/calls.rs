//! Uses every call against a healthy node.
use crate::{Nodes, keys, number};
use futures::{FutureExt, StreamExt, TryStreamExt};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use troupe::http::ApiRequest;
use troupe::{
    Builder, Change, Client, Code, Condition, Error, EventKind, Index, Is, Query, Scan, Step,
    StepResult, Take, Txn, TxnOptions, Watch,
};

async fn greet(urls: &str) -> troupe::Result<String> {
    let db = troupe::Client::new(urls)?;
    db.put("greeting", "hello").await?;
    let row = db.get("greeting").await?.expect("it was just written");
    Ok(row.text()?.to_owned())
}

#[tokio::test]
async fn keys_and_values_are_any_bytes() {
    let nodes = Nodes::one().await;
    assert_eq!(greet(&nodes.cluster.urls()[0]).await.unwrap(), "hello");
    let db = nodes.client();
    let samples: [&[u8]; 6] =
        [b"a/../b?c#d %", b"\xff\0", b"\"\\\n", "größe".as_bytes(), b".", b" "];
    for sample in samples {
        let version = db.put(sample, sample).await.unwrap();
        let row = db.get(sample).await.unwrap().unwrap();
        assert_eq!((&row.key[..], &row.value[..], row.version), (sample, sample, Some(version)));
        db.delete(sample).await.unwrap();
        let then = db.get_all([sample, b"never"], Some(version)).await.unwrap();
        assert_eq!((db.get(sample).await.unwrap(), then), (None, vec![Some(row), None]));
    }
    // As JSON text, these would take six times the space.
    db.put("zeros", vec![0; 4 << 20]).await.unwrap();
    assert_eq!(db.get("zeros").await.unwrap().unwrap().value.len(), 4 << 20);
    assert_eq!(db.put("k".repeat(1 << 20), "").await.unwrap_err().code(), Some(Code::TooLarge));
    assert!(matches!(
        db.get("zeros").await.unwrap().unwrap().parse::<i64>(),
        Err(Error::Decode(_))
    ));
}

#[tokio::test]
async fn conditions_and_steps_mean_what_they_say() {
    let nodes = Nodes::one().await;
    let db = nodes.client();
    let version = db.put("n", "5").await.unwrap();
    db.put_json("doc", &json!({"n": 5, "gone": 1})).await.unwrap();
    let below_at_and_above = [
        (Is::Equal, [false, true, false]),
        (Is::NotEqual, [true, false, true]),
        (Is::Less, [false, false, true]),
        (Is::AtMost, [false, true, true]),
        (Is::Greater, [true, false, false]),
        (Is::AtLeast, [true, true, false]),
    ];
    for (is, expected) in below_at_and_above {
        for (n, holds) in (4..=6).zip(expected) {
            for condition in [
                Condition::number("n", is, n),
                Condition::value("n", is, n.to_string()),
                Condition::version("n", is, version.saturating_add_signed(n - 5)),
                Condition::field("doc", "/n", is, n),
            ] {
                let txn = Txn::new().when(condition);
                assert_eq!(db.txn(&txn).await.unwrap().succeeded, holds, "{txn:?}");
            }
        }
    }

    let hour = Duration::from_secs(3600);
    let txn = Txn::new()
        .when(Condition::exists("n"))
        .when(Condition::missing("new"))
        .then(Step::put_for("new", "1", hour))
        .then(Step::get("absent"))
        .then(Step::lock(["doc"]))
        .then(Step::touch("n", Some(hour)))
        .otherwise(Step::get("new"));
    let first = db.txn(&txn).await.unwrap();
    assert_eq!(first.results[..3], [StepResult::Done, StepResult::Missing, StepResult::Done]);
    assert!(db.get("n").await.unwrap().unwrap().ttl.is_some());
    let second = db.txn(&txn).await.unwrap();
    assert!(!second.succeeded && second.results[0].row().unwrap().ttl > Some(hour / 2));

    let changes = [
        Change::test("/n", Is::Equal, 5),
        Change::increment("/n", 1),
        Change::insert("/null", Value::Null),
        Change::remove("/gone"),
        Change::merge(json!({"big": u64::MAX})),
    ];
    let patched: Value = db.patch("doc", changes).await.unwrap().json().unwrap();
    assert_eq!(patched, json!({"n": 6, "null": null, "big": u64::MAX}));
    let stale = db.patch("doc", [Change::test("/n", Is::Equal, 5)]).await;
    assert_eq!(stale.unwrap_err().code(), Some(Code::CasMismatch));
}

#[tokio::test]
async fn scans_and_queries_cross_pages() {
    let nodes = Nodes::one().await;
    let db = nodes.client();
    let put = |n: u64| Step::put(format!("r/{n:04}"), json!({"n": n, "odd": n % 2}).to_string());
    db.txn(&(0..2100).map(put).fold(Txn::new(), Txn::then)).await.unwrap();
    assert_eq!(keys(&db, Scan::prefix("")).await.len(), 2100);
    assert_eq!(keys(&db, Scan::prefix("r/").limit(1001)).await[1000..], ["r/1000"]);
    assert_eq!(keys(&db, Scan::between("r/2098", "").reverse()).await, ["r/2099", "r/2098"]);
    let own = db.transact(|txn| async move {
        txn.delete("r/0000").await?;
        txn.scan(Scan::prefix("r/").keys_only()).try_collect::<Vec<_>>().await
    });
    assert_eq!(own.await.unwrap().len(), 2099);

    let all: Vec<_> =
        db.query::<(u64,)>(Query::prefix("r/").select(["json.n"])).try_collect().await.unwrap();
    assert!(all.iter().map(|row| row.0).eq(1..2100));
    let sums = Query::prefix("r/").filter("json.n < 5 || json.n > 9").filter("json.n < 9");
    let sums =
        sums.group_by(["json.odd"]).count().aggregate("sum", "json.n").descending("json.odd");
    let sums: Vec<_> = db.query::<(u64, u64, u64)>(sums).try_collect().await.unwrap();
    assert_eq!(sums, [(1, 2, 4), (0, 2, 6)]);

    let unique = Index::on("r/", ["json.odd"]).unique();
    assert!(matches!(db.create_index("odd", &unique).await, Err(Error::IndexFailed(_))));
}

#[tokio::test]
async fn a_transaction_commits_only_if_its_work_has_finished_well() {
    let nodes = Nodes::one().await;
    let db = nodes.client();
    let failed = db.transact(|txn| async move {
        txn.add("n", 1).await?;
        Err::<(), Box<dyn std::error::Error>>("changed my mind".into())
    });
    assert_eq!(failed.await.unwrap_err().to_string(), "changed my mind");

    let cancelled = db.transact(|txn| async move {
        txn.add("n", 1).await?;
        Ok::<_, Error>(txn.add("n", 1).now_or_never())
    });
    assert!(matches!(cancelled.await, Err(Error::Invalid(_))));

    let (locked, mut is_locked) = tokio::sync::mpsc::unbounded_channel();
    let options = TxnOptions::default().pessimistic().ttl(Duration::from_secs(300));
    let dropped = db.transact_with(&options, |txn| {
        let locked = locked.clone();
        async move {
            locked.send(txn.add("n", 1).await?).unwrap();
            std::future::pending::<troupe::Result<()>>().await
        }
    });
    tokio::select! { ended = dropped => panic!("{ended:?}"), _ = is_locked.recv() => {} }

    db.put("text", "x").await.unwrap();
    let continued = db.transact(|txn| async move {
        assert_eq!(txn.add("text", 1).await.unwrap_err().code(), Some(Code::NotAnInteger));
        txn.add("n", 10).await
    });
    assert_eq!((continued.await.unwrap(), number(&db, "n").await), (10, 10));
}

#[tokio::test]
async fn a_watch_continues_from_its_position() {
    let nodes = Nodes::one().await;
    let db = nodes.client();
    db.put("w/a", "1").await.unwrap();
    let mut events = db.watch(Watch::prefix("w/").initial()).await.unwrap();
    let both = Txn::new().then(Step::put("w/a", "2")).then(Step::put("w/b", "3"));
    db.txn(&both).await.unwrap();
    db.delete("w/a").await.unwrap();
    assert_eq!(events.try_next().await.unwrap().unwrap().kind, EventKind::Row);
    assert_eq!(events.position(), None);
    assert_eq!(events.try_next().await.unwrap().unwrap().value.unwrap(), "2");

    let later = Watch::prefix("w/").after(events.position().unwrap()).with_old();
    let rest = db.watch(later).await.unwrap().take(2).map_ok(|it| (it.kind, it.key, it.old));
    let expected =
        [(EventKind::Put, "w/b".into(), None), (EventKind::Delete, "w/a".into(), Some("2".into()))];
    assert_eq!(rest.try_collect::<Vec<_>>().await.unwrap(), expected);
    assert!(matches!(db.watch(Watch::key("w/a").after("-5m")).await, Err(Error::Invalid(_))));

    let idle = Take::prefix("todo/").wait(Duration::from_millis(50));
    assert_eq!(db.take(&idle).await.unwrap(), []);
}

async fn count_regions(db: &Client) -> troupe::Result<usize> {
    let regions: serde_json::Value = db.request(&ApiRequest::get("/v1/regions")).await?;
    Ok(regions["items"].as_array().map_or(0, Vec::len))
}

#[tokio::test]
async fn certificates_sign_in_and_mistakes_are_reported_at_once() {
    let nodes = Nodes::start(1, &["--tls".to_owned()]).await;
    let db = nodes.builder().certs(nodes.cluster.certs.as_ref().unwrap()).build().unwrap();
    assert!(count_regions(&db).await.unwrap() > 0);

    let plain = Client::new(nodes.cluster.urls()[0].replace("https", "http")).unwrap();
    assert_eq!(plain.get("k").await.unwrap_err().code(), Some(Code::Unauthenticated));
    let mistakes = [
        nodes.builder(),
        Builder::new(""),
        Builder::new("ftp://db"),
        Builder::new("user:secret@db"),
        Builder::new("db").token("secret"),
        Builder::new("db").certs("no-such-directory"),
    ];
    for mistake in mistakes {
        let Err(Error::Invalid(message)) = mistake.build() else { panic!("it was accepted") };
        assert!(!message.contains("secret"), "{message}");
    }
}

#[tokio::test]
async fn any_request_honours_the_settings_of_its_client() {
    let nodes = Nodes::one().await;
    let long = Duration::from_secs(600);
    let db = nodes.builder().timeout(long).attempt_timeout(long).build().unwrap();
    let add = ApiRequest::post("/v1/txn", json!({"then": [{"add": {"key": "n", "by": 1}}]}));
    for _ in 0..2 {
        db.with_idempotency_key("once").request::<Value>(&add).await.unwrap();
    }
    assert_eq!(number(&db, "n").await, 1);
    let mut events = db.watch(Watch::key("n").after("1.a\n")).await.unwrap();
    assert!(matches!(events.try_next().await, Err(Error::Invalid(_))));
    for malformed in [ApiRequest::get("v1/ts"), ApiRequest::get("/v1/ts").with_header("a", "\n")] {
        assert!(matches!(db.request::<Value>(&malformed).await, Err(Error::Invalid(_))));
    }
}

#[tokio::test]
async fn large_rows_are_sorted_in_smaller_pages() {
    let nodes = Nodes::one().await;
    let db = nodes.client();
    let put = |n: u64| Step::put(format!("r/{n:05}"), "v".repeat(4096));
    for first in (0..10_000).step_by(500) {
        db.txn(&(first..first + 500).map(put).fold(Txn::new(), Txn::then)).await.unwrap();
    }
    let mut rows =
        db.query::<(String, String)>(Query::prefix("r/").ascending("value").descending("key"));
    assert_eq!(rows.try_next().await.unwrap().unwrap().0, "r/09999");
}

#[tokio::test]
async fn a_conflict_does_not_make_a_worker_wait_for_the_rows_of_others() {
    let nodes = Nodes::one().await;
    let (db, other) = (&nodes.client(), nodes.client());
    db.txn(&Txn::new().then(Step::put("q/1", "")).then(Step::put("q/2", ""))).await.unwrap();
    let hold = ApiRequest::post("/v1/kv/take", json!({"prefix": "q/", "hold": "10m"}));
    other.request::<Value>(&hold).await.unwrap();
    let (next, calls) = (Take::prefix("q/").hold(Duration::from_secs(600)), &AtomicU32::new(0));
    let work = |txn: troupe::Transaction, _| async move {
        txn.get_for_update("n").await?;
        if calls.fetch_add(1, Relaxed) == 0 {
            db.put("n", "changed").await?;
        }
        txn.put("n", "mine").await
    };
    // The first attempt's row may be free only a moment later.
    let patient = next.clone().wait(Duration::from_secs(60));
    assert_eq!((db.process(&patient, work).await.unwrap(), calls.load(Relaxed)), (Some(()), 2));
    let idle = tokio::time::timeout(Duration::from_secs(60), db.process(&next, work)).await;
    assert_eq!(idle.expect("it waits for the other worker").unwrap(), None);
}
