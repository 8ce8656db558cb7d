//! Tests of the room that uploads may take, and of their encryption.
use super::*;

#[test]
fn uploads_leave_room_for_their_rows_and_the_reserve() {
    let check = |reserve, staged, own| {
        check_room((1000, 100), reserve, staged, own).map_err(|error| error.code)
    };
    assert_eq!(check(10, 80, 80), Ok(()));
    assert_eq!(check(10, 81, 81), Err(Code::DiskFull));
    assert_eq!(check(10, 81, 40), Err(Code::ServerBusy));
    // The reserve is at most 2% of the disk.
    assert_eq!(check(5000, 60, 60), Ok(()));
}

#[test]
fn a_node_with_encryption_stages_no_plain_text() {
    let (folder, mut config) = (tempfile::tempdir().unwrap(), Config::default());
    config.node.data = vec![folder.path().into()];
    for source in [None, Some("master.key".to_owned())] {
        config.encryption.master_key_file = source;
        let staged = ScratchDisk::new(&config, 0).create().unwrap();
        staged.append(&mut b"a planted ".to_vec()).unwrap();
        staged.append(&mut b"secret".to_vec()).unwrap();
        let (mut content, mut on_disk) = ([0; 14], [0; 14]);
        staged
            .read_exact_at(&mut content, 2)
            .and(staged.file.read_exact_at(&mut on_disk, 2))
            .unwrap();
        assert_eq!(&content, b"planted secret");
        assert_eq!(on_disk != content, config.encryption.is_on());
    }
}
