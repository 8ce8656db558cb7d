//! Compressed messages are served, and damaged ones and bombs are refused.
use super::batches::{BATCH, batch, name, put};
use super::*;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;

const PUT: &str = "/tikvpb.Tikv/RawPut";

fn gzip(message: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(message).unwrap();
    encoder.finish().unwrap()
}

fn compressed_frame(data: &[u8]) -> Bytes {
    [&[1], &frame(data)[1..]].concat().into()
}

async fn open(wire: &Wire, node: NodeId, path: &str, encoding: &str, first: Bytes) -> Stream {
    let (input, frames) = mpsc::unbounded();
    input.unbounded_send(first).unwrap();
    let body = Body::new(StreamBody::new(frames.map(|it| Ok::<_, Status>(Frame::data(it)))));
    let request = http::Request::post(path)
        .version(http::Version::HTTP_2)
        .header("content-type", "application/grpc")
        .header("grpc-encoding", encoding);
    let output = wire.gateway(node).call(request.body(body).unwrap(), Arc::default()).await;
    Stream { input, output }
}

#[test]
fn a_compressed_put_is_written_only_if_it_is_intact() {
    with_wire(async |wire| {
        let (node, context) = wire.route(&name(0)).await;
        let value = Bytes::from_iter((0..100_000).map(|i| (i % 251) as u8));
        let put = RawPutRequest { context, key: name(0), value, ..Default::default() };
        let send = async |encoding, data: &[u8]| {
            let mut stream = open(wire, node, PUT, encoding, compressed_frame(data)).await;
            stream.next::<RawPutResponse>().await
        };
        let good = gzip(&put.encode_to_vec());
        let mut wrong_checksum = good.clone();
        wrong_checksum[good.len() - 8] ^= 1;
        let cut = (0..good.len()).step_by(37).map(|length| good[..length].to_vec());
        for bad in cut.chain([wrong_checksum, [&good[..], b"x"].concat(), put.encode_to_vec()]) {
            let status = send("gzip", &bad).await.unwrap_err();
            assert!(status.message().contains("invalid gzip"), "{status}");
        }
        let status = send("snappy", &good).await.unwrap_err();
        assert_eq!(status.metadata().get("grpc-accept-encoding").unwrap(), "gzip");
        assert!(!wire.has_raw(name(0)).await);

        assert_eq!(send("gzip", &good).await.unwrap(), Default::default());
        let found =
            tikv!(wire, name(0), "RawGet", RawGetRequest { key: name(0) } -> RawGetResponse);
        assert_eq!(found.value, put.value);
    });
}

#[test]
fn a_stream_may_mix_plain_and_compressed_batches_of_any_size() {
    with_wire(async |wire| {
        let (node, context) = wire.route(&name(0)).await;
        let mut stream = open(wire, node, BATCH, "gzip", Bytes::new()).await;
        for (padding, piece_bytes) in [(0, 1), (50_000, 7), (9 << 20, 16 << 10)] {
            let message = batch((0..3).map(|i| put(&context, i, padding)));
            for frame in [compressed_frame(&gzip(&message)), frame(&message)] {
                stream.send_in_pieces(&frame, piece_bytes);
                stream.expect_puts(&[""; 3]).await;
            }
        }
    });
}

#[test]
fn a_bomb_is_refused_before_all_of_it_has_arrived() {
    with_wire(async |wire| {
        // The first field announces 1 GiB.
        let start = [&[10, 128, 128, 128, 128, 4], &vec![0; 4 << 20][..]].concat();
        let bomb = compressed_frame(&gzip(&start));
        for path in ["/grpc.health.v1.Health/Check", BATCH] {
            let mut stream = open(wire, N1, path, "gzip", bomb.slice(..bomb.len() / 2)).await;
            let status = stream.next::<()>().await.unwrap_err();
            assert!(status.message().contains("decompresses to more than"), "{status}");
        }
        assert_eq!(wire.service(N1).memory().bytes(), 0);
    });
}
