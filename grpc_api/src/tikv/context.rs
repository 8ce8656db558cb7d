//! Checks the context of a request, and converts its keys.
use super::Access;
use super::failure::Failure;
use crate::call::Call;
use crate::proto::errorpb;
use crate::proto::kvrpcpb::{ApiVersion, Context};
use crate::view::{self, Space};
use bytes::Bytes;
use std::ops::Deref;
use std::time::Duration;
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::{Location, ServiceError};
use troupe_config::{TikvApi, TikvListener};
use troupe_types::key::PREFIX_LEN;
use troupe_types::request::{Consistency, RegionTarget};
use troupe_types::{Code, Key, KeyRange, RegionEpoch};

/// A call whose client has the current route.
pub(crate) struct RegionCall {
    call: Call,
    pub(super) context: Context,
    /// The keys that the method may use at all.
    space: KeyRange,
    pub(super) region: KeyRange,
    /// Whether the route shows a flashback in progress.
    pub(super) seems_fenced: bool,
}

impl Deref for RegionCall {
    type Target = Call;

    fn deref(&self) -> &Call {
        &self.call
    }
}

pub(crate) fn invalid(detail: impl Into<String>) -> ServiceError {
    ServiceError::new(Code::BadParameter, detail)
}

pub(super) fn at_most(actual: usize, limit: usize, what: &str) -> Result<(), ServiceError> {
    if actual <= limit {
        Ok(())
    } else {
        Err(ServiceError::new(
            Code::TooLarge,
            format!("{what} is {actual}, and the limit is {limit}"),
        ))
    }
}

/// Returns the keys of `space`, if the client uses its port's API version.
pub(crate) fn check_api(
    call: &Call,
    context: &Context,
    space: Space,
) -> Result<KeyRange, ServiceError> {
    let needed = match (ApiVersion::try_from(context.api_version), space) {
        (Ok(ApiVersion::V2), _) => TikvListener::V2,
        (Ok(ApiVersion::V1 | ApiVersion::V1ttl), Space::Raw) => TikvListener::V1Raw,
        (Ok(ApiVersion::V1 | ApiVersion::V1ttl), Space::Txn) => TikvListener::V1Txn,
        (Ok(ApiVersion::V3) | Err(_), _) => {
            return Err(invalid("ApiVersionNotMatched: use API V1 or V2"));
        }
    };
    let keys = call.view().keys(space).filter(|_| needed.api() == call.view().api);
    keys.ok_or_else(|| wrong_port(call, needed))
}

/// Completes the context of Lightning and BR, which name no API version even if they use V2.
pub(crate) fn with_api_of(view: view::View, mut context: Context) -> Context {
    if view.api == TikvApi::V2 && context.api_version == i32::from(ApiVersion::V1) {
        context.set_api_version(ApiVersion::V2);
    }
    context
}

fn wrong_port(call: &Call, needed: TikvListener) -> ServiceError {
    let grpc = call.shared().parts.config.node.reachable_grpc();
    let describe = |it: TikvListener| {
        format!("{} (listener `{}`)", it.address(grpc).unwrap_or_default(), it.name())
    };
    let mut advice =
        if needed.api() == *call.shared().api.read() { grpc.to_owned() } else { describe(needed) };
    if needed.api() == TikvApi::V1Txn {
        advice += &format!(", or for a new TiDB to {}", describe(TikvListener::Tidb));
    }
    invalid(format!(
        "ApiVersionNotMatched: this port serves API {}, but the request needs {}; connect to {advice}. \
         A listener is open if the setting {} names it; see docs/COMPATIBILITY.md",
        call.view().api.name(),
        needed.name(),
        TikvListener::KEY,
    ))
}

/// Returns the part of a client's range that lies in `within`.
pub(super) fn clamp(
    call: &Call,
    start: Bytes,
    end: Bytes,
    within: &KeyRange,
) -> Result<Option<KeyRange>, ServiceError> {
    // A bound may be the successor of the longest key.
    let limit = PREFIX_LEN + call.shared().parts.config.limits.key.as_usize() + 1;
    at_most(start.len().max(end.len()), limit, "the size in bytes of a range's bound")?;
    let (start, end) =
        (call.view().stored(start), if end.is_empty() { end } else { call.view().stored(end) });
    // A missing end is that of the keyspace.
    let keyspace =
        KeyRange::prefix(start.get(..PREFIX_LEN).filter(|_| end.is_empty()).unwrap_or_default());
    Ok(KeyRange::new(start, end).intersect(within).and_then(|range| range.intersect(&keyspace)))
}

