//! Tests of reading backups that were written file by file.
use super::Backup;
use crate::archive::{Archive, Layout, part_folder};
use crate::job::{Batch, Checkpoint, Job, Position, State, Task};
use crate::{RealOutside, Result};
use std::time::Duration;
use tempfile::TempDir;
use troupe_types::changes::{Change, ChangeId};
use troupe_types::key::{txn_key, txn_range};
use troupe_types::raw_value::RawValue;
use troupe_types::{Code, KeyRange, NodeId, Timestamp, UnixMillis};

const BASE: Timestamp = Timestamp(10);
const LATEST: Timestamp = Timestamp(30);

fn range(start: &str, end: &str) -> KeyRange {
    txn_range(0, start.as_bytes(), end.as_bytes())
}

fn delete(ts: u64, key: &str) -> Change {
    let id = ChangeId { ts: Timestamp(ts), key: txn_key(0, key.as_bytes()) };
    Change { id, new: None, old: None }
}

fn row(key: &str) -> Change {
    Change { new: Some(RawValue { value: "value".into(), expires_at: None }), ..delete(1, key) }
}

fn before(key: &str) -> Position {
    Position::Rows(txn_key(0, key.as_bytes()))
}

fn job(keys: KeyRange, until: Timestamp) -> Job {
    Job {
        name: "job".to_owned(),
        id: BASE,
        task: Task::Restore { from: "all".to_owned(), key: None, rename: None },
        ranges: vec![keys],
        base: BASE,
        until: Some(until),
        bytes_per_second: None,
        interval: Duration::ZERO,
        total_bytes: None,
        has_inexact_raw: false,
        state: State::Running,
        node: NodeId(1),
        run: 1,
        updated_at: UnixMillis(0),
        checkpoint: Checkpoint {
            job: BASE,
            position: Position::START,
            batches: 0,
            rows: 0,
            bytes: 0,
        },
        error: None,
    }
}

fn archive(root: &TempDir, name: &str) -> Archive {
    Archive::open(name, &RealOutside { directory: root.path().into() }, None).unwrap()
}

async fn append(to: &Archive, mut end: Checkpoint, files: Vec<super::Part>) -> Checkpoint {
    for (changes, position) in files {
        end = to.append(&Batch::after(&end, changes, position)).await.unwrap();
    }
    end
}

async fn write(to: &Archive, keys: KeyRange, files: Vec<super::Part>) -> Checkpoint {
    let job = job(keys, BASE);
    to.claim(&job, &Layout::default()).await.unwrap();
    append(to, job.checkpoint, files).await
}

fn two_deletes() -> Vec<super::Part> {
    vec![
        (vec![delete(15, "a")], Position::after(Timestamp(20))),
        (vec![delete(25, "b")], Position::after(LATEST)),
    ]
}

/// Returns all batches of `job`. If it `restarts`, each comes from a new run.
async fn read(root: &TempDir, name: &str, mut job: Job, restarts: bool) -> Result<Vec<Batch>> {
    let whole = name.split_once('/').map(|(whole, _)| archive(root, whole));
    let open = async |job: &Job| Backup::open(archive(root, name), job, whole.as_ref()).await;
    let (mut backup, mut batches) = (open(&job).await?, Vec::new());
    while !job.has_finished(&job.checkpoint) {
        let (changes, position) = backup.read(&job).await?;
        let batch = Batch::after(&job.checkpoint, changes, position);
        job.checkpoint = batch.end.clone();
        batches.push(batch);
        if restarts {
            backup = open(&job).await?;
        }
    }
    Ok(batches)
}

#[tokio::test]
async fn the_changes_of_a_prefix_never_count_as_rows() {
    let root = tempfile::tempdir().unwrap();
    let mut files =
        vec![(vec![row("a"), row("b")], before("x")), (vec![row("x")], Position::after(BASE))];
    files.extend(two_deletes());
    write(&archive(&root, "all"), range("", ""), files).await;
    for restarts in [false, true] {
        let batches = read(&root, "all", job(range("a", "c"), LATEST), restarts).await.unwrap();
        let all = |are_rows| {
            let batches = batches.iter().filter(|it| it.has_rows == are_rows);
            Vec::from_iter(batches.flat_map(|it| it.changes.clone()))
        };
        assert_eq!(all(true), [row("a"), row("b")]);
        assert_eq!(all(false), [delete(15, "a"), delete(25, "b")]);
    }
}

