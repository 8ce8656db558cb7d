//! Tests the frames to and from a far node.
use super::*;
use crate::compression::{Frame, expand};
use troupe_types::version::ClusterVersion;

fn json(bytes: usize) -> Bytes {
    let rows = (0..).map(|n| format!(r#"{{"id":{n},"name":"customer {n}","country":"NZ"}}"#));
    rows.flat_map(String::into_bytes).take(bytes).collect()
}

fn noise(bytes: usize) -> Bytes {
    let next = |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    std::iter::successors(Some(1), next).map(|state| (state >> 56) as u8).take(bytes).collect()
}

/// Sends each payload as a Raft message, then fetches a response of 256 KiB. Returns the bytes that the
/// client and the server have saved.
async fn saved(round_trip_ms: u64, version: ClusterVersion, payloads: &[Bytes]) -> (u64, u64) {
    let net = Net::start();
    net.connect().await;
    net.directory.raise_cluster_version(version);
    net.directory.set_round_trips([(NodeId(2), Duration::from_millis(round_trip_ms))]);
    let message = |it: &Bytes| RaftEnvelope { message: it.clone(), ..envelope(CLUSTER, REMOTE, 1) };
    net.transport.send_raft(REMOTE, payloads.iter().map(message).collect(), TraceTags::NONE);
    until("all messages", || net.there.raft.lock().unwrap().len() == payloads.len()).await;
    assert!(net.there.raft.lock().unwrap().iter().map(|(_, it)| &it.message).eq(payloads));
    let changes = payloads.iter().map(|value| {
        (Bytes::from("key"), RawChange::Put { value: value.clone(), expires_at: None })
    });
    let write = RegionBody::Write(WriteCommand::RawWrite { changes: changes.collect() });
    let Ok(Ok(RegionReply::Read(ReadReply::Values(rows)))) =
        net.ask(REMOTE, MEDIUM, write, 20_000).await
    else {
        panic!("no response")
    };
    assert_eq!(rows[0].as_ref().unwrap().value, vec![b'x'; SMALL_READ as usize]);
    let here = net.parts.counters.bytes_saved_by_compression.load(Ordering::Relaxed);
    (here, net.counter("bytes_saved_by_compression"))
}

#[actix::test]
async fn json_shrinks_to_less_than_a_third_and_arrives_in_order() {
    let payloads = [json(3 << 20), json(10), json(2000), json(1 << 20), json(300)];
    let sent = 2 * payloads.iter().map(|it| it.len() as u64).sum::<u64>();
    let (requests, responses) = saved(80, ClusterVersion::LATEST, &payloads).await;
    assert!(requests > sent * 2 / 3, "{requests} of {sent}");
    assert!(responses > SMALL_READ * 2 / 3, "{responses}");
}

#[actix::test]
async fn nothing_is_compressed_for_a_near_node_an_older_build_or_without_gain() {
    assert_eq!(saved(2, ClusterVersion::LATEST, &[json(9000)]).await, (0, 0));
    assert_eq!(saved(80, ClusterVersion(3), &[json(9000)]).await, (0, 0));
    assert_eq!(saved(80, ClusterVersion::LATEST, &[noise(9000)]).await.0, 0);
}

#[actix::test]
async fn a_damaged_or_oversized_frame_is_refused() {
    let pack = |plain: &[u8]| {
        let mut packed = Vec::with_capacity(1 << 20);
        zstd_safe::compress(&mut packed, plain, 1).unwrap();
        Bytes::from(packed)
    };
    let encode = |bytes| {
        let trace = vec![0; bytes].into();
        prost::Message::encode_to_vec(&proto::RaftFrame { trace, ..Default::default() })
    };
    let expands = async |packed| expand(proto::RaftFrame::default().stand_in(packed)).await.is_ok();
    let good = pack(&encode(9000));
    assert!(expands(good.clone()).await);
    for bad in [good.slice(..good.len() - 1), noise(99), pack(&encode(MAX_MESSAGE_BYTES))] {
        assert!(!expands(bad).await);
    }
}
