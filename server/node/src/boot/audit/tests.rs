//! Tests the audit log's files.
use super::*;
use troupe_types::UnixMillis;

fn event(kind: AuditKind, number: u64) -> AuditEvent {
    let [credential, request, detail, request_id] = [const { String::new() }; 4];
    AuditEvent {
        at_ms: UnixMillis(number),
        kind,
        user: None,
        credential,
        from: None,
        request,
        detail,
        status: None,
        request_id,
        skipped: 0,
    }
}

#[test]
fn events_survive_a_torn_line_and_rotation() {
    let data = tempfile::tempdir().unwrap();
    let log = FileAuditLog::new(data.path());
    let write = |number| append(&log.folder, &[event(AuditKind::Admin, number)]).unwrap();
    let current = || File::options().append(true).open(log.folder.join("admin.log")).unwrap();
    write(1);
    current().set_len(MAX_FILE_BYTES - 10).unwrap();
    (2..=3).for_each(write);
    assert!(current().metadata().unwrap().len() < 1000);
    let numbers: Vec<_> = log.last(AuditKind::Admin, 9).iter().map(|it| it.at_ms.get()).collect();
    assert_eq!(numbers, [3, 2]);
}

#[test]
fn a_flood_of_refusals_is_counted_and_loses_no_change() {
    let (data, (queue, events)) = (tempfile::tempdir().unwrap(), sync_channel(MAX_WAITING));
    let log = FileAuditLog { queue, ..FileAuditLog::new(data.path()) };
    assert!(
        (0..10_000).filter(|number| log.record(event(AuditKind::Refusal, *number))).count() < 1000
    );
    log.record(event(AuditKind::Admin, 0));
    let (folder, skipped) = (log.folder.clone(), log.skipped.clone());
    drop(log);
    keep_writing(&folder, &events, &skipped);
    let log = FileAuditLog::new(data.path());
    assert_eq!(log.last(AuditKind::Admin, 9).len(), 1);
    let refusals = log.last(AuditKind::Refusal, usize::MAX);
    assert_eq!(refusals.iter().map(|it| it.skipped + 1).sum::<u64>(), 10_000);
}

/// Regression: each change was synced alone, so a script could fill the queue.
#[test]
fn waiting_changes_are_written_together() {
    let (data, (queue, events)) = (tempfile::tempdir().unwrap(), sync_channel(MAX_WAITING));
    let log = FileAuditLog::new(data.path());
    append(&log.folder, &[event(AuditKind::Admin, 0)]).unwrap();
    // A second write would now rotate the file.
    let current = File::options().append(true).open(log.folder.join("admin.log")).unwrap();
    current.set_len(MAX_FILE_BYTES - 10).unwrap();
    for number in 1..=100 {
        queue.send(event(AuditKind::Admin, number)).unwrap();
        queue.send(event(AuditKind::Refusal, number)).unwrap();
    }
    drop(queue);
    keep_writing(&log.folder, &events, &log.skipped);
    assert!(!log.folder.join("admin.old.log").exists());
    let numbers = log.last(AuditKind::Admin, 200).into_iter().map(|it| it.at_ms.get());
    assert!(numbers.eq((1..=100).rev()));
}
