//! Tests of keys, their rotation, and the format of files.
use super::*;
use proptest::prelude::*;
use tempfile::TempDir;

const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// Returns master keys that each repeat one digit.
pub(crate) fn masters(digits: &str) -> MasterKeys {
    let lines: Vec<_> = digits.chars().map(|digit| digit.to_string().repeat(64)).collect();
    MasterKeys::parse(&lines.join("\n")).unwrap()
}

pub(crate) fn encrypted_folder() -> (Encryption, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (Encryption::create(dir.path(), &masters("a"), UnixMillis(0)).unwrap(), dir)
}

pub(crate) fn new_data_key(encryption: &Encryption) {
    assert!(encryption.rotate(&masters("a"), UnixMillis(0), Duration::ZERO).unwrap());
}

/// Returns the files under `folder` that contain `text`.
pub(crate) fn files_with(folder: &Path, text: &str) -> Vec<PathBuf> {
    let search = |path: PathBuf| match std::fs::read(&path) {
        Ok(content) => {
            Vec::from_iter(String::from_utf8_lossy(&content).contains(text).then_some(path))
        }
        Err(_) if path.is_dir() => files_with(&path, text),
        Err(_) => Vec::new(),
    };
    std::fs::read_dir(folder).unwrap().flat_map(|entry| search(entry.unwrap().path())).collect()
}

fn unlock(dir: &TempDir, digits: &str) -> Result<Encryption, KeyError> {
    Encryption::unlock(dir.path(), Some(&masters(digits)))
}

fn refusal(result: Result<Encryption, KeyError>) -> String {
    result.err().expect("the directory stays locked").to_string()
}

/// The example of NIST SP 800-38A, F.5.5.
#[test]
fn the_cipher_is_aes_256_in_counter_mode() {
    let bytes = |text| hex::decode(text).unwrap();
    let key = bytes("603deb1015ca71be2b73aef0857d77811f352c073b6108d72d9810a30914dff4");
    let nonce = bytes("f0f1f2f3f4f5f6f7f8f9fafbfcfdfeff");
    let cipher = Cipher::new(cipher::expand(&key.try_into().unwrap()), nonce.try_into().unwrap());
    let mut second = bytes("ae2d8a571e03ac9c9eb76fac45af8e51");
    cipher.apply(16, &mut second);
    assert_eq!(second, bytes("f443e3ca4d62b59aca84e990cacaf5c5"));
}

proptest! {
    #[test]
    fn any_part_of_a_file_can_be_decrypted(from in 0..3000_usize, length in 0..3000_usize) {
        let cipher = Cipher::ephemeral();
        let plain: Vec<u8> = (0..6000).map(|at| at as u8).collect();
        let mut file = plain.clone();
        cipher.apply(0, &mut file);
        cipher.apply(from as u64, &mut file[from..][..length]);
        prop_assert_eq!(&file[from..][..length], &plain[from..][..length]);
    }
}

#[test]
fn a_file_is_encrypted_in_place_once_and_can_be_renamed() {
    let (encryption, dir) = encrypted_folder();
    let (path, moved) = (dir.path().join("file"), dir.path().join("moved"));
    std::fs::write(&path, "a secret").unwrap();
    assert_eq!(encryption.read(&path).unwrap(), b"a secret");
    std::fs::write(dir.path().join("file.new"), "left by a crash").unwrap();
    encryption.encrypt_file(&path).unwrap();
    encryption.encrypt_file(&path).unwrap();
    assert_eq!(files_with(dir.path(), "secret"), [""; 0].map(PathBuf::from));
    std::fs::rename(&path, &moved).unwrap();
    assert_eq!(unlock(&dir, "a").unwrap().read(&moved).unwrap(), b"a secret");
    assert_ne!(
        encryption.seal(&[0; 16])[HEADER_BYTES..],
        encryption.seal(&[0; 16])[HEADER_BYTES..]
    );
}

#[test]
fn a_damaged_or_foreign_header_is_an_error() {
    let ((own, _dir), (other, _other)) = (encrypted_folder(), encrypted_folder());
    let file = own.seal(b"content").into_owned();
    assert!(other.cipher_of(&file).is_err());
    assert!(own.cipher_of(&file[..HEADER_BYTES - 1]).is_err());
    for at in header::MARK_BYTES..HEADER_BYTES {
        let mut damaged = file.clone();
        damaged[at] ^= 1;
        assert!(own.cipher_of(&damaged).is_err(), "byte {at}");
    }
}

#[test]
fn a_missing_wrong_or_damaged_key_is_named() {
    let (_, dir) = encrypted_folder();
    let (path, ids) = (dir.path().join(KEYS_FILE), masters("ab").ids());
    let saved = std::fs::read(&path).unwrap();
    assert!(refusal(Encryption::unlock(dir.path(), None)).ends_with("no master key is configured"));
    let expected = format!("needs the master key with id {}, but got only {}", ids[0], ids[1]);
    assert!(refusal(unlock(&dir, "b")).ends_with(&expected));
    assert!(Encryption::create(dir.path(), &masters("b"), UnixMillis(0)).is_err());
    assert_eq!(std::fs::read(&path).unwrap(), saved);
    for at in 0..saved.len() {
        let mut damaged = saved.clone();
        damaged[at] ^= 1;
        for content in [&damaged[..], &saved[..at]] {
            std::fs::write(&path, content).unwrap();
            assert!(matches!(unlock(&dir, "a"), Err(KeyError::Lost(_))), "byte {at}");
        }
    }
}

