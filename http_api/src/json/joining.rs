//! The token and the bodies with which a new node gets its certificate.
use std::fmt;
use troupe_actors::transport::tls::secrets;
pub use troupe_json::joining::*;
use troupe_types::access::Digest;

const PREFIX: &str = "troupe_join_";

/// A one-time secret, and the fingerprint of the authority whose cluster it admits to.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub fingerprint: Digest,
    pub secret: String,
}

impl JoinToken {
    /// Parses the form that [`JoinToken::reveal`] returns.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (fingerprint, secret) = text.trim().strip_prefix(PREFIX)?.split_once('_')?;
        let is_hash = |text: &str| text.len() == 64 && text.bytes().all(|c| c.is_ascii_hexdigit());
        let token = Self { fingerprint: Digest(fingerprint.to_owned()), secret: secret.to_owned() };
        (is_hash(fingerprint) && is_hash(secret)).then_some(token)
    }

    /// Returns the text for `troupe start --token`.
    #[must_use]
    pub fn reveal(&self) -> String {
        format!("{PREFIX}{}_{}", self.fingerprint.0, self.secret)
    }
}

/// Omits the secret.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({})", secrets::digest(self.secret.as_bytes()).id())
    }
}
