//! Tests of requests whose callers stop waiting.
use super::*;

/// Regression test: disconnected clients released their memory, but the leader kept reading for them.
#[actix::test]
async fn abandoned_reads_are_cancelled() {
    let net = Net::start();
    net.connect().await;
    let read = || {
        let command = ReadCommand::RawGet { keys: vec![Bytes::new()], max_bytes: 8 << 20 };
        RegionBody::Read { command, consistency: Consistency::Leader }
    };
    let write = RegionBody::Write(WriteCommand::RawWrite { changes: Vec::new() });
    // Region 1 never responds.
    let ask = |body| net.ask(REMOTE, 1, body, 60_000);
    let mut patient = Box::pin(ask(read()));
    let all = futures::future::join3(ask(read()), ask(write), ask(read()));
    tokio::select! {
        _ = &mut patient => panic!("unexpected response"),
        _ = all => panic!("unexpected response"),
        () = until("all requests to arrive", || net.serving() == 4) => {}
    }
    until("the abandoned reads to be cancelled", || net.serving() == 2).await;
    tokio::select! {
        _ = &mut patient => panic!("unexpected response"),
        answer = net.call(20, 5000) => assert!(answer.is_ok(), "{answer:?}"),
    }
    assert_eq!(net.serving(), 2, "the awaited read and the write remain");
}
