//! `/v1/regions/{id}/{split,merge}` and `/v1/regions/history`: changing the ranges of Regions.
use super::operators::{added, wait_of};
use super::params::ENC;
use super::regions::{CHANGE, REGION, WAIT, region_id};
use super::{HandlerResult, json_offloaded};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::bytes::{BytesIn, display_key};
use crate::json::ranges::{
    MergeBody, RangeEventOut, RangeHistoryOut, SplitBody, keyspace_out, space_of,
};
use crate::operation::{Content, KEYSPACE, Operation, ParamType, READ, Reply, query, schema};
use crate::services::pd;
use crate::services::space::Space;
use actix_web::{HttpRequest, web};
use std::collections::BTreeSet;
use troupe_types::key::PREFIX_LEN;
use troupe_types::pd::{KeepTogether, MAX_PIN_BYTES, MAX_RANGE_EVENTS, OperatorRequest, PdRequest};
use troupe_types::range_change::{MAX_SPLIT_KEYS, SplitCause};
use troupe_types::{Code, Key, Region, RegionId};

const DEFAULT_EVENTS: u64 = 100;
const MAX_EVENTS: u64 = MAX_RANGE_EVENTS as u64;

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/regions/history",
        name: "region_history",
        tag: "regions",
        summary: "List recent splits and merges",
        about: "Each entry says why the change happened, and names the trace that shows its messages.",
        params: &[
            query("region", ParamType::Number, "Only changes that involve this Region."),
            query(
                "limit",
                ParamType::Range(1, MAX_EVENTS),
                "Maximum number of entries, up to 500. Default: 100.",
            ),
            ENC,
        ],
        replies: &[Reply::json::<RangeHistoryOut>(200, "The changes, newest first.")],
        errors: &[Code::PdUnavailable],
        curl: "curl 'localhost:20180/v1/regions/history?limit=10'",
        route: || web::to(history),
        ..READ
    },
    Operation {
        path: "/v1/regions/{id}/split",
        name: "region_split",
        summary: "Split a Region",
        about: "Each key becomes the first key of a new Region, and the Region keeps the keys before them. The \
                body `{}` splits it in the middle, at the edge of a keep-together group. The new boundaries are pinned, so automatic merges leave them \
                in place; see `/v1/boundaries`.",
        params: &[REGION, WAIT, KEYSPACE],
        takes: Content::Json(schema::<SplitBody>),
        errors: &[
            Code::BadJson,
            Code::BadEncoding,
            Code::TooLarge,
            Code::PdUnavailable,
            Code::RegionNotFound,
            Code::OperatorConflict,
            Code::OperatorRunning,
            Code::RegionUnavailable,
            Code::DeadlineExceeded,
        ],
        curl: "curl \"localhost:20180/v1/regions/$REGION/split?wait=10s\" -d '{\"keys\":[\"user/5\"]}'",
        route: || web::to(split),
        ..CHANGE
    },
    Operation {
        path: "/v1/regions/{id}/merge",
        name: "region_merge",
        summary: "Merge a Region with a neighbour",
        about: "The left Region of the two absorbs the right one and keeps its id, so the operator belongs to \
                the left one. The body `{}` selects the right neighbour.",
        takes: Content::Json(schema::<MergeBody>),
        curl: "curl \"localhost:20180/v1/regions/$REGION/merge?wait=10s\" -d '{}'",
        route: || web::to(merge),
        ..CHANGE
    },
];

pub(super) async fn history(call: Call) -> HandlerResult {
    let enc = call.enc()?.or_auto();
    let region = call.query.number("region", 0, u64::MAX)?.map(RegionId);
    let limit = call.query.number("limit", 1, MAX_EVENTS)?.unwrap_or(DEFAULT_EVENTS);
    let events = pd::range_history(&call, region, u32::try_from(limit).unwrap_or(1)).await?;
    let show = move || RangeHistoryOut {
        items: events.iter().map(|event| RangeEventOut::new(event, enc)).collect(),
    };
    json_offloaded(&call, show).await
}