pub(super) fn target_of(context: &Context) -> RegionTarget {
    let epoch = context.region_epoch.unwrap_or_default();
    RegionTarget {
        region: view::region_id(context.region_id),
        epoch: RegionEpoch { conf_ver: epoch.conf_ver, version: epoch.version },
    }
}

/// Returns whether small reads of `caller` may skip the queues in which users take turns, and
/// start over the ordinary way without being counted twice.
pub(super) fn may_read_at_once(caller: &Caller) -> bool {
    caller.is_admin() && !matches!(caller, Caller::User(account) if account.is_limited())
}

impl RegionCall {
    pub(crate) async fn enter(
        mut call: Call,
        context: Context,
        (space, access): (Space, Access),
    ) -> Result<Self, Failure> {
        call.check_reader()?;
        call.check_cluster(context.cluster_id).map_err(invalid)?;
        if access == Access::Query || context.max_execution_duration_ms > 0 {
            call.allow_longest_deadline();
        }
        if context.max_execution_duration_ms > 0 {
            let end = call
                .shared()
                .env()
                .now()
                .after(Duration::from_millis(context.max_execution_duration_ms));
            call.options.deadline = call.options.deadline.min(end);
        }
        if access != Access::Write && (context.replica_read || context.stale_read) {
            call.options.consistency = Consistency::Follower;
        }
        let (region_id, epoch) = (context.region_id, context.region_epoch.unwrap_or_default());
        let location = call.service().locate(target_of(&context), &call.options).await?;
        let seems_fenced = matches!(location, Location::Fenced(_));
        let error = match location {
            Location::Here(range) | Location::Fenced(range) => {
                // Checked last, because the Java client probes for leaders with requests that are not valid.
                let space = check_api(&call, &context, space)?;
                if call.view().api == TikvApi::V2 && context.keyspace_id != 0 {
                    crate::pd::check_keyspace(&call, context.keyspace_id).await?;
                }
                return Ok(Self {
                    region: call.view().range_of(region_id, range),
                    call,
                    context,
                    space,
                    seems_fenced,
                });
            }
            Location::Elsewhere(leader) => errorpb::Error {
                message: format!("this node does not lead Region {region_id}"),
                not_leader: Some(errorpb::NotLeader { region_id, leader: leader.map(view::peer) }),
                ..Default::default()
            },
            Location::Changed(region) => errorpb::Error {
                message: format!(
                    "Region {region_id} has version {}, not {}",
                    region.epoch.version, epoch.version
                ),
                epoch_not_match: Some(errorpb::EpochNotMatch {
                    current_regions: call.view().regions(&region),
                }),
                ..Default::default()
            },
            Location::Unknown => errorpb::Error {
                message: format!("there is no Region {region_id}"),
                region_not_found: Some(errorpb::RegionNotFound { region_id }),
                ..Default::default()
            },
        };
        Err(Failure::Region(error.into()))
    }

    /// Converts a key that may be in another Region.
    pub(super) fn any_key(&self, key: Bytes) -> Result<Key, ServiceError> {
        let key = self.view().stored(key);
        if key.len() < PREFIX_LEN || !self.space.contains(&key) {
            return Err(invalid(
                "in API V2, a key must start with `r` (raw) or `x` (transactional) and the id of a keyspace",
            ));
        }
        Ok(key)
    }

    pub(super) fn key(&self, key: Bytes) -> Result<Key, ServiceError> {
        let outside = || {
            ServiceError::new(
                Code::BadRange,
                format!("a key lies outside Region {}", self.context.region_id),
            )
        };
        Some(self.any_key(key)?).filter(|key| self.region.contains(key)).ok_or_else(outside)
    }

    pub(super) fn keys(&self, keys: Vec<Bytes>) -> Result<Vec<Key>, ServiceError> {
        keys.into_iter().map(|key| self.key(key)).collect()
    }

    pub(super) fn distinct_keys(&self, keys: Vec<Bytes>) -> Result<Vec<Key>, ServiceError> {
        let mut keys = self.keys(keys)?;
        keys.sort();
        keys.dedup();
        Ok(keys)
    }

    /// Returns the keys of the Region that clients may use.
    pub(crate) fn whole_region(&self) -> Option<KeyRange> {
        self.region.intersect(&self.space)
    }

    /// Returns the Region's part of a range. A reverse scan starts at the upper bound.
    pub(crate) fn range(
        &self,
        start: Bytes,
        end: Bytes,
        reverse: bool,
    ) -> Result<Option<KeyRange>, ServiceError> {
        let (start, end) = if reverse { (end, start) } else { (start, end) };
        self.whole_region().map_or(Ok(None), |region| clamp(self, start, end, &region))
    }
}
