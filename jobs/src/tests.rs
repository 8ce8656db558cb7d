//! Tests of files, locations and batches. The simulator and scenarios test whole jobs.
mod storage;

use crate::archive::Archive;
use crate::http::Sender;
use crate::job::{Batch, Checkpoint, MAX_CHANGES, Position, Remote, Rename, Task};
use crate::location::Location;
use crate::shrink::Limit;
use crate::{Endpoint, RealOutside, barrier, format, sink, source, staging};
use object_store::ObjectStoreExt;
use object_store::aws::AmazonS3Builder;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use troupe_types::changes::{Change, ChangeId};
use troupe_types::raw_value::RawValue;
use troupe_types::txn::gc::GcBarrier;
use troupe_types::{Code, Footprint, KeyRange, Timestamp, UnixMillis};

fn put(ts: u64, key: &'static str) -> Change {
    let new = Some(RawValue { value: "confidential".into(), expires_at: None });
    Change { id: ChangeId { ts: Timestamp(ts), key: key.into() }, new, old: None }
}

fn outside(root: &tempfile::TempDir) -> RealOutside {
    RealOutside { directory: root.path().into() }
}

fn first_batch(job: u64, upto: u64) -> Batch {
    let start = Checkpoint {
        job: Timestamp(job),
        position: Position::START,
        batches: 0,
        rows: 0,
        bytes: 0,
    };
    Batch::after(&start, vec![put(1, "a")], Position::after(Timestamp(upto)))
}

#[test]
fn any_damage_to_a_file_is_detected() {
    for key in [None, Some(&[7; 32])] {
        let (file, decode) = (format::encode(1, &first_batch(1, 5), key).to_vec(), |file| {
            format::decode::<Batch>(1, file, key)
        });
        assert_eq!(decode(file.clone()), Ok(first_batch(1, 5)));
        assert_eq!(file.windows(12).any(|it| it == b"confidential"), key.is_none());
        assert_eq!(format::decode::<Batch>(2, file.clone(), key), Err("has been renamed"));
        for i in 0..file.len() {
            let mut changed = file.clone();
            changed[i] ^= 0x41;
            assert!(decode(file[..i].to_vec()).is_err() && decode(changed.clone()).is_err());

            // An attacker can repair the checksum, but not the encryption's tag.
            changed.truncate(file.len() - 4);
            changed.extend(crc32c::crc32c(&changed).to_be_bytes());
            assert!(changed == file || decode(changed).is_err() || key.is_none(), "byte {i}");
        }
    }
}

#[test]
fn a_location_cannot_leave_its_directory() {
    let root = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("/", root.path().join("link")).unwrap();
    for name in [
        "",
        "/etc",
        "..",
        "a/../..",
        "a//b",
        "link",
        "link/a",
        "file:///etc",
        "http://host/a",
        "s3://user@bucket",
        "s3://key:sec/ret@bucket/a",
        "s3://../a",
        "s3://bucket/a?secret-access-key=x",
        "~/a",
        "a/.staging",
        "a\nb",
    ] {
        assert_eq!(
            Location::open(name, &outside(&root), "x").err().map(|it| it.code),
            Some(Code::BadParameter),
            "{name}"
        );
    }
}

#[tokio::test]
async fn a_repeated_batch_yields_to_the_one_that_was_written() {
    let root = tempfile::tempdir().unwrap();
    let (first, repeat, foreign) = (first_batch(1, 5), first_batch(1, 9), first_batch(2, 5));
    let archive = Archive::open("backup", &outside(&root), None).unwrap();
    let files = Location::open("feed", &outside(&root), "ndjson").unwrap();
    for (batch, expected) in
        [(&first, Some(&first.end)), (&repeat, Some(&first.end)), (&foreign, None)]
    {
        assert_eq!(archive.append(batch).await.ok().as_ref(), expected);
        assert_eq!(
            sink::append_file(&files, b"{}\n".to_vec(), &batch.end).await.ok().as_ref(),
            expected
        );
    }
}