/// Writes a continuous backup with `parts`. Returns the folder of each job that reads it, and the job.
async fn with_parts(root: &TempDir, parts: Vec<(&str, Vec<super::Part>)>) -> Vec<(String, Job)> {
    let (mut readers, mut ends, mut layout) = (Vec::new(), Vec::new(), Layout::default());
    let mut start = troupe_types::Key::new();
    for (number, (end, files)) in parts.into_iter().enumerate() {
        let end = if end.is_empty() { Default::default() } else { txn_key(0, end.as_bytes()) };
        let share = KeyRange::new(std::mem::replace(&mut start, end.clone()), end);
        let keys = share.intersect(&range("", "")).unwrap();
        let name = format!("all/{}", part_folder(number));
        ends.push(write(&archive(root, &name), keys.clone(), files).await);
        readers.push((name, job(keys, BASE)));
        layout.parts.push(share);
    }
    let (all, mut whole) = (archive(root, "all"), job(range("", ""), LATEST));
    all.claim(&whole, &layout).await.unwrap();
    whole.checkpoint.rows = ends.iter().map(|it| it.rows).sum();
    whole.checkpoint.bytes = ends.iter().map(|it| it.bytes).sum();
    let first = Batch::after(&whole.checkpoint, Vec::new(), Position::after(BASE));
    all.create(1, &(&first, ends)).await.unwrap();
    append(&all, first.end.clone(), two_deletes()).await;
    readers.push(("all".to_owned(), Job { checkpoint: first.end, ..whole }));
    readers
}

#[tokio::test]
async fn a_file_from_another_folder_never_changes_what_is_restored() {
    let (root, end) = (tempfile::tempdir().unwrap(), || Position::after(BASE));
    let parts = vec![
        ("d", vec![(vec![row("a")], before("b")), (vec![], before("d")), (vec![], end())]),
        (
            "h",
            vec![
                (vec![row("d")], before("e")),
                (vec![row("e")], before("f")),
                (vec![row("f")], end()),
            ],
        ),
        ("m", vec![(vec![], before("i")), (vec![row("i")], end())]),
        ("p", vec![(vec![row("n")], end())]),
        ("", vec![(vec![], end())]),
    ];
    let mut readers = with_parts(&root, parts).await;
    // A part of a prefix skips files.
    readers.push((readers[1].0.clone(), job(range("f", "g"), BASE)));
    let path =
        |folder: &str, number: u64| root.path().join(format!("{folder}/{number:010}.backup"));
    let mut refused = 0;
    for (folder, job) in &readers {
        let intact = read(&root, folder, job.clone(), false).await.unwrap();
        for (other, number) in readers.iter().flat_map(|it| (0..4).map(move |n| (&it.0, n))) {
            let (from, to) = (path(other, number), path(folder, number));
            if other == folder || !from.exists() || !to.exists() {
                continue;
            }
            let own = std::fs::read(&to).unwrap();
            std::fs::copy(&from, &to).unwrap();
            let listed = archive(&root, "all").parts().await;
            let outcome = read(&root, folder, job.clone(), false).await;
            match listed.and(outcome) {
                Ok(batches) => assert_eq!(batches, intact, "{from:?} in {folder}"),
                Err(error) => {
                    assert_eq!(error.code, Code::BackupInvalid, "{from:?} in {folder}");
                    refused += 1;
                }
            }
            std::fs::write(&to, own).unwrap();
        }
    }
    assert!(refused > 50, "{refused}");
}

#[tokio::test]
async fn the_manifest_of_a_part_does_not_pass_for_that_of_its_backup() {
    let (root, end) = (tempfile::tempdir().unwrap(), || Position::after(BASE));
    with_parts(&root, vec![("d", vec![(vec![row("a")], end())]), ("", vec![(vec![], end())])])
        .await;
    let manifest = |folder: &str| root.path().join(folder).join("0000000000.backup");
    std::fs::copy(manifest("all/0-part-0"), manifest("all")).unwrap();
    let error = read(&root, "all", job(range("", "d"), LATEST), false).await.unwrap_err();
    assert!(error.detail.ends_with("belongs in another folder of the backup"), "{error}");
}
