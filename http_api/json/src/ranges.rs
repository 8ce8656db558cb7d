//! Key ranges as users know them, and the bodies that describe splits, merges and boundaries.
use crate::bytes::{BytesIn, BytesOut, Enc};
use crate::reply::Hex64;
use crate::txn::when::WallTime;
use serde::{Deserialize, Serialize};
use troupe_types::key::{
    COORDINATOR_KEYSPACE, PREFIX_LEN, RAW_PREFIX, TXN_PREFIX, keyspace_of, user_key,
};
use troupe_types::pd::{KeepTogether, MergeCause, RangeEvent, RangeEventKind};
use troupe_types::range_change::{RegionLoad, SplitCause};
use troupe_types::trace::{merge_trace, split_trace};
use troupe_types::{Key, KeyRange, Merge};
use utoipa::ToSchema;

/// Returns the API's name for the key space of a stored key.
#[must_use]
pub fn space_of(stored: &[u8]) -> &'static str {
    match (stored.first(), keyspace_of(stored)) {
        (Some(&TXN_PREFIX), Some(..COORDINATOR_KEYSPACE)) => "kv",
        (Some(&RAW_PREFIX), Some(_)) => "raw",
        _ if KeyRange::system().contains(stored) => "system",
        _ => "internal",
    }
}

/// Returns the keyspace of a user's stored key, unless it is the default one.
#[must_use]
pub fn keyspace_out(stored: &[u8]) -> Option<u32> {
    keyspace_of(stored).filter(|id| *id > 0 && matches!(space_of(stored), "kv" | "raw"))
}

/// Shows a stored key without its key space.
#[must_use]
pub fn key_out(stored: &Key, enc: Enc) -> BytesOut {
    BytesOut::key(user_key(stored).unwrap_or_default(), enc)
}

/// A range of keys in one space.
#[derive(Debug, Serialize, ToSchema)]
pub struct RangeOut {
    /// `kv` or `raw`. The database keeps its own rows in `system` (the Placement Driver) and
    /// `internal` (leases and idempotency keys). Internal rows share the last Region of `kv` until it
    /// splits among them.
    pub space: &'static str,
    /// Id of the keyspace in which the range starts; absent for keyspace 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<u32>,
    /// First key of the range; null if it starts at the beginning of the keyspace.
    pub start: Option<BytesOut>,
    /// First key after the range; null if it extends to the end of the keyspace or beyond.
    pub end: Option<BytesOut>,
}

impl RangeOut {
    /// Converts a range of stored keys.
    #[must_use]
    pub fn new(range: &KeyRange, enc: Enc) -> Self {
        let (space, keyspace) = (space_of(&range.start), keyspace_out(&range.start));
        let bound = |stored: &Key| {
            let is_inside = (space_of(stored), keyspace_out(stored)) == (space, keyspace);
            (stored.len() > PREFIX_LEN && is_inside).then(|| key_out(stored, enc))
        };
        Self { space, keyspace, start: bound(&range.start), end: bound(&range.end) }
    }
}

/// Recent requests at a Region's leader.
#[derive(Debug, Serialize, ToSchema)]
pub struct LoadOut {
    pub reads_per_second: u64,
    pub writes_per_second: u64,
    /// Bytes read and written.
    pub bytes_per_second: u64,
}

impl From<RegionLoad> for LoadOut {
    fn from(RegionLoad { reads, writes, bytes }: RegionLoad) -> Self {
        Self { reads_per_second: reads, writes_per_second: writes, bytes_per_second: bytes }
    }
}

/// A Region's part in a merge that is under way.
#[derive(Debug, Serialize, ToSchema)]
pub struct MergeOut {
    /// `expecting`: it serves requests and waits to absorb its right neighbour. `frozen`: it has
    /// stopped serving so that its left neighbour can absorb it. `sealed`: the merge is final.
    pub state: &'static str,
    /// Id of the other Region.
    pub with: u64,
}

