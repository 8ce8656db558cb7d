//! The heat map: the load on ranges of keys over time.
use super::bytes::{BytesOut, Enc};
use super::ranges::{key_out, keyspace_out, space_of};
use super::txn::when::WallTime;
use serde::Serialize;
use std::collections::BTreeSet;
use troupe_types::Key;
use troupe_types::pd::schedule::HeatColumn;
use troupe_types::range_change::RegionLoad;
use utoipa::ToSchema;

const MAX_ROWS: usize = 256;

/// One or more neighbouring Regions that have been busy.
#[derive(Debug, Serialize, ToSchema)]
pub struct HeatRow {
    /// `kv`, `raw` or `internal`.
    pub space: &'static str,
    /// Id of the keyspace; absent for keyspace 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<u32>,
    /// The first key, truncated if it is long.
    pub start: BytesOut,
    /// For each of `times`, the load per second on the busiest Region that overlaps the row.
    pub load: Vec<u64>,
}

/// The load on ranges of keys over time. Ranges without requests have no row.
#[derive(Debug, Serialize, ToSchema)]
pub struct HeatOut {
    /// When each sample was taken, oldest first.
    #[schema(value_type = Vec<String>)]
    pub times: Vec<WallTime>,
    /// In key order.
    pub rows: Vec<HeatRow>,
}

impl HeatOut {
    /// Lays out `columns` on common rows, although Regions split and merge between them.
    #[must_use]
    pub fn new(columns: &[HeatColumn], metric: fn(&RegionLoad) -> u64, enc: Enc) -> Self {
        let cells = columns.iter().flat_map(|column| &column.cells);
        let starts: BTreeSet<&Key> = cells.map(|(range, _)| &range.start).collect();
        let step = starts.len().div_ceil(MAX_ROWS).max(1);
        let starts: Vec<&Key> = starts.into_iter().step_by(step).collect();
        let row = |start: &&Key| HeatRow {
            space: space_of(start),
            keyspace: keyspace_out(start),
            start: key_out(start, enc),
            load: vec![0; columns.len()],
        };
        let mut rows: Vec<HeatRow> = starts.iter().map(row).collect();
        for (time, column) in columns.iter().enumerate() {
            for (range, load) in &column.cells {
                let first = starts.partition_point(|start| **start <= range.start) - 1;
                let end =
                    starts.partition_point(|start| range.end.is_empty() || **start < range.end);
                for row in &mut rows[first..end.max(first + 1)] {
                    row.load[time] = row.load[time].max(metric(load));
                }
            }
        }
        Self { times: columns.iter().map(|column| WallTime(column.at)).collect(), rows }
    }
}
