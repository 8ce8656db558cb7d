//! The macro that declares a section, and the metadata it records for each key.
use crate::listeners::TikvListener;
use crate::sections::{LogFormat, TikvApi};
use crate::units::ByteSize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The syntax of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    Integer,
    Boolean,
    /// A string such as `"250ms"`.
    Duration,
    /// A string such as `"64MiB"`, or a whole number of bytes.
    Size,
    /// A list of strings; comma-separated in environment variables and flags.
    List,
    /// A table of strings; comma-separated `name=value` pairs in environment variables and flags.
    Map,
}

/// Metadata for one configuration key.
#[derive(Clone, Copy, Debug)]
pub struct KeyInfo {
    /// Name of the Rust field. Files use `-` in place of `_`.
    pub field: &'static str,
    /// Meaning, unit and range, line by line.
    pub doc: &'static [&'static str],
    pub kind: Kind,
}

impl KeyInfo {
    /// Returns the key as written in a file, such as `election-ticks`.
    #[must_use]
    pub fn name(&self) -> String {
        self.field.replace('_', "-")
    }
}

/// Metadata for one configuration section.
#[derive(Clone, Copy, Debug)]
pub struct SectionInfo {
    /// Name in a file, such as `raft`.
    pub name: &'static str,
    /// The description, line by line.
    pub doc: &'static [&'static str],
    /// In the order of the sample file.
    pub keys: &'static [KeyInfo],
}

impl SectionInfo {
    /// Looks up a key by the name used in files.
    #[must_use]
    pub fn key(&self, name: &str) -> Option<&'static KeyInfo> {
        self.keys.iter().find(|key| key.name() == name)
    }
}

/// A type that can be used as a configuration value.
pub(crate) trait Keyed {
    const KIND: Kind;
}

macro_rules! kinds {
    ($($type:ty => $kind:ident),+ $(,)?) => {
        $(impl Keyed for $type { const KIND: Kind = Kind::$kind; })+
    };
}

kinds! {
    String => Text,
    Option<String> => Text,
    LogFormat => Text,
    TikvApi => Text,
    u32 => Integer,
    u64 => Integer,
    usize => Integer,
    bool => Boolean,
    Duration => Duration,
    ByteSize => Size,
    Vec<String> => List,
    Vec<TikvListener> => List,
    Vec<PathBuf> => List,
    BTreeMap<String, String> => Map,
}

/// Declares a section: the struct with its documentation, its defaults, and its [`SectionInfo`].
macro_rules! section {
    (
        $(#[doc = $about:literal])+
        $name:ident as $section:literal {
            $(
                $(#[doc = $doc:literal])+
                $(#[serde($($serde:tt)*)])?
                $field:ident: $type:ty = $default:expr,
            )+
        }
    ) => {
        $(#[doc = $about])+
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
        pub struct $name {
            $(
                $(#[doc = $doc])+
                $(#[serde($($serde)*)])?
                pub $field: $type,
            )+
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $default,)+ }
            }
        }

        impl $name {
            /// Name, description and keys.
            pub const INFO: $crate::table::SectionInfo = $crate::table::SectionInfo {
                name: $section,
                doc: &[$($about),+],
                keys: &[$(
                    $crate::table::KeyInfo {
                        field: stringify!($field),
                        doc: &[$($doc),+],
                        kind: <$type as $crate::table::Keyed>::KIND,
                    },
                )+],
            };
        }
    };
}
pub(crate) use section;