impl MergeOut {
    /// Returns `None` if the Region is not merging.
    #[must_use]
    pub fn new(merge: Merge) -> Option<Self> {
        let (state, with) = match merge {
            Merge::None | Merge::Fenced(_) => return None,
            Merge::Expecting { source, .. } => ("expecting", source),
            Merge::Frozen(handover) => ("frozen", handover.target),
            Merge::Sealed(handover) => ("sealed", handover.target),
        };
        Some(Self { state, with: with.get() })
    }
}

/// Where to split a Region.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SplitBody {
    /// Keys in the Region, in any order. Each becomes the first key of a new Region. Except in keyspace 0,
    /// a key may be empty. Default: the key that divides its data roughly in half.
    #[schema(min_items = 1, max_items = 64)]
    pub keys: Option<Vec<BytesIn>>,
}

/// The neighbour to merge with.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MergeBody {
    /// Id of the left or right neighbour. Default: the right one.
    pub with: Option<u64>,
}

/// A completed split or merge.
#[derive(Debug, Serialize, ToSchema)]
pub struct RangeEventOut {
    /// Counts the cluster's splits and merges, from 1.
    pub number: u64,
    /// When the Placement Driver learned of it.
    #[schema(value_type = String, format = DateTime)]
    pub at: WallTime,
    /// `split` or `merge`.
    pub kind: &'static str,
    /// Id of the Region that was split, or that absorbed its neighbour.
    pub region: u64,
    /// Ids of the Regions that the split created, or of the one that the merge removed.
    pub others: Vec<u64>,
    /// Space of the Regions.
    pub space: &'static str,
    /// Id of the keyspace of the first key; absent for keyspace 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<u32>,
    /// The first key of each Region in `others`. Long keys are truncated.
    pub keys: Vec<BytesOut>,
    /// `requested`, `size`, `keys`, `load`, `rule`, `small` or `unknown`.
    pub cause: &'static str,
    /// The cause in words, with the numbers that led to it.
    pub reason: String,
    /// Id of its trace. Nodes keep only their most recent spans.
    #[schema(value_type = Option<String>)]
    pub trace: Option<Hex64>,
}

impl RangeEventOut {
    /// Converts an entry of PD's history.
    #[must_use]
    pub fn new(event: &RangeEvent, enc: Enc) -> Self {
        let (kind, others, cause, trace) = match &event.kind {
            RangeEventKind::Split { children, cause } => {
                let trace = children.first().map(|(child, _)| split_trace(*child));
                ("split", children.clone(), Some(explain_split(*cause)), trace)
            }
            RangeEventKind::Merge { source, boundary, cause } => {
                let others = vec![(*source, boundary.clone())];
                ("merge", others, cause.map(explain_merge), Some(merge_trace(*source)))
            }
        };
        let unknown = "the Placement Driver did not order it";
        let (cause, reason) = cause.unwrap_or_else(|| ("unknown", unknown.to_owned()));
        Self {
            number: event.number,
            at: WallTime(event.at),
            kind,
            region: event.region.get(),
            others: others.iter().map(|(id, _)| id.get()).collect(),
            space: others.first().map_or("internal", |(_, key)| space_of(key)),
            keyspace: others.first().and_then(|(_, key)| keyspace_out(key)),
            keys: others.iter().map(|(_, key)| key_out(key, enc)).collect(),
            cause,
            reason,
            trace: trace.map(Hex64),
        }
    }
}

const REQUESTED: &str = "a user asked for it";

/// Returns the API's name for `cause`, and a sentence that explains it.
#[must_use]
pub fn explain_split(cause: SplitCause) -> (&'static str, String) {
    match cause {
        SplitCause::Requested | SplitCause::Client => ("requested", REQUESTED.to_owned()),
        SplitCause::BulkLoad => ("size", "a bulk load was about to fill it".to_owned()),
        SplitCause::Rule => ("rule", "a placement rule begins or ends there".to_owned()),
        SplitCause::Size { bytes, limit } => {
            ("size", format!("it held {}; the limit is {}", size(bytes), size(limit)))
        }
        SplitCause::Keys { keys, limit } => {
            ("keys", format!("it held {keys} keys; the limit is {limit}"))
        }
        SplitCause::Load(RegionLoad { reads, writes, bytes }) => {
            let bytes = size(bytes);
            ("load", format!("it was busy: {reads} reads, {writes} writes and {bytes} per second"))
        }
    }
}