async fn split(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let (id, wait) = (region_id(&request)?, wait_of(&call)?);
    let SplitBody { keys } = call.json(body).await?;
    let keys = keys.map(|keys| user_keys(&call, keys)).transpose()?;
    let region = pd::region(&call, id).await?.region;
    let Some(space) = Space::from_name(space_of(&region.range.start)) else {
        return Err(conflict(format!(
            "Region {id} holds the database's own rows and cannot be split by hand"
        )));
    };
    let keys = match keys {
        Some(keys) => keys.iter().map(|key| split_key(&call, &region, space, key)).collect(),
        None => middle_key(&call, &region).await.map(|key| vec![key]),
    }?;
    let asked = OperatorRequest::Split { keys, cause: SplitCause::Requested };
    added(&call, pd::add_operator(&call, id, asked).await?, wait).await
}

fn user_keys(call: &Call, keys: Vec<BytesIn>) -> Result<BTreeSet<Key>, Problem> {
    if keys.is_empty() {
        return Err(Problem::bad_parameter("keys", "`keys` must contain at least one key"));
    }
    if keys.len() > MAX_SPLIT_KEYS {
        return Err(Problem::too_large("split_keys", MAX_SPLIT_KEYS as u64, keys.len() as u64));
    }
    let checked = |key: BytesIn| match key.key()? {
        // The start of a keyspace.
        key if key.is_empty() && call.keyspace > 0 => Ok(key),
        key => call.check_key(&key).map(|()| key),
    };
    keys.into_iter().map(checked).collect()
}

/// Returns the stored form of `key`, if `region` can be split there.
fn split_key(call: &Call, region: &Region, space: Space, key: &Key) -> Result<Key, Problem> {
    let (id, stored) = (region.id, space.key(call, key));
    let detail = if stored == region.range.start {
        format!("Region {id} already starts at {}", display_key(key))
    } else if region.range.contains(&stored) {
        return Ok(stored);
    } else {
        let key = match (call.keyspace, keyspace_out(&region.range.start)) {
            (0, None) => display_key(key),
            (keyspace, _) => format!("{} of keyspace {keyspace}", display_key(key)),
        };
        format!("key {key} is not in Region {id}; list Regions by key to find the right one")
    };
    Err(Problem::bad_parameter("keys", detail).with("region", id.get()))
}

/// Returns the key that divides the Region's data most evenly without cutting through a group.
async fn middle_key(call: &Call, region: &Region) -> Result<Key, Problem> {
    let (id, start) = (region.id, &region.range.start);
    let unusable = |why: &str| conflict(format!("Region {id} {why}; name the keys to split at"));
    let middle = call.service().middle_key(start, &call.options()).await?;
    let middle = middle.ok_or_else(|| unusable("holds too little data to have a middle"))?;
    if space_of(&middle) != space_of(start) {
        return Err(unusable("holds mostly the database's own rows"));
    }
    let rules = pd::keep_together(call, PdRequest::KeepTogetherRules).await?;
    let mut key = KeepTogether::group_start(&rules, &middle);
    key.truncate(PREFIX_LEN + MAX_PIN_BYTES);
    match key > start {
        true => Ok(key),
        false => Err(unusable(
            "cannot be halved without dividing a keep-together group or a long common prefix",
        )),
    }
}

async fn merge(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let (id, wait) = (region_id(&request)?, wait_of(&call)?);
    let MergeBody { with } = call.json(body).await?;
    let region = pd::region(&call, id).await?.region;
    let other = match with {
        Some(other) => pd::region(&call, RegionId(other)).await?.region,
        None => right_neighbour(&call, &region).await?,
    };
    let (target, source) = if region.precedes(&other) {
        (id, other.id)
    } else if other.precedes(&region) {
        (other.id, id)
    } else {
        let other = other.id;
        return Err(conflict(format!("Regions {id} and {other} are not neighbours in a space")));
    };
    let operator = pd::add_operator(&call, target, OperatorRequest::Merge { source }).await?;
    added(&call, operator, wait).await
}

async fn right_neighbour(call: &Call, region: &Region) -> Result<Region, Problem> {
    let id = region.id;
    if region.range.start.first() != region.range.end.first() {
        return Err(conflict(format!(
            "Region {id} has no right neighbour; to merge with a left one, pass its id as `with`"
        )));
    }
    let found = pd::region_by_key(call, region.range.end.clone()).await?.into_iter().next();
    found.map(|route| route.region).ok_or_else(|| {
        let detail = format!("the right neighbour of Region {id} has not reported yet");
        Problem::new(Code::RegionUnavailable, detail)
    })
}

fn conflict(detail: String) -> Problem {
    Problem::new(Code::OperatorConflict, detail)
}
