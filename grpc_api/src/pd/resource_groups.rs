//! The service `resource_manager.ResourceManager`. Each TiDB server measures its own requests in
//! *request units*, and gets a budget of them for each group from the node that leads PD.
use crate::call::Call;
use crate::etcd::Draft;
use crate::exchange::Exchange;
use crate::gateway::unimplemented;
use crate::proto::resource_manager::*;
use prost::Message;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Status;
use troupe_types::{Moment, to_millis};

const DEFAULT_GROUP: &str = "default";
const MAX_NAME_BYTES: usize = 32;
const MEDIUM_PRIORITY: u32 = 8;
/// Limits on how far ahead a client may get its budget.
const MIN_PERIOD: Duration = Duration::from_secs(1);
const MAX_PERIOD: Duration = Duration::from_secs(60);

type Result<T> = std::result::Result<T, Status>;

/// Returns the prefix that PD's client watches for changed groups.
fn prefix(keyspace: Option<KeyspaceId>) -> String {
    match keyspace.map(|it| it.value) {
        None | Some(u32::MAX) => "resource_group/settings/".to_owned(),
        Some(id) => format!("resource_group/keyspace/settings/{id}/"),
    }
}

/// The request units of each group, by the port's keyspace and the [`prefix`], and then by name. They
/// start over on a new leader.
pub(crate) type Budgets = BTreeMap<(u32, String), BTreeMap<String, Budget>>;

pub(crate) struct Budget {
    used: Consumption,
    /// Negative if units have been granted ahead of time.
    units: f64,
    at: Moment,
}

impl Budget {
    /// Returns the units for a client, and the time over which it must spread them.
    fn grant(
        &mut self,
        wanted: f64,
        limits: TokenLimitSettings,
        period: Duration,
        now: Moment,
    ) -> (f64, Duration) {
        let rate = limits.fill_rate as f64;
        let earned = rate * now.since(std::mem::replace(&mut self.at, now)).as_secs_f64();
        self.units = (self.units + earned).min(rate.max(limits.burst_limit as f64));
        // A client gets half of what is left for two periods, so that others still get their share.
        let share = (self.units / 2.0 + rate * period.as_secs_f64()).max(0.0);
        let granted = if wanted <= self.units {
            (wanted, Duration::ZERO)
        } else {
            (wanted.min(share), period)
        };
        self.units -= granted.0;
        granted
    }
}

pub(crate) async fn serve(method: &str, exchange: &mut Exchange) -> Result<()> {
    match method {
        "ListResourceGroups" => exchange.unary(list).await,
        "GetResourceGroup" => exchange.unary(get).await,
        "AddResourceGroup" => {
            exchange.unary(async |call, request| put(call, request, false).await).await
        }
        "ModifyResourceGroup" => {
            exchange.unary(async |call, request| put(call, request, true).await).await
        }
        "DeleteResourceGroup" => exchange.unary(delete).await,
        "AcquireTokenBuckets" => exchange.each(acquire).await,
        _ => Err(unimplemented()),
    }
}

fn default_group(keyspace_id: Option<KeyspaceId>) -> ResourceGroup {
    let settings = Some(TokenLimitSettings { fill_rate: i32::MAX as u64, burst_limit: -1 });
    ResourceGroup {
        name: DEFAULT_GROUP.to_owned(),
        mode: GroupMode::RuMode.into(),
        r_u_settings: Some(GroupRequestUnitSettings {
            r_u: Some(TokenBucket { settings, tokens: 0.0 }),
        }),
        keyspace_id,
        priority: MEDIUM_PRIORITY,
        ..Default::default()
    }
}

fn limits_of(group: &ResourceGroup) -> Option<TokenLimitSettings> {
    group.r_u_settings?.r_u?.settings
}

impl Draft<'_> {
    fn stored_groups(&self, keyspace: Option<KeyspaceId>) -> Result<Vec<ResourceGroup>> {
        let stored = self.list(&prefix(keyspace))?.into_iter();
        Ok(stored.filter_map(|it| ResourceGroup::decode(it.value).ok()).collect())
    }

    /// Returns the groups that name no keyspace, like all those of version 0.2.0. They apply in every keyspace.
    fn common_groups(&self) -> Result<impl Iterator<Item = ResourceGroup> + use<>> {
        Ok(self.stored_groups(None)?.into_iter().filter(|it| it.keyspace_id.is_none()))
    }

    fn resource_groups(
        &self,
        keyspace: Option<KeyspaceId>,
    ) -> Result<BTreeMap<String, ResourceGroup>> {
        let common = self.common_groups()?.map(|it| ResourceGroup { keyspace_id: keyspace, ..it });
        Ok([default_group(keyspace)]
            .into_iter()
            .chain(common)
            .chain(self.stored_groups(keyspace)?)
            .map(|it| (it.name.clone(), it))
            .collect())
    }
}

fn missing(name: &str) -> Status {
    // TiDB matches this text.
    Status::not_found(format!(
        "[PD:resourcemanager:ErrGroupNotExists]the {name:.64} resource group does not exist"
    ))
}

fn done() -> ChangeResponse {
    ChangeResponse { body: "Success!".to_owned() }
}

