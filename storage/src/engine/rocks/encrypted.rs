//! Gives RocksDB a file system that encrypts. `encrypted/file_system.cc` calls back into this file.
#![allow(unsafe_code, reason = "the binding has no custom file systems")]
use crate::encryption::{Cipher, Encryption, HEADER_BYTES};
use crate::error::StorageError;
use rocksdb::Env;
use std::slice;

/// Owns `keys`. The C++ side passes back only pointers that it got from here and has not dropped,
/// and buffers of the given size. A null cipher means a plain file.
#[repr(C)]
struct Callbacks {
    keys: *mut Encryption,
    header_bytes: usize,
    begin_file: unsafe extern "C" fn(*mut Encryption, *mut u8) -> *mut Cipher,
    cipher_of: unsafe extern "C" fn(*mut Encryption, *const u8, usize, *mut *mut Cipher) -> bool,
    apply: unsafe extern "C" fn(*mut Cipher, u64, *mut u8, usize),
    drop_cipher: unsafe extern "C" fn(*mut Cipher),
    drop_keys: unsafe extern "C" fn(*mut Encryption),
}

#[cfg(not(foreign_rocksdb))]
unsafe extern "C" {
    #[expect(improper_ctypes, reason = "C++ never looks behind the pointers")]
    fn troupe_encrypting_env(callbacks: Callbacks) -> *mut librocksdb_sys::rocksdb_env_t;
}

/// The headers of a system's RocksDB may differ from those that the C++ side would be compiled with.
#[cfg(foreign_rocksdb)]
unsafe fn troupe_encrypting_env(callbacks: Callbacks) -> *mut librocksdb_sys::rocksdb_env_t {
    // SAFETY: nothing else has the pointer.
    unsafe { (callbacks.drop_keys)(callbacks.keys) };
    std::ptr::null_mut()
}

/// Returns the environment for files under `encryption`. All of them share RocksDB's threads.
pub(super) fn env(encryption: &Encryption) -> Result<Env, StorageError> {
    if !encryption.is_on() {
        return Env::new().map_err(StorageError::engine);
    }
    let callbacks = Callbacks {
        keys: Box::into_raw(Box::new(encryption.clone())),
        header_bytes: HEADER_BYTES,
        begin_file,
        cipher_of,
        apply,
        drop_cipher: drop_box,
        drop_keys: drop_box,
    };
    // SAFETY: both sides declare the same struct.
    let env = unsafe { troupe_encrypting_env(callbacks) };
    if env.is_null() {
        let detail = "a build with the system's RocksDB cannot encrypt".to_owned();
        return Err(StorageError::Inconsistent { detail });
    }
    // SAFETY: the environment is new, and `Env` becomes its only owner.
    Ok(unsafe { Env::from_raw(env) })
}

unsafe extern "C" fn begin_file(keys: *mut Encryption, header: *mut u8) -> *mut Cipher {
    // SAFETY: see `Callbacks`.
    let (keys, header) = unsafe { (&*keys, slice::from_raw_parts_mut(header, HEADER_BYTES)) };
    let (new, cipher) = keys.begin_file();
    header.copy_from_slice(&new);
    Box::into_raw(Box::new(cipher))
}

unsafe extern "C" fn cipher_of(
    keys: *mut Encryption,
    head: *const u8,
    size: usize,
    found: *mut *mut Cipher,
) -> bool {
    // SAFETY: see `Callbacks`.
    let (keys, head, found) = unsafe { (&*keys, slice::from_raw_parts(head, size), &mut *found) };
    let Ok(cipher) = keys.cipher_of(head) else { return false };
    if !cipher.is_plain() {
        *found = Box::into_raw(Box::new(cipher));
    }
    true
}

unsafe extern "C" fn apply(cipher: *mut Cipher, offset: u64, data: *mut u8, size: usize) {
    if size > 0 {
        // SAFETY: see `Callbacks`. RocksDB does not map files, so the buffer is writable.
        unsafe { (*cipher).apply(offset, slice::from_raw_parts_mut(data, size)) }
    }
}

unsafe extern "C" fn drop_box<T>(boxed: *mut T) {
    // SAFETY: see `Callbacks`.
    drop(unsafe { Box::from_raw(boxed) });
}
