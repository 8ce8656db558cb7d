//! BR's encryption: AES in counter mode over a whole file. BR stores each file's initial counter. Pure.
use super::{Result, invalid};
use crate::proto::backup::CipherInfo;
use crate::proto::backup::cipher_info::Method;
use aes::{Aes128, Aes192, Aes256};
use ctr::Ctr128BE;
use ctr::cipher::{KeyIvInit, StreamCipher};

pub(super) const IV_BYTES: usize = 16;

/// Encrypts or decrypts the next bytes of a file.
pub(super) type Cipher = Box<dyn FnMut(&mut [u8]) + Send>;

pub(super) fn is_enabled(info: &CipherInfo) -> bool {
    !matches!(Method::try_from(info.cipher_type), Ok(Method::Unknown | Method::Plaintext))
}

pub(super) fn new(info: &CipherInfo, iv: &[u8]) -> Result<Cipher> {
    match Method::try_from(info.cipher_type) {
        Ok(Method::Unknown | Method::Plaintext) => Ok(Box::new(|_| {})),
        Ok(Method::Aes128Ctr) => start::<Ctr128BE<Aes128>>(&info.cipher_key, iv),
        Ok(Method::Aes192Ctr) => start::<Ctr128BE<Aes192>>(&info.cipher_key, iv),
        Ok(Method::Aes256Ctr) => start::<Ctr128BE<Aes256>>(&info.cipher_key, iv),
        Err(_) => Err(invalid("the encryption must be aes128-ctr, aes192-ctr or aes256-ctr")),
    }
}

fn start<C: KeyIvInit + StreamCipher + Send + 'static>(key: &[u8], iv: &[u8]) -> Result<Cipher> {
    let mut cipher = C::new_from_slices(key, iv)
        .map_err(|_| invalid("the encryption key or IV has the wrong length for its method"))?;
    Ok(Box::new(move |bytes| cipher.apply_keystream(bytes)))
}