async fn list(
    call: &Call,
    request: ListResourceGroupsRequest,
) -> Result<ListResourceGroupsResponse> {
    call.client.check_admin()?;
    let by_name = call.with_meta(|draft| draft.resource_groups(request.keyspace_id)).await?;
    let budgets = call.shared().pd.budgets.lock();
    let budgets = budgets.get(&(call.view().keyspace, prefix(request.keyspace_id)));
    let groups = by_name.into_iter().map(|(name, group)| {
        let used = budgets.and_then(|all| all.get(&name)).map(|it| it.used).unwrap_or_default();
        ResourceGroup { ru_stats: request.with_ru_stats.then_some(used), ..group }
    });
    Ok(ListResourceGroupsResponse { groups: groups.collect() })
}

async fn get(call: &Call, request: GetResourceGroupRequest) -> Result<GetResourceGroupResponse> {
    let GetResourceGroupRequest { resource_group_name: name, with_ru_stats, keyspace_id } = request;
    let all = list(call, ListResourceGroupsRequest { with_ru_stats, keyspace_id }).await?.groups;
    let group = all.into_iter().find(|it| it.name == name).ok_or_else(|| missing(&name))?;
    Ok(GetResourceGroupResponse { group: Some(group) })
}

/// Adding a group that exists replaces it, so that TiDB can repeat the step.
async fn put(
    call: &Call,
    request: PutResourceGroupRequest,
    must_exist: bool,
) -> Result<ChangeResponse> {
    call.administer()?;
    let group = request.group.unwrap_or_default();
    if !(1..=MAX_NAME_BYTES).contains(&group.name.len()) {
        return Err(Status::invalid_argument(format!(
            "a resource group's name must have 1 to {MAX_NAME_BYTES} bytes"
        )));
    } else if group.mode() != GroupMode::RuMode || limits_of(&group).is_none() {
        return Err(Status::invalid_argument("a resource group needs a rate in request units"));
    }
    call.with_meta(|draft| {
        if must_exist && !draft.resource_groups(group.keyspace_id)?.contains_key(&group.name) {
            return Err(missing(&group.name));
        }
        draft
            .set(&(prefix(group.keyspace_id) + &group.name), group.encode_to_vec())
            .map(|()| done())
    })
    .await
}

async fn delete(
    call: &Call,
    ResourceGroupRequest { resource_group_name: name, keyspace_id }: ResourceGroupRequest,
) -> Result<ChangeResponse> {
    call.administer()?;
    if name == DEFAULT_GROUP {
        return Err(Status::invalid_argument("the default resource group cannot be deleted"));
    }
    call.with_meta(|draft| {
        if draft.common_groups()?.any(|it| it.name == name) {
            draft.unset(&(prefix(None) + &name))?;
        }
        draft.unset(&(prefix(keyspace_id) + &name)).map(|()| done())
    })
    .await
}

/// Leaves out the groups that do not exist, as PD does.
async fn acquire(call: &Call, request: TokenBucketsRequest) -> Result<TokenBucketsResponse> {
    call.client.check_admin()?;
    let keyspace_id = request.requests.first().and_then(|it| it.keyspace_id);
    if request.requests.iter().any(|it| prefix(it.keyspace_id) != prefix(keyspace_id)) {
        return Err(Status::invalid_argument("the groups of a request must be in one keyspace"));
    }
    let groups = call.with_meta(|draft| draft.resource_groups(keyspace_id)).await?;
    let (mut budgets, now) = (call.shared().pd.budgets.lock(), call.shared().env().now());
    let budgets = budgets.entry((call.view().keyspace, prefix(keyspace_id))).or_default();
    budgets.retain(|name, _| groups.contains_key(name));
    let period =
        Duration::from_millis(request.target_request_period_ms).clamp(MIN_PERIOD, MAX_PERIOD);
    let responses = request.requests.into_iter().filter_map(|request| {
        let name = request.resource_group_name;
        let limits = limits_of(groups.get(&name)?)?;
        let full = Budget { used: Consumption::default(), units: f64::MAX, at: now };
        let budget = budgets.entry(name.clone()).or_insert(full);
        let used = request.consumption_since_last_request.unwrap_or_default();
        budget.used.r_r_u += used.r_r_u.max(0.0);
        budget.used.w_r_u += used.w_r_u.max(0.0);
        let wanted = request.ru_items.unwrap_or_default().request_r_u.into_iter();
        let granted_r_u_tokens =
            wanted.map(|it| grant(budget, limits, it.value.max(0.0), period, now)).collect();
        Some(TokenBucketResponse { resource_group_name: name, granted_r_u_tokens, keyspace_id })
    });
    Ok(TokenBucketsResponse { responses: responses.collect() })
}

fn grant(
    budget: &mut Budget,
    limits: TokenLimitSettings,
    wanted: f64,
    period: Duration,
    now: Moment,
) -> GrantedRuTokenBucket {
    let (tokens, spread) = if limits.burst_limit < 0 {
        (wanted, Duration::ZERO)
    } else {
        budget.grant(wanted, limits, period, now)
    };
    // The client would add a rate here to what it is granted.
    let settings = Some(TokenLimitSettings { fill_rate: 0, ..limits });
    GrantedRuTokenBucket {
        granted_tokens: Some(TokenBucket { settings, tokens }),
        trickle_time_ms: to_millis(spread).cast_signed(),
    }
}