/// Regression: creating a restore listed all files, which timed out for a week of a continuous backup.
#[tokio::test(start_paused = true)]
async fn the_last_file_is_found_without_listing_the_others() {
    let root = tempfile::tempdir().unwrap();
    for (gap, limit) in [(None, 100), (Some(1024), 10_000)] {
        let mut location = Location::open("backup", &outside(&root), "backup").unwrap();
        let slow =
            ThrottleConfig { wait_list_per_entry: Duration::from_millis(1), ..Default::default() };
        location.store = Arc::new(ThrottledStore::new(InMemory::new(), slow));
        assert_eq!(location.last().await.unwrap(), None);
        for number in (0..=3000).filter(|it| Some(*it) != gap) {
            location.create(number, "".into()).await.unwrap();
        }
        let last = tokio::time::timeout(Duration::from_millis(limit), location.last()).await;
        assert_eq!(last.unwrap().unwrap(), Some(3000));
        assert_eq!(location.first_missing().await.unwrap(), gap.unwrap_or(3001));
    }
}

#[test]
fn a_batch_splits_a_commit_only_if_it_has_nothing_else() {
    let (mut pending, end) = (vec![put(3, "a"), put(5, "a")], put(5, "b").id);
    assert_eq!(
        source::whole_commits(&mut pending, &end),
        (vec![put(3, "a")], Position::after(Timestamp(4)))
    );
    assert_eq!(
        source::whole_commits(&mut pending, &end),
        (vec![put(5, "a")], Position::Changes(end))
    );
}

#[test]
fn the_parts_of_a_backup_cover_all_keys_once() {
    for (sizes, count) in (0..1_u64 << 10).flat_map(|sizes| (1..7).map(move |count| (sizes, count)))
    {
        // PD's routes may overlap during a split.
        let starts = ["a", "b", "c", "c", "d"].into_iter().zip(0_u32..);
        let regions =
            Vec::from_iter(starts.map(|(key, i)| (key.into(), 1 + ((sizes >> (2 * i)) & 3))));
        let parts = crate::parts::divide::by_size(&regions, count);
        assert!(
            crate::archive::covers_all_keys(&parts) && parts.len() as u64 <= count,
            "{parts:?}"
        );
        assert!(parts.len() > 1 || count < 3);
        assert!(!crate::archive::covers_all_keys(&parts[1..]));
    }
}

#[test]
fn renaming_moves_both_bounds_of_a_range() {
    let rename = Rename { from: "a/".into(), to: "copy/".into() };
    assert_eq!(rename.range(&KeyRange::prefix(b"a/")), KeyRange::prefix(b"copy/"));
    assert_eq!(rename.range(&KeyRange::new("a/3", "a/5")), KeyRange::new("copy/3", "copy/5"));
}

#[test]
fn an_endless_job_finishes_only_between_commits() {
    let task = Task::Backup { to: "b".to_owned(), key: None, is_continuous: true };
    let positions = [
        Position::after(Timestamp(4)),
        Position::Changes(put(7, "k").id),
        Position::after(Timestamp(7)),
    ];
    assert_eq!(positions.map(|at| task.may_stop(&at, Timestamp(5))), [false, false, true]);
}

#[test]
fn a_job_spares_the_transactions_that_another_barrier_protects() {
    let at = |ms| Timestamp::compose(ms, 0);
    let barriers = [("job.feed.1", 10), ("report", 20)].map(|(name, ms)| GcBarrier {
        service: name.to_owned(),
        ts: at(ms),
        expires_at: None,
    });
    let safe_point =
        |barriers| barrier::safe_point_without_jobs(at(100), Duration::from_millis(30), barriers);
    assert_eq!([safe_point(&barriers[..1]), safe_point(&barriers)], [at(70), at(20)]);
}

