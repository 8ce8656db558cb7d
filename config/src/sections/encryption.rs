//! Settings for encryption at rest.
use crate::table::section;
use std::time::Duration;

section! {
    /// Encryption of this node's files. It is on if a source of master keys is set, and cannot be
    /// turned off again. See docs/operating/encryption.md.
    EncryptionConfig as "encryption" {
        /// File with the master key: 32 bytes in hexadecimal or Base64. Keep it off the data's disk.
        /// To rotate, put the new key on the first line and the old one below; the node notices.
        #[serde(with = "crate::units::empty_is_none")]
        master_key_file: Option<String> = None,
        /// Shell command that prints what `master-key-file` would hold, such as a call of a key
        /// management service. It runs at the start and about once a minute.
        #[serde(with = "crate::units::empty_is_none")]
        master_key_command: Option<String> = None,
        /// New files get a new data key after this time. At least 1h.
        #[serde(with = "crate::units::duration")]
        data_key_lifetime: Duration = Duration::from_secs(7 * 86_400),
    }
}

impl EncryptionConfig {
    /// Returns whether a source of master keys is set.
    #[must_use]
    pub const fn is_on(&self) -> bool {
        self.master_key_file.is_some() || self.master_key_command.is_some()
    }
}
