//! Tests of files that are saved in the background.
use super::*;

#[test]
fn a_failed_save_is_retried() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("nodes.json");
    // A directory in the way fails the last step, so the temporary file shows the first attempt.
    std::fs::create_dir(&path).unwrap();
    let saver = Saver::start(path.clone());
    saver.save(&7);
    let until = |holds: &dyn Fn() -> bool| {
        let waits = (0..2_000).take_while(|_| !holds());
        waits.for_each(|_| std::thread::sleep(Duration::from_millis(10)));
        assert!(holds());
    };
    let temporary = PathBuf::from(format!("{}.new", path.display()));
    // Only a second attempt writes the temporary file again.
    until(&|| temporary.exists());
    std::fs::remove_file(&temporary).unwrap();
    until(&|| temporary.exists());
    std::fs::remove_dir(&path).unwrap();
    until(&|| std::fs::read(&path).is_ok_and(|saved| saved == b"7"));
}