#[test]
fn a_new_master_key_replaces_the_old_one_and_starts_a_data_key() {
    let (encryption, dir) = encrypted_folder();
    let (old, rotate) = (encryption.seal(b"old"), |digits| {
        encryption.rotate(&masters(digits), UnixMillis(1), WEEK)
    });
    assert!(matches!(rotate("b"), Err(KeyError::WrongMasterKey { .. })));
    assert!(!rotate("ab").unwrap());
    assert!(unlock(&dir, "ba").is_ok());
    let stolen = unlock(&dir, "a").unwrap();
    assert!(rotate("ba").unwrap());
    assert!(!rotate("b").unwrap());
    assert!(unlock(&dir, "a").is_err());
    let (reopened, new) = (unlock(&dir, "b").unwrap(), encryption.seal(b"new"));
    assert_eq!(reopened.status(), encryption.status());
    assert!(reopened.cipher_of(&old).is_ok() && reopened.cipher_of(&new).is_ok());
    assert!(stolen.cipher_of(&new).is_err());
}

#[test]
fn a_data_key_is_replaced_when_it_is_old_and_only_once_the_next_is_saved() {
    let (encryption, dir) = encrypted_folder();
    let (first, week) = (encryption.current_key(), troupe_types::to_millis(WEEK));
    let rotate = |at| encryption.rotate(&masters("a"), UnixMillis(at), WEEK);
    assert!(!rotate(week - 1).unwrap());
    let obstacle = dir.path().join("encryption-keys.new");
    std::fs::create_dir(&obstacle).unwrap();
    assert!(rotate(week).is_err());
    assert_eq!(encryption.current_key(), first);
    std::fs::remove_dir(obstacle).unwrap();
    assert!(rotate(week).unwrap());
    assert_ne!(encryption.current_key(), first);
    assert!(!rotate(0).unwrap(), "the clock went back");
}

#[test]
fn a_running_node_repairs_its_file_of_keys() {
    let (encryption, dir) = encrypted_folder();
    let path = dir.path().join(KEYS_FILE);
    let outdated = std::fs::read(&path).unwrap();
    new_data_key(&encryption);
    let file = encryption.seal(b"content");
    for content in [None, Some(&b"damaged"[..]), Some(&outdated)] {
        content
            .map_or_else(|| std::fs::remove_file(&path), |it| std::fs::write(&path, it))
            .unwrap();
        encryption.rotate(&masters("a"), UnixMillis(0), WEEK).unwrap();
        assert!(unlock(&dir, "a").unwrap().cipher_of(&file).is_ok());
    }
}

#[test]
fn a_rotation_keeps_the_keys_that_an_earlier_process_has_added() {
    let (earlier, dir) = encrypted_folder();
    let later = unlock(&dir, "a").unwrap();
    new_data_key(&earlier);
    new_data_key(&later);
    assert!(unlock(&dir, "a").unwrap().cipher_of(&earlier.seal(b"")).is_ok());
}

#[test]
fn master_keys_come_from_a_file_or_a_command() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    let failure = |source: KeySource| source.read().err().unwrap().to_string();
    assert!(failure(KeySource::File(path.clone())).contains("No such file"));
    let base64 = format!("{}=", "A".repeat(43));
    std::fs::write(&path, format!("\u{feff}# new\r\n {} \r\n\n\u{feff}{base64}", "a".repeat(64)))
        .unwrap();
    let command = KeySource::Command(format!("cat '{}'", path.display()));
    for source in [KeySource::File(path.clone()), command] {
        assert_eq!(source.read().unwrap().ids(), masters("a0").ids());
    }
    let of = |command: &str| failure(KeySource::Command(command.to_owned()));
    assert!(of("true").ends_with("found no key"));
    assert!(of(&format!("echo {base64}; exit 3")).ends_with("ended with exit status: 3"));
    assert!(of("echo; echo abcdef").contains("line 2 is not 32 bytes"));
    assert!(!of("echo abcdef").contains("abcdef"));
    assert!(of("yes 2>/dev/null").contains("its command"));
    assert!(master::run("sleep 600", Duration::ZERO).unwrap_err().starts_with("did not finish"));
}

#[test]
fn a_source_that_invents_its_keys_is_not_confirmed() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    std::fs::write(&path, format!("{}\n{}", "b".repeat(64), "a".repeat(64))).unwrap();
    assert!(KeySource::File(path.clone()).confirm(&masters("a")).is_ok());
    let random = "od -An -N32 -tx1 /dev/urandom | tr -d ' \\n'; echo";
    let source = KeySource::Command(format!("{random}; cat '{}'", path.display()));
    let refused = source.confirm(&source.read().unwrap()).unwrap_err();
    assert!(refused.to_string().ends_with("a different key each time"), "{refused}");
}

#[test]
fn only_one_of_several_starts_creates_the_keys() {
    let dir = tempfile::tempdir().unwrap();
    let create = || Encryption::create(dir.path(), &masters("a"), UnixMillis(0)).ok();
    let created =
        std::thread::scope(|scope| [(); 8].map(|()| scope.spawn(create)).map(|it| it.join()));
    let keys = created.into_iter().filter_map(|it| it.unwrap()?.current_key());
    assert_eq!(Vec::from_iter(keys), [unlock(&dir, "a").unwrap().current_key().unwrap()]);
}
