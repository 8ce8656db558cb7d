//! Tests for incomplete data directories.
use super::*;

/// Regression: a node whose Raft log had been removed restarted without its votes, and could vote
/// twice in the same term.
#[test]
fn a_member_that_lost_its_database_or_log_does_not_open() {
    let folder = tempfile::tempdir().unwrap();
    for part in [DATABASE, RAFT_LOG] {
        std::fs::create_dir(folder.path().join(part)).unwrap();
        std::fs::write(folder.path().join(part).join("000001"), "data").unwrap();
    }
    check_complete(folder.path()).unwrap();
    for part in [DATABASE, RAFT_LOG] {
        let (here, aside) = (folder.path().join(part), folder.path().join("aside"));
        std::fs::rename(&here, &aside).unwrap();
        for is_mount_point in [false, true] {
            if is_mount_point {
                std::fs::create_dir_all(here.join("lost+found")).unwrap();
            }
            let refused = check_complete(folder.path());
            assert!(matches!(refused, Err(BootError::LostData { folder }) if folder == here));
        }
        std::fs::remove_dir_all(&here).unwrap();
        std::fs::rename(&aside, &here).unwrap();
    }
}
