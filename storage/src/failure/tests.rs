//! Tests which failures abort the process, the marks they leave, and their effect on startup.
use super::hook::is_storage_path;
use super::*;
use std::path::Path;
use std::process::{Command, Output};
use troupe_types::RegionId;

pub(crate) const CHILD: &str = "TROUPE_STORAGE_TEST_CHILD";

/// Returns the working directory if this process was spawned by a test.
pub(crate) fn child_dir() -> Option<PathBuf> {
    std::env::var_os(CHILD).map(PathBuf::from)
}

/// Runs the test `name` from this binary in a child process.
pub(crate) fn run_as_child(name: &str, folder: &Path) -> Output {
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args([name, "--exact", "--nocapture", "--test-threads=1"]).env(CHILD, folder);
    child.output().unwrap()
}

pub(crate) fn assert_aborted(output: &Output) {
    use std::os::unix::process::ExitStatusExt;
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.signal(), Some(libc::SIGABRT), "{:?} {stderr}", output.status);
    assert!(stderr.contains("fatal: "), "{stderr}");
}

fn nothing(_: &std::panic::PanicHookInfo<'_>) {}

fn announce(_: &std::panic::PanicHookInfo<'_>) {
    println!("seen by the extra hook");
}

/// Calls `panic` with the hook installed and prints whether it unwound.
fn panic_hooked(folder: PathBuf, extra: fn(&std::panic::PanicHookInfo<'_>), panic: fn()) {
    set_mark_dir(folder);
    install_panic_hook(extra);
    let unwound = std::panic::catch_unwind(panic);
    println!("unwound: {}", unwound.is_err());
}

fn assert_fatal(name: &str, reason: &str) {
    let dir = tempfile::tempdir().unwrap();
    let output = run_as_child(name, dir.path());
    assert_aborted(&output);
    assert!(!String::from_utf8_lossy(&output.stdout).contains("unwound"));
    let marks = read_marks(dir.path()).unwrap();
    assert_eq!(marks.len(), 1);
    assert!(marks[0].reason.contains(reason), "{}", marks[0].reason);
}

#[test]
fn a_panic_in_a_storage_call_is_fatal() {
    if let Some(folder) = child_dir() {
        return panic_hooked(folder, nothing, || {
            let _region = RegionScope::enter(RegionId(77));
            let _call = StorageCall::enter();
            panic!("within");
        });
    }
    assert_fatal("failure::tests::a_panic_in_a_storage_call_is_fatal", "region 77: within");
}

#[test]
fn a_fatal_payload_is_fatal() {
    if let Some(folder) = child_dir() {
        return panic_hooked(folder, nothing, || {
            std::panic::panic_any(StoreFatal("too many panics".to_owned()));
        });
    }
    assert_fatal("failure::tests::a_fatal_payload_is_fatal", "too many panics");
}

#[test]
fn any_other_panic_unwinds() {
    const NAME: &str = "failure::tests::any_other_panic_unwinds";
    if let Some(folder) = child_dir() {
        return panic_hooked(folder, announce, || {
            drop(StorageCall::enter());
            panic!("of a Region alone");
        });
    }
    let dir = tempfile::tempdir().unwrap();
    let output = run_as_child(NAME, dir.path());
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}");
    assert!(stdout.contains("seen by the extra hook"), "{stdout}");
    assert!(stdout.contains("unwound: true"), "{stdout}");
    assert_eq!(read_marks(dir.path()).unwrap(), []);
}

/// Regression test: the last message blocked, and with it the abort.
#[test]
fn a_blocked_stderr_does_not_prevent_the_abort() {
    use std::os::unix::process::ExitStatusExt;
    if child_dir().is_some() {
        // A thread that is stuck in a write holds this lock.
        let stderr = std::io::stderr().lock();
        std::thread::spawn(|| abort_process("the disk failed"));
        std::thread::sleep(std::time::Duration::from_secs(30));
        std::mem::forget(stderr);
        std::process::exit(0);
    }
    let name = "failure::tests::a_blocked_stderr_does_not_prevent_the_abort";
    let output = run_as_child(name, tempfile::tempdir().unwrap().path());
    assert_eq!(output.status.signal(), Some(libc::SIGABRT));
}

#[test]
fn a_fatal_error_names_its_causes() {
    const NAME: &str = "failure::tests::a_fatal_error_names_its_causes";
    if let Some(folder) = child_dir() {
        set_mark_dir(folder);
        let source = std::io::Error::other("the cable is out");
        fatal(&crate::StorageError::io("reading", Path::new("x"), source));
    }
    assert_fatal(NAME, "reading failed on x: the cable is out");
}

/// Regression: an essential actor's panic reached the log, and so the dashboard, with its keys.
#[test]
fn the_reason_for_an_abort_contains_no_keys() {
    if let Some(folder) = child_dir() {
        set_mark_dir(folder);
        abort_process("apply crashed: b\"secret\" has two owners");
    }
    assert_fatal("failure::tests::the_reason_for_an_abort_contains_no_keys", "b\"…\" has two");
}

#[test]
fn storage_panics_are_recognised_by_their_location() {
    let registry = "registry/src/index-1949cf8c6b5b557f";
    for file in [
        &format!("{registry}/raft-engine-0.4.2/src/engine.rs"),
        &format!("{registry}/rocksdb-0.25.0/src/db.rs"),
        "storage/src/engine/rocks.rs",
        "storage/src/raft_log/engine.rs",
    ] {
        assert!(is_storage_path(file), "{file}");
    }
    for file in [
        &format!("{registry}/raft-0.7.0/src/raft.rs"),
        "storage/src/apply.rs",
        "actors/replica/src/region_peer/core.rs",
    ] {
        assert!(!is_storage_path(file), "{file}");
    }
}

#[test]
fn scopes_nest() {
    assert_eq!(RegionScope::current(), None);
    let outer = RegionScope::enter(RegionId(1));
    let inner = RegionScope::enter(RegionId(2));
    assert_eq!(RegionScope::current(), Some(RegionId(2)));
    drop(inner);
    assert_eq!(RegionScope::current(), Some(RegionId(1)));
    drop(outer);
    assert_eq!(RegionScope::current(), None);
    let calls = (StorageCall::enter(), StorageCall::enter());
    drop(calls.0);
    assert!(StorageCall::is_active());
    drop(calls.1);
    assert!(!StorageCall::is_active());
}

#[test]
fn potential_user_data_is_redacted() {
    for (text, logged) in [
        ("index 7 is behind 9", "index 7 is behind 9"),
        (r#"bad key "se\"cret" here"#, r#"bad key "…" here"#),
        (r#"keys [b"a", b"b]"] of 3"#, "keys […] of 3"),
        (r#"range [b"a", b"b") and all behind"#, "range […]"),
        ("value [1, 2, [3]]\nnext", "value […] next"),
        (r#"open "quote"#, r#"open "…""#),
        ("open [1, 2", "open […]"),
    ] {
        assert_eq!(redact(text), logged);
    }
    assert!(redact(&"x".repeat(10_000)).len() < 1000);
}

#[test]
fn the_mark_records_every_abort_until_cleared() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(read_marks(dir.path()).unwrap(), []);
    let end = |at, reason: &str| AbortRecord { at: UnixMillis(at), reason: reason.to_owned() };
    write_mark(dir.path(), &end(5, "first\nof two lines")).unwrap();
    write_mark(dir.path(), &end(7, "second")).unwrap();
    let expected = [end(5, "first of two lines"), end(7, "second")];
    assert_eq!(read_marks(dir.path()).unwrap(), expected);
    let path = dir.path().join(PANIC_MARK);
    let torn = [std::fs::read(&path).unwrap(), b"1".to_vec()].concat();
    std::fs::write(&path, torn).unwrap();
    assert_eq!(read_marks(dir.path()).unwrap(), expected);
    clear_marks(dir.path()).unwrap();
    clear_marks(dir.path()).unwrap();
    assert_eq!(read_marks(dir.path()).unwrap(), []);
}

#[test]
fn three_aborts_in_ten_minutes_prevent_serving() {
    let now = UnixMillis(100 * WINDOW_MS);
    let ends = |ages_ms: &[u64]| -> Vec<AbortRecord> {
        let end = |age| AbortRecord { at: UnixMillis(now.get() - age), reason: String::new() };
        ages_ms.iter().copied().map(end).collect()
    };
    for (ages_ms, serves) in [
        (&[][..], true),
        (&[1, 2], true),
        (&[1, 2, 3], false),
        (&[1, 2, WINDOW_MS - 1], false),
        (&[1, 2, WINDOW_MS], true),
        (&[1, WINDOW_MS, 2 * WINDOW_MS, 3 * WINDOW_MS], true),
    ] {
        assert_eq!(may_serve(&ends(ages_ms), now), serves, "{ages_ms:?}");
    }
}

#[test]
fn an_abort_can_be_intercepted_on_the_current_thread() {
    let told = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
    let heard = told.clone();
    intercept_abort(move |reason| heard.borrow_mut().push(reason.to_owned()));
    let end = std::panic::catch_unwind(|| abort_process("a disk is gone"));
    assert!(end.unwrap_err().is::<Ended>());
    let error = crate::StorageError::Injected { what: "sync" };
    let work = std::panic::AssertUnwindSafe(|| fatal(&error));
    assert!(std::panic::catch_unwind(work).unwrap_err().is::<Ended>());
    assert_eq!(*told.borrow(), ["a disk is gone".to_owned(), error.to_string()]);
}