/// Regression: a forged file of 250 KB took gigabytes, and aborted the node again after each restart.
#[test]
fn a_batch_with_too_many_changes_is_refused() {
    let empty = Change { new: None, ..put(1, "") };
    for (count, is_valid) in [(MAX_CHANGES, true), (MAX_CHANGES + 1, false)] {
        let batch = Batch { changes: vec![empty.clone(); count], ..first_batch(1, 5) };
        let file = format::encode(1, &batch, None).to_vec();
        assert_eq!(format::decode::<Batch>(1, file, None).is_ok(), is_valid);
    }
}

/// Regression: a webhook's error could stop its feed, and send escape sequences to a terminal.
#[tokio::test]
async fn only_a_cluster_can_refuse_a_batch_for_good() {
    for (is_cluster, expected) in [(false, Code::LocationUnavailable), (true, Code::TooLarge)] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let urls = vec![format!("http://{}", listener.local_addr().unwrap())];
        let mut sender = Sender::new(&Remote { urls, token: None, ca: None }, is_cluster).unwrap();
        let respond = async {
            let (mut socket, mut request) = (listener.accept().await.unwrap().0, Vec::new());
            while !request.ends_with(b"the batch") {
                request.push(socket.read_u8().await.unwrap());
            }
            let body = r#"{"code":"TOO_LARGE","detail":"a\u001b[2J"}"#;
            socket.write_all(format!("HTTP/1.0 500 No\r\n\r\n{body}").as_bytes()).await.unwrap();
        };
        let (sent, ()) = tokio::join!(sender.post("text/plain", "the batch".into()), respond);
        let error = sent.unwrap_err();
        assert_eq!(error.code, expected);
        assert!(error.to_string().contains(": a [2J"), "{error}");
    }
}

#[test]
fn a_smaller_batch_ends_where_the_next_begins() {
    let changes = vec![put(3, "a"), put(5, "b"), put(5, "c"), put(5, "d"), put(7, "e")];
    let after = |ts| Position::after(Timestamp(ts));
    let cut = |are_rows, keeps_commits| {
        let limit = Limit { bytes: changes[..2].footprint(), keeps_commits };
        let parts = limit.cut((changes.clone(), after(9)), are_rows);
        assert!(parts.iter().flat_map(|it| &it.0).eq(&changes));
        Vec::from_iter(parts.into_iter().map(|(changes, end)| (changes.len(), end)))
    };
    let row = |key: &'static str| Position::Rows(key.into());
    assert_eq!(cut(true, true), [(2, row("c")), (2, row("e")), (1, after(9))]);
    assert_eq!(cut(false, true), [(1, after(4)), (3, after(6)), (1, after(9))]);
    let within = Position::Changes(put(5, "d").id);
    assert_eq!(cut(false, false), [(1, after(4)), (2, within), (2, after(9))]);
}

/// Returns the folder `daily` of a local S3 server, which gives one `response`.
async fn s3_answering(response: String) -> Location {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let store = AmazonS3Builder::new()
        .with_endpoint(format!("http://{}", listener.local_addr().unwrap()))
        .with_access_key_id("id")
        .with_secret_access_key("secret")
        .with_region("local")
        .with_bucket_name("bucket")
        .with_http_connector(crate::http::Connector);
    tokio::spawn(async move {
        let (mut socket, mut request) = (listener.accept().await.unwrap().0, Vec::new());
        while !request.ends_with(b"\r\n\r\n") {
            request.push(socket.read_u8().await.unwrap());
        }
        socket.write_all(response.as_bytes()).await.unwrap();
    });
    let root = tempfile::tempdir().unwrap();
    let mut location = Location::open("daily", &outside(&root), "backup").unwrap();
    location.store = Arc::new(store.build().unwrap());
    location
}

