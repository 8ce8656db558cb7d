//! Keys and Regions as clients see them. Pure.
//!
//! V2 keys are stored keys. V1 keys lack the prefix, and belong to one keyspace of one key space.
//! Clients need Regions to cover all keys, so the outermost ones are shown wider than they are:
//!
//! ```text
//! stored       [ raw )[ system )   [ transactional )
//! V2       ""[ raw                )[ transactional      )""
//! ```
use crate::proto::metapb;
use bytes::Bytes;
use troupe_config::TikvApi;
use troupe_types::key::{
    COORDINATOR_KEYSPACE, PREFIX_LEN, decode_ordered, encode_ordered, key_just_below, raw_key,
    raw_range, txn_key, txn_range,
};
use troupe_types::{Key, KeyRange, Peer, PeerRole, Region, RegionId, SYSTEM_REGION};

/// The Rust client's raw scan starts over after a Region without an end. In V1, the last raw Region
/// is therefore shown as two: the *tail* starts at this key, and has this bit set in its id.
/// The key is validly encoded, so that a transactional client gets as far as a clear error.
const TAIL_START: [u8; 18] = *b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\0\0\0\0\0\xf7";
const TAIL_BIT: u64 = 1 << 62;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Space {
    Raw,
    Txn,
}

/// An API version, and the keyspace of its keys if it is V1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View {
    pub(crate) api: TikvApi,
    pub(crate) keyspace: u32,
}

pub(crate) fn region_id(shown: u64) -> RegionId {
    RegionId(shown & !TAIL_BIT)
}

pub(crate) fn peer(peer: Peer) -> metapb::Peer {
    let role = match peer.role {
        PeerRole::Voter => metapb::PeerRole::Voter,
        PeerRole::Learner => metapb::PeerRole::Learner,
        PeerRole::IncomingVoter => metapb::PeerRole::IncomingVoter,
        PeerRole::DemotingVoter => metapb::PeerRole::DemotingVoter,
    };
    metapb::Peer { id: peer.id.get(), store_id: peer.store.get(), role: role.into() }
}

impl View {
    /// Returns the stored keys that clients may use in `space`, if any.
    pub(crate) fn keys(self, space: Space) -> Option<KeyRange> {
        match (self.api, space) {
            (TikvApi::V2, Space::Raw) => Some(KeyRange::raw_space()),
            (TikvApi::V2, Space::Txn) => {
                Some(KeyRange::new(txn_key(0, b""), txn_key(COORDINATOR_KEYSPACE, b"")))
            }
            (TikvApi::V1Raw, Space::Raw) => Some(raw_range(self.keyspace, b"", b"")),
            (TikvApi::V1Txn, Space::Txn) => Some(txn_range(self.keyspace, b"", b"")),
            (TikvApi::V1Raw, Space::Txn) | (TikvApi::V1Txn, Space::Raw) => None,
        }
    }

    /// Returns the transactional space, unless clients may only use raw keys.
    pub(crate) fn main_space(self) -> Space {
        if self.api == TikvApi::V1Raw { Space::Raw } else { Space::Txn }
    }

    /// Returns the range from the first to the last stored key that clients may use.
    pub(crate) fn all(self) -> KeyRange {
        let spaces = [Space::Raw, Space::Txn].into_iter().filter_map(|space| self.keys(space));
        spaces.reduce(|raw, txn| KeyRange::new(raw.start, txn.end)).unwrap_or_default()
    }

    pub(crate) fn stored(self, key: Bytes) -> Key {
        match self.api {
            TikvApi::V2 => key,
            TikvApi::V1Raw => raw_key(self.keyspace, &key),
            TikvApi::V1Txn => txn_key(self.keyspace, &key),
        }
    }

    pub(crate) fn shown(self, key: Key) -> Bytes {
        if self.api == TikvApi::V2 { key } else { key.slice(PREFIX_LEN.min(key.len())..) }
    }

    /// Converts a key in the form that PD uses. One from a client of another API version is taken as
    /// it is, so that the client reaches a Store and gets a clear error.
    pub(crate) fn stored_bound(self, bound: &Bytes) -> Key {
        let decoded = decode_ordered(bound).filter(|_| self.api != TikvApi::V1Raw);
        self.stored(decoded.map_or_else(|| bound.clone(), |(key, _)| key))
    }

    /// Returns a stored key in the Region that clients see at `bound`, or a little before it.
    pub(crate) fn anchor(self, bound: &Bytes, is_before: bool) -> Key {
        let (all, key) = (self.all(), self.stored_bound(bound));
        let key = if is_before { key_just_below(&key) } else { key };
        let gap = KeyRange::new(KeyRange::raw_space().end, KeyRange::txn_space().start);
        match key {
            key if key >= all.end => key_just_below(&all.end),
            key if gap.contains(&key) => key_just_below(&gap.start),
            key => key.max(all.start),
        }
    }

    /// Returns the stored range of the Region that clients know by `id`, given that of the real one.
    pub(crate) fn range_of(self, id: u64, range: KeyRange) -> KeyRange {
        match self.tail_of(&range) {
            Some(tail) if id & TAIL_BIT == 0 => KeyRange::new(range.start, tail),
            Some(tail) => KeyRange::new(tail, range.end),
            None => range,
        }
    }

    fn tail_of(self, range: &KeyRange) -> Option<Key> {
        let tail = (self.api == TikvApi::V1Raw).then(|| raw_key(self.keyspace, &TAIL_START))?;
        (range.start < tail && tail < range.end).then_some(tail)
    }

    /// Returns what clients see of `region`: nothing, one Region, or one and the tail.
    pub(crate) fn regions(self, region: &Region) -> Vec<metapb::Region> {
        if region.id == SYSTEM_REGION || region.range.intersect(&self.all()).is_none() {
            return Vec::new();
        }
        let tail = self.tail_of(&region.range).map(|_| region.id.get() | TAIL_BIT);
        let show = |id| {
            let KeyRange { start, end } = self.range_of(id, region.range.clone());
            metapb::Region {
                id,
                start_key: self.shown_bound(start),
                end_key: self.shown_bound(end),
                region_epoch: Some(metapb::RegionEpoch {
                    conf_ver: region.epoch.conf_ver,
                    version: region.epoch.version,
                }),
                peers: region.peers.iter().copied().map(peer).collect(),
            }
        };
        [region.id.get()].into_iter().chain(tail).map(show).collect()
    }

    pub(crate) fn shown_bound(self, key: Key) -> Bytes {
        let all = self.all();
        match self.api {
            _ if key <= all.start || key >= all.end => Bytes::new(),
            TikvApi::V1Raw => self.shown(key),
            TikvApi::V2 if key == KeyRange::raw_space().end => {
                encode_ordered(&KeyRange::txn_space().start)
            }
            TikvApi::V2 | TikvApi::V1Txn => encode_ordered(&self.shown(key)),
        }
    }
}
