//! Chooses an index for a plan, and tracks the entries that remain to be read.
use super::conditions::{Conditions, parse_field};
use super::entry::{decode, sort_key};
use crate::error::{QueryError, shortened};
use crate::plan::{IndexChoice, Layout, Order, Plan};
use crate::value::Value;
use std::cmp::Reverse;
use std::collections::VecDeque;
use troupe_types::key::{encode_ordered, prefix_end};
use troupe_types::pd::indexes::{FieldPath, Index};
use troupe_types::{Key, KeyRange};

/// Maximum number of combinations of values from `in` lists. Each is a request of its own.
const MAX_RANGES: usize = 256;
/// Maximum total size of the range bounds in those requests.
const MAX_BOUNDS_BYTES: usize = 128 << 10;
/// Up to this limit, reading documents in the order of an index is assumed to beat sorting them all.
const SMALL_LIMIT: usize = 10_000;

/// Maximum number of indexes that a query tries before it scans its range.
const MAX_CANDIDATES: usize = 4;

/// When to prefer an index to a scan, in ascending order of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Use {
    /// It only provides the order.
    IfOutOfMemory,
    /// Looking up a document costs far more than scanning past it.
    IfFewMatch,
    /// It has the order of the result, so the query may reach its limit after a few documents.
    IfLimitIsNear,
    /// The plan names it.
    Always,
}

/// The entries that a plan needs from an index.
#[derive(Clone, Debug)]
pub struct IndexScan {
    pub index: Index,
    pub when: Use,
    /// The entries that have not been read, in the order of the scan. No range is empty.
    pub ranges: VecDeque<KeyRange>,
    pub reverse: bool,
    /// The result is in key order but the entries are not, so all must be read before any document.
    pub needs_all_keys: bool,
    /// Set once an entry has been read, if entries come in the order of the result.
    pub position: Option<Position>,
    /// The field that the result is sorted by, if the entries are too.
    sorted_field: Option<usize>,
    /// The start that all entries share, and the number of fields in it.
    fixed: (Key, usize),
    /// Two for each field that must equal a constant, and one for a range.
    score: usize,
}

/// How far a scan has come through the values of the field that the result is sorted by.
#[derive(Clone, Debug)]
pub struct Position {
    sort_key: Key,
    reverse: bool,
}

impl Position {
    /// Returns whether all later entries sort after `value`.
    pub(crate) fn has_passed(&self, value: &Value) -> bool {
        let key = sort_key(value);
        if self.reverse { key > self.sort_key } else { key < self.sort_key }
    }
}

impl IndexScan {
    /// Returns the useful ones among `indexes`, best first. If the plan names an index that cannot provide key
    /// order, it is changed to sort by key.
    ///
    /// # Errors
    /// `PLAN_INVALID` if the plan names an index that it cannot use.
    pub fn choose(
        plan: &mut Plan,
        range: &KeyRange,
        indexes: &[Index],
    ) -> Result<Vec<Self>, QueryError> {
        let name = match &plan.index {
            IndexChoice::Named(name) => Some(name),
            IndexChoice::Automatic if !indexes.is_empty() => None,
            IndexChoice::Automatic | IndexChoice::None => return Ok(Vec::new()),
        };
        let layout = plan.layout()?;
        let order = layout.first_order().and_then(|(column, descending)| {
            Some((parse_field(&layout.expressions[column])?, descending))
        });
        let planner =
            Planner { conditions: Conditions::of(plan.filter.as_deref()), layout, order, range };
        let mut scans = indexes.iter().filter_map(|index| planner.scan(index));
        let Some(name) = name else {
            let mut useful: Vec<_> = scans.filter(|it| it.score > 0 || it.is_sorted()).collect();
            useful.sort_by_key(|it| Reverse((it.score, it.when, it.is_sorted())));
            useful.truncate(MAX_CANDIDATES);
            return Ok(useful);
        };
        let scan = scans.find(|it| it.index.definition.name == *name).ok_or_else(|| {
            QueryError::invalid(format!(
                "cannot use index `{}`: the query must read exactly the index's prefix",
                shortened(name)
            ))
        })?;
        if scan.needs_all_keys {
            plan.order_by.push(Order { by: "key".to_owned(), descending: false });
        }
        Ok(vec![Self { when: Use::Always, needs_all_keys: false, ..scan }])
    }

    /// Returns whether entries come in the order of the first column that the result is sorted by.
    #[must_use]
    pub fn is_sorted(&self) -> bool {
        self.sorted_field.is_some()
    }

    /// Drops the entries that come before `value`, if entries are in the order of the result.
    pub(crate) fn skip_to_value(&mut self, value: &Value) {
        if self.is_sorted() {
            let ties = join(&self.fixed.0, &encode_ordered(&sort_key(value)));
            self.keep(&if self.reverse {
                KeyRange::new(Key::new(), prefix_end(&ties))
            } else {
                KeyRange::new(ties, Key::new())
            });
        }
    }

    /// Drops the entries of the documents before `key`, if entries are in key order.
    pub(crate) fn skip_to_key(&mut self, key: &Key) {
        let definition = &self.index.definition;
        if self.fixed.1 == definition.fields.len()
            && let Some(suffix) = key.strip_prefix(&definition.prefix[..])
        {
            self.keep(&KeyRange::new(join(&self.fixed.0, suffix), Key::new()));
        }
    }

