//! Lets serde encode raft-rs's types, for recordings: `#[serde(with = "serde_raft")]`.
use super::storage::is_ordinary;
use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, HardState, Message};
use raft::{ProgressState, StateRole};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::VecDeque;

/// A type that converts to and from one that serde knows.
pub(super) trait Convert: Sized {
    type Plain: Serialize + DeserializeOwned;
    fn to_plain(&self) -> Self::Plain;
    fn from_plain(plain: Self::Plain) -> Option<Self>;
}

pub(super) fn serialize<T: Convert, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
    value.to_plain().serialize(to)
}

pub(super) fn deserialize<'de, T: Convert, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    T::from_plain(Deserialize::deserialize(from)?).ok_or_else(|| Error::custom("invalid Raft data"))
}

/// Recordings omit the data of larger ordinary entries, and a replay gets zeros. A core never reads
/// that data, and copying it would slow every replica.
const MAX_RECORDED_DATA_BYTES: usize = 1024;

fn encode(value: &impl protobuf::Message) -> Bytes {
    value.write_to_bytes().expect("invariant: a Raft message encodes").into()
}

macro_rules! as_protobuf {
    ($($name:ty),*) => {$(
        impl Convert for $name {
            type Plain = Bytes;
            fn to_plain(&self) -> Bytes {
                encode(self)
            }
            fn from_plain(plain: Bytes) -> Option<Self> {
                Self::parse_from_carllerche_bytes(&plain).ok()
            }
        }
    )*};
}
as_protobuf!(ConfChangeV2, HardState);

impl Convert for Entry {
    /// The number is the length of the data, if that is left out.
    type Plain = (Bytes, Option<u32>);
    fn to_plain(&self) -> Self::Plain {
        if self.data.len() <= MAX_RECORDED_DATA_BYTES || !is_ordinary(self) {
            return (encode(self), None);
        }
        (encode(&Self { data: Bytes::new(), ..self.clone() }), Some(self.data.len() as u32))
    }
    fn from_plain((plain, omitted): Self::Plain) -> Option<Self> {
        let entry = Self::parse_from_carllerche_bytes(&plain).ok()?;
        let data = omitted.map_or(entry.data, |length| vec![0; length as usize].into());
        Some(Self { data, ..entry })
    }
}

impl Convert for Message {
    type Plain = (Bytes, Vec<<Entry as Convert>::Plain>);
    fn to_plain(&self) -> Self::Plain {
        let mut head = self.clone();
        let entries = head.take_entries().into_vec();
        (encode(&head), entries.to_plain())
    }
    fn from_plain((head, entries): Self::Plain) -> Option<Self> {
        let entries = Vec::<Entry>::from_plain(entries)?.into();
        Some(Self { entries, ..Self::parse_from_carllerche_bytes(&head).ok()? })
    }
}

macro_rules! as_number {
    ($name:ty: $($variant:ident),*) => {
        impl Convert for $name {
            type Plain = u8;
            fn to_plain(&self) -> u8 {
                *self as u8
            }
            fn from_plain(plain: u8) -> Option<Self> {
                [$(Self::$variant),*].into_iter().find(|it| *it as u8 == plain)
            }
        }
    };
}
as_number!(StateRole: Follower, PreCandidate, Candidate, Leader);
as_number!(ProgressState: Probe, Replicate, Snapshot);

macro_rules! as_list {
    ($($name:ident),*) => {$(
        impl<T: Convert> Convert for $name<T> {
            type Plain = Vec<T::Plain>;
            fn to_plain(&self) -> Self::Plain {
                self.iter().map(T::to_plain).collect()
            }
            fn from_plain(plain: Self::Plain) -> Option<Self> {
                plain.into_iter().map(T::from_plain).collect()
            }
        }
    )*};
}
as_list!(Vec, VecDeque);

impl<T: Convert> Convert for Box<T> {
    type Plain = T::Plain;
    fn to_plain(&self) -> T::Plain {
        T::to_plain(self)
    }
    fn from_plain(plain: T::Plain) -> Option<Self> {
        T::from_plain(plain).map(Self::new)
    }
}

impl<T: Convert> Convert for Option<T> {
    type Plain = Option<T::Plain>;
    fn to_plain(&self) -> Self::Plain {
        self.as_ref().map(T::to_plain)
    }
    fn from_plain(plain: Self::Plain) -> Option<Self> {
        plain.map_or(Some(None), |it| T::from_plain(it).map(Some))
    }
}

impl<T: Convert> Convert for (u64, T) {
    type Plain = (u64, T::Plain);
    fn to_plain(&self) -> Self::Plain {
        (self.0, self.1.to_plain())
    }
    fn from_plain((number, plain): Self::Plain) -> Option<Self> {
        Some((number, T::from_plain(plain)?))
    }
}

#[cfg(test)]
mod tests;
