//! Tests which recordings are kept, and who can read them.
use super::*;
use std::os::unix::fs::PermissionsExt;
use troupe_actors::runtime::observe::recording::Cause;
use troupe_types::{Generation, UnixMillis};

#[test]
fn requests_displace_older_requests_but_no_crash() {
    let data = tempfile::tempdir().unwrap();
    let archive = FileArchive::new(data.path(), Encryption::default());
    let save = |at, cause| {
        let (version, actor) = ("1".to_owned(), "store-1/region-7".to_owned());
        let (at, generation) = (UnixMillis(at), Generation(1));
        archive
            .save(Recording {
                version,
                at,
                actor,
                generation,
                cause,
                inputs: Vec::new(),
                tape: None,
            })
            .unwrap()
    };
    let crash = save(0, Cause::Crash("bug".to_owned()));
    let requests: Vec<PathBuf> = (1..=20).map(|at| save(at, Cause::Request)).collect();
    assert!(requests.iter().map(|file| file.exists()).eq((1..=20).map(|at| at > 4)));
    assert_eq!(crash.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let bytes = std::fs::read(crash).unwrap();
    assert_eq!(Recording::decode(&bytes).unwrap().cause, Cause::Crash("bug".to_owned()));
    assert_eq!(
        Recording::decode(&bytes[..bytes.len() - 1]).err(),
        Some("it is incomplete or damaged")
    );
}
