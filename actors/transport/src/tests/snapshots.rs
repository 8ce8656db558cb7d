//! Tests of snapshot transfer between two nodes.
use super::*;
use std::path::Path;
use troupe_storage::encryption::MasterKeys;
use troupe_types::Term;
use troupe_types::raft_message::{SnapshotFile, SnapshotManifest};

/// Creates a snapshot with its files in `folder`.
pub(super) fn snapshot(folder: &Path, contents: &[&[u8]]) -> OutgoingSnapshot {
    let mut files = Vec::new();
    for (number, content) in contents.iter().enumerate() {
        std::fs::write(folder.join(number.to_string()), content).unwrap();
        files.push(SnapshotFile {
            cf: "default".to_owned(),
            bytes: content.len() as u64,
            crc32c: crc32c::crc32c(content),
            keys: 1,
        });
    }
    let region = Region {
        id: RegionId(7),
        range: KeyRange::raw_space(),
        epoch: RegionEpoch::INITIAL,
        peers: Vec::new(),
        merge: troupe_types::Merge::None,
    };
    let manifest = SnapshotManifest { region, index: LogIndex(9), term: Term(6), files };
    let envelope = envelope(CLUSTER, REMOTE, 7);
    OutgoingSnapshot { envelope, manifest, folder: folder.to_owned() }
}

#[actix::test]
async fn snapshot_files_arrive_intact() {
    let net = Net::start();
    let source = tempfile::tempdir().unwrap();
    let large: Vec<u8> = (0..3_000_000_u32).map(|i| i.to_le_bytes()[i as usize % 2]).collect();
    let sent = snapshot(source.path(), &[&large, b"", b"small"]);
    assert_eq!(net.transport.send_snapshot(REMOTE, sent.clone()).await, Ok(()));
    let got = net.there.snapshots.lock().unwrap().pop().unwrap();
    assert_eq!((got.envelope, got.manifest), (sent.envelope, sent.manifest));
    for (number, content) in [&large[..], b"", b"small"].into_iter().enumerate() {
        let file = std::fs::read(got.folder.join(number.to_string())).unwrap();
        assert!(file == content, "file {number} differs");
    }
}

#[actix::test]
async fn each_node_encrypts_snapshot_files_with_its_own_keys() {
    let (net, masters) = (Net::start(), MasterKeys::parse(&"7".repeat(64)).unwrap());
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [here, there] = folders
        .each_ref()
        .map(|it| Encryption::create(it.path(), &masters, UnixMillis(0)).unwrap());
    *net.here.encryption.lock().unwrap() = here.clone();
    *net.there.encryption.lock().unwrap() = there.clone();
    let contents = [&b"secret".repeat(200_000)[..], b"", b"a secret from before the conversion"];
    let sent = snapshot(folders[0].path(), &contents);
    ["0", "1"].iter().for_each(|name| here.encrypt_file(&sent.folder.join(name)).unwrap());
    assert_eq!(net.transport.send_snapshot(REMOTE, sent).await, Ok(()));
    let got = net.there.snapshots.lock().unwrap().pop().unwrap();
    for (number, content) in contents.into_iter().enumerate() {
        let file = got.folder.join(number.to_string());
        assert!(there.read(&file).unwrap() == content, "file {number} differs");
        assert!(!String::from_utf8_lossy(&std::fs::read(file).unwrap()).contains("secret"));
    }
}

#[actix::test]
async fn corrupt_short_and_misdirected_snapshots_are_rejected_and_cleaned_up() {
    let net = Net::start();
    let source = tempfile::tempdir().unwrap();
    let good = snapshot(source.path(), &[b"first", b"second"]);
    let mut damaged = good.clone();
    damaged.manifest.files[1].crc32c ^= 1;
    let mut longer = good.clone();
    longer.manifest.files[1].bytes += 1;
    let mut shorter = good.clone();
    shorter.manifest.files[1].bytes -= 1;
    let mut of_other_region = good.clone();
    of_other_region.manifest.region.id = RegionId(8);
    for (what, bad) in [
        ("damaged", damaged),
        ("longer", longer),
        ("shorter", shorter),
        ("of another region", of_other_region),
    ] {
        let refused = net.transport.send_snapshot(REMOTE, bad).await;
        assert!(matches!(refused, Err(TransportError::Refused { .. })), "{what}: {refused:?}");
    }
    let elsewhere = net.transport.send_snapshot(StoreId(3), good).await;
    assert!(matches!(elsewhere, Err(TransportError::Refused { .. })), "{elsewhere:?}");
    assert!(net.there.snapshots.lock().unwrap().is_empty());
    let folder = net.there.folder.clone().unwrap();
    until("cleanup", || std::fs::read_dir(&folder).unwrap().count() == 0).await;
    assert_eq!(net.counter("snapshots_refused"), 5);
}

#[actix::test]
async fn snapshots_over_the_concurrency_limit_are_rejected() {
    let net = Net::with(CLUSTER, CLUSTER, |_, options| {
        options.snapshots_in_flight = 0;
        options.transport.snapshot_stall = Duration::from_millis(100);
    });
    let source = tempfile::tempdir().unwrap();
    let refused = net.transport.send_snapshot(REMOTE, snapshot(source.path(), &[b"x"])).await;
    assert!(matches!(refused, Err(TransportError::Refused { .. })), "{refused:?}");
}

/// Regression test: the sender waited a day for the response to the last chunk.
#[actix::test]
async fn a_transfer_to_an_unresponsive_receiver_times_out() {
    let net = Net::with(CLUSTER, CLUSTER, |client, server| {
        client.snapshot_stall = Duration::from_millis(100);
        // Every snapshot waits several seconds for a slot.
        server.snapshots_in_flight = 0;
    });
    let source = tempfile::tempdir().unwrap();
    let given_up = net.transport.send_snapshot(REMOTE, snapshot(source.path(), &[b"x"])).await;
    assert!(matches!(given_up, Err(TransportError::Broken { .. })), "{given_up:?}");
}

/// Regression test: snapshots waiting for a slot exhausted the connection window, which stalled the
/// active snapshot until they were rejected.
#[actix::test]
async fn a_waiting_snapshot_does_not_block_others() {
    let net = Net::with(CLUSTER, CLUSTER, |_, server| {
        server.snapshots_in_flight = 1;
        server.transport.window_bytes = 64 << 10;
    });
    let (source, first) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    // Opens the connection that the others share.
    let small = snapshot(first.path(), &[b"x"]);
    assert_eq!(net.transport.send_snapshot(REMOTE, small).await, Ok(()));
    let sent = snapshot(source.path(), &[&vec![1; 4 << 20]]);
    let all = (0..4).map(|_| net.transport.send_snapshot(REMOTE, sent.clone()));
    for arrived in futures::future::join_all(all).await {
        assert_eq!(arrived, Ok(()));
    }
}