#[tokio::test]
async fn a_folder_with_only_markers_is_empty() {
    let object = |key: &str, size: u32| {
        format!(
            "<Contents><Key>daily/{key}</Key><Size>{size}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        )
    };
    let taken = Some(Code::JobConflict);
    for (key, size, expected) in [
        ("sub/", 0, None),
        (".keep", 0, None),
        ("notes", 1, taken),
        ("0000000001.backup", 0, taken),
    ] {
        let objects = object("", 0) + object(key, size).as_str();
        let listing =
            format!("HTTP/1.0 200 OK\r\n\r\n<ListBucketResult>{objects}</ListBucketResult>");
        let checked = s3_answering(listing).await.check_empty().await;
        assert_eq!(checked.err().map(|it| it.code), expected, "{key}");
    }
}

#[tokio::test]
async fn an_object_store_can_ask_for_smaller_files() {
    let location = s3_answering("HTTP/1.0 413 No\r\n\r\n".to_owned()).await;
    assert_eq!(location.create(1, "".into()).await.unwrap_err().code, Code::TooLarge);
}

/// Races two writers with many combinations of delays. Returns the most that ever created the same file.
async fn most_winners(staging_folders: [&str; 2]) -> usize {
    let (target, mut most) = (Path::from("file"), 0);
    for schedule in 0..1_usize << 12 {
        let files = Arc::new(InMemory::new());
        let write = async |writer: usize| {
            let delay = |step: usize| {
                Duration::from_millis(1 << (2 * ((schedule >> (6 * writer + 2 * step)) & 3)))
            };
            let delays = ThrottleConfig {
                wait_put_per_call: delay(0),
                wait_delete_per_call: delay(1),
                wait_get_per_call: delay(2),
                ..Default::default()
            };
            let (store, folder) =
                (ThrottledStore::new(files.clone(), delays), Path::from(staging_folders[writer]));
            let created = staging::create(&store, &folder, &target, "batch".into()).await;
            usize::from(matches!(created, Ok(true)))
        };
        let (first, second) = tokio::join!(write(0), write(1));
        most = most.max(first + second + write(0).await);
        assert!(files.head(&target).await.is_ok(), "a writer without a rival succeeds");
    }
    most
}

#[tokio::test(start_paused = true)]
async fn without_hard_links_a_file_still_has_one_writer() {
    assert_eq!(most_winners(["staging", "staging"]).await, 1);
    assert_eq!(most_winners(["mine", "yours"]).await, 2, "they must delete each other's files");
}

#[test]
fn a_restore_judges_expiry_alike_before_its_node_has_heard_of_the_shift() {
    const YEAR_MS: u64 = 365 * 86_400_000;
    let (date, now) = (UnixMillis(50 * YEAR_MS), UnixMillis(51 * YEAR_MS));
    for shift_ms in [0, YEAR_MS] {
        for clock in [date, now] {
            let written = Timestamp::compose(clock.get() - 1000, 0);
            assert_eq!(crate::write::now_for(written, now, date, shift_ms), clock);
        }
    }
}

#[test]
fn an_ingestion_deletes_what_is_deleted_or_has_expired() {
    use troupe_types::key::{raw_key, txn_key};
    let row = |key, expiry: Option<u64>| {
        let new = expiry.map(|at| RawValue { value: "v".into(), expires_at: Some(UnixMillis(at)) });
        let change = Change { id: ChangeId { ts: Timestamp(1), key }, new, old: None };
        let row = crate::write::ingest_row(&change, UnixMillis(1000), UnixMillis(100));
        assert_eq!(row.key, change.id.key);
        (row.value.is_some(), row.expires_at.map(UnixMillis::get))
    };
    let expiries = [None, Some(50), Some(150)];
    let [txn, raw] = [txn_key(0, b"k"), raw_key(0, b"k")];
    let deleted = (false, None);
    assert_eq!(expiries.map(|it| row(txn.clone(), it)), [deleted, deleted, (true, Some(1050))]);
    assert_eq!(
        expiries.map(|it| row(raw.clone(), it)),
        [deleted, (true, Some(50)), (true, Some(150))]
    );
}