    fn keep(&mut self, entries: &KeyRange) {
        self.ranges = self.ranges.iter().filter_map(|range| range.intersect(entries)).collect();
    }

    /// Records that `entries` were read from the first range, which leaves `rest` of it. Returns the keys
    /// of their documents.
    ///
    /// # Errors
    /// `INTERNAL` if an entry is damaged.
    pub fn advance<'a>(
        &mut self,
        entries: impl Iterator<Item = &'a Key>,
        rest: Option<KeyRange>,
    ) -> Result<Vec<Key>, QueryError> {
        match rest {
            Some(rest) => self.ranges[0] = rest,
            None => drop(self.ranges.pop_front()),
        }
        let prefix_bytes = self.index.entries().start.len();
        let document_key = |entry: &Key| {
            let (mut sort_keys, key) = decode(&self.index, entry.get(prefix_bytes..)?)?;
            let sort_key = self.sorted_field.map(|field| sort_keys.swap_remove(field));
            self.position = sort_key.map(|sort_key| Position { sort_key, reverse: self.reverse });
            Some(key)
        };
        entries
            .map(document_key)
            .collect::<Option<_>>()
            .ok_or_else(|| QueryError::malformed("an index entry"))
    }
}

struct Planner<'a> {
    conditions: Conditions,
    layout: Layout,
    /// The field that the result is sorted by first, and whether in descending order.
    order: Option<(FieldPath, bool)>,
    range: &'a KeyRange,
}

impl Planner<'_> {
    /// Returns `None` unless `index` has all documents of the range, and the scan would see no others.
    /// The user may not be allowed to read, or even count, those.
    fn scan(&self, index: &Index) -> Option<IndexScan> {
        let (fields, documents) = (&index.definition.fields, index.documents());
        if !documents.covers(self.range) || self.range.is_empty() {
            return None;
        }
        let (prefixes, equal) = self.prefixes(index);
        let bounds = fields.get(equal).and_then(|field| self.conditions.ranges.get(field));
        let suffixes = match bounds {
            _ if equal == fields.len() => without_prefix(self.range, &documents.start),
            _ if documents != *self.range => return None,
            Some(bounds) => {
                KeyRange::new(encode_ordered(&bounds.start), encode_ordered(&bounds.end))
            }
            None => KeyRange::default(),
        };
        if prefixes.len() * (suffixes.start.len() + suffixes.end.len()) > MAX_BOUNDS_BYTES {
            return None;
        }
        let is_fixed =
            |field: &&FieldPath| self.conditions.points.get(*field).is_some_and(|it| it.len() == 1);
        let fixed = fields.iter().take_while(is_fixed).count();
        let points = fields[..fixed].iter().flat_map(|field| &self.conditions.points[field]);
        let shared =
            points.fold(index.entries().start, |start, it| join(&start, &encode_ordered(it)));
        let order = self.order.as_ref().filter(|(field, _)| fields.get(fixed) == Some(field));
        let reverse = order.is_some_and(|(_, descending)| *descending);
        let mut ranges: Vec<_> =
            prefixes.iter().map(|prefix| with_prefix(&suffixes, prefix)).collect();
        ranges.retain(|range| !range.is_empty());
        if reverse {
            ranges.reverse();
        }
        let is_in_order =
            if self.layout.is_streaming() { fixed == fields.len() } else { order.is_some() };
        let score = 2 * equal + usize::from(bounds.is_some());
        Some(IndexScan {
            index: index.clone(),
            when: match score {
                _ if is_in_order
                    && self.layout.functions.is_none()
                    && self.layout.limit <= SMALL_LIMIT =>
                {
                    Use::IfLimitIsNear
                }
                0 => Use::IfOutOfMemory,
                _ => Use::IfFewMatch,
            },
            ranges: ranges.into(),
            reverse,
            needs_all_keys: self.layout.is_streaming() && !is_in_order,
            position: None,
            sorted_field: order.map(|_| fixed),
            fixed: (shared, fixed),
            score,
        })
    }

    /// Returns, in order, the prefixes of the entries whose leading fields equal the filter's constants,
    /// and the number of those fields.
    fn prefixes(&self, index: &Index) -> (Vec<Key>, usize) {
        let (mut prefixes, mut equal) = (vec![index.entries().start], 0);
        for points in index.definition.fields.iter().map_while(|it| self.conditions.points.get(it))
        {
            if prefixes.len() * points.len() > MAX_RANGES {
                break;
            }
            let extend =
                |prefix: Key| points.iter().map(move |it| join(&prefix, &encode_ordered(it)));
            (prefixes, equal) = (prefixes.into_iter().flat_map(extend).collect(), equal + 1);
        }
        (prefixes, equal)
    }
}

fn join(prefix: &[u8], suffix: &[u8]) -> Key {
    [prefix, suffix].concat().into()
}

fn with_prefix(range: &KeyRange, prefix: &[u8]) -> KeyRange {
    let end = if range.end.is_empty() { prefix_end(prefix) } else { join(prefix, &range.end) };
    KeyRange::new(join(prefix, &range.start), end)
}

/// The inverse of [`with_prefix`], for a range that is not empty.
fn without_prefix(range: &KeyRange, prefix: &[u8]) -> KeyRange {
    let strip = |key: &Key| key.strip_prefix(prefix).unwrap_or_default().to_vec();
    KeyRange::new(strip(&range.start), strip(&range.end))
}