fn explain_merge(cause: MergeCause) -> (&'static str, String) {
    match cause {
        MergeCause::Requested => ("requested", REQUESTED.to_owned()),
        MergeCause::Small { bytes, keys } => {
            let bytes = size(bytes);
            ("small", format!("both were idle, and together held only {bytes} in {keys} keys"))
        }
    }
}

fn size(bytes: u64) -> String {
    let (unit, name) = match bytes {
        0..0x400 => return format!("{bytes} bytes"),
        0x400..0x10_0000 => (1_u64 << 10, "KiB"),
        0x10_0000..0x4000_0000 => (1 << 20, "MiB"),
        0x4000_0000.. => (1 << 30, "GiB"),
    };
    match bytes % unit * 10 / unit {
        0 => format!("{} {name}", bytes / unit),
        tenths => format!("{}.{tenths} {name}", bytes / unit),
    }
}

/// Recent splits and merges.
#[derive(Debug, Serialize, ToSchema)]
pub struct RangeHistoryOut {
    /// Newest first.
    pub items: Vec<RangeEventOut>,
}

/// A boundary between two Regions.
#[derive(Debug, Serialize, ToSchema)]
pub struct BoundaryOut {
    /// `kv` or `raw`.
    pub space: &'static str,
    /// Id of the keyspace; absent for keyspace 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<u32>,
    /// The first key after the boundary.
    pub key: BytesOut,
    /// Whether automatic merges leave it in place.
    pub pinned: bool,
    /// Whether it was pinned before the request; only in the response to unpinning it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub was_pinned: Option<bool>,
}

impl BoundaryOut {
    /// Describes the boundary at a stored key.
    #[must_use]
    pub fn new(stored: &Key, pinned: bool, enc: Enc) -> Self {
        let (space, keyspace) = (space_of(stored), keyspace_out(stored));
        Self { space, keyspace, key: key_out(stored, enc), pinned, was_pinned: None }
    }
}

/// A page of pinned boundaries.
#[derive(Debug, Serialize, ToSchema)]
pub struct BoundariesOut {
    /// In key order, with the raw space first.
    pub items: Vec<BoundaryOut>,
    /// Cursor for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// Keys that automatic splits must not separate.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KeepTogetherBody {
    /// `kv` or `raw`. Default: `kv`.
    #[schema(pattern = "^(kv|raw)$")]
    pub space: Option<String>,
    /// The rule applies to keys with this prefix.
    pub prefix: BytesIn,
    /// Keys stay together if they are equal up to the first delimiter after the prefix. Without a
    /// delimiter, all keys with the prefix stay together.
    pub delimiter: Option<BytesIn>,
}

/// A keep-together rule.
#[derive(Debug, Serialize, ToSchema)]
pub struct RuleOut {
    /// `kv` or `raw`.
    pub space: &'static str,
    /// Id of the keyspace; absent for keyspace 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<u32>,
    pub prefix: BytesOut,
    /// Null if all keys with the prefix stay together.
    pub delimiter: Option<BytesOut>,
}

/// All keep-together rules.
#[derive(Debug, Serialize, ToSchema)]
pub struct RulesOut {
    /// Ordered by prefix, with the raw space first.
    pub items: Vec<RuleOut>,
}

impl RulesOut {
    /// Converts PD's rules.
    #[must_use]
    pub fn new(rules: Vec<KeepTogether>, enc: Enc) -> Self {
        let show = |KeepTogether { prefix, delimiter }| RuleOut {
            space: space_of(&prefix),
            keyspace: keyspace_out(&prefix),
            prefix: key_out(&prefix, enc),
            delimiter: (!delimiter.is_empty()).then(|| BytesOut::key(delimiter, enc)),
        };
        Self { items: rules.into_iter().map(show).collect() }
    }
}
