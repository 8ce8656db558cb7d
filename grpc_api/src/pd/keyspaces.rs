//! The keyspaces of API V2. All ports share them, so they are kept in the etcd of keyspace 0.
//!
//! ```text
//! ENABLED ◄──► DISABLED ──► ARCHIVED ──► TOMBSTONE
//! ```
//! TiKV's clients may use a keyspace only while it is enabled. No state deletes its keys or frees its id.
use super::records::text;
use super::refusal;
use crate::call::Call;
use crate::etcd::{Draft, watch_one_of};
use crate::exchange::Exchange;
use crate::proto::etcdserverpb::WatchCreateRequest;
use crate::proto::keyspacepb::*;
use crate::proto::mvccpb::KeyValue;
use crate::proto::pdpb::{ErrorType, PlainRequest, ResponseHeader};
use parking_lot::RwLock;
use prost::Message;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::access::is_valid_name;
use troupe_types::key::prefix_end;
use troupe_types::{Code, Moment};

const DEFAULT_ID: u32 = 0;
const DEFAULT_NAME: &str = "DEFAULT";
/// Ids from here on belong to listeners and to the cluster itself.
const FIRST_RESERVED_ID: u32 = 0xFF_FF00;
/// The id of each keyspace, by name.
pub(super) const IDS: &str = "/pd/keyspaces/";
/// A [`KeyspaceMeta`], by id. A keyspace without one is enabled.
pub(super) const DETAILS: &str = "/pd/keyspace_details/";
/// How long a node assumes that a keyspace is still enabled.
const MAX_AGE: Duration = Duration::from_secs(2);
/// After this long, a request goes on with that assumption, so that data does not depend on etcd's Region.
const MAX_RECHECK: Duration = Duration::from_millis(500);
/// Clients match the first part.
const MISSING: &str = "keyspace does not exist; create it with POST /pd/api/v2/keyspaces";

type Result<T> = std::result::Result<T, Status>;

/// The keyspaces that this node has found enabled, and when it last looked.
pub(crate) type EnabledKeyspaces = RwLock<BTreeMap<u32, Moment>>;

#[derive(Clone, Copy)]
pub(super) enum Which<'a> {
    Id(u32),
    Name(&'a str),
}

#[derive(Deserialize)]
pub(super) struct NewKeyspace {
    name: String,
    config: Option<BTreeMap<String, String>>,
}

/// In both maps, `None` stands for an absent entry.
#[derive(Deserialize)]
pub(super) struct ConfigPatch {
    config: BTreeMap<String, Option<String>>,
    preconditions: Option<BTreeMap<String, Option<String>>>,
}

fn plain(id: u32, name: String) -> KeyspaceMeta {
    KeyspaceMeta { id: Some(id), name, ..Default::default() }
}

fn details_in(record: KeyValue) -> Option<KeyspaceMeta> {
    KeyspaceMeta::decode(record.value).ok()
}

impl Draft<'_> {
    fn keyspaces(&self) -> Result<BTreeMap<u32, KeyspaceMeta>> {
        let named =
            |it: KeyValue| Some(plain(text(&it.value).parse().ok()?, text(&it.key[IDS.len()..])));
        let all = std::iter::once(plain(DEFAULT_ID, DEFAULT_NAME.to_owned()))
            .chain(self.list(IDS)?.into_iter().filter_map(named))
            .chain(self.list(DETAILS)?.into_iter().filter_map(details_in));
        Ok(all.map(|it| (it.id(), it)).collect())
    }

    fn keyspace(&self, which: Which<'_>) -> Result<Option<KeyspaceMeta>> {
        let id = match which {
            Which::Id(id) => Some(id),
            Which::Name(DEFAULT_NAME) => Some(DEFAULT_ID),
            Which::Name(name) => {
                self.get(&format!("{IDS}{name}"))?.and_then(|it| text(&it.value).parse().ok())
            }
        };
        let Some(id) = id else { return Ok(None) };
        Ok(match (self.get(&format!("{DETAILS}{id}"))?, which) {
            (Some(record), _) => details_in(record),
            (None, Which::Name(name)) => Some(plain(id, name.to_owned())),
            (None, Which::Id(_)) => self.keyspaces()?.remove(&id),
        })
    }

    fn save_keyspace(&mut self, keyspace: KeyspaceMeta) -> Result<KeyspaceMeta> {
        self.set(&format!("{DETAILS}{}", keyspace.id()), keyspace.encode_to_vec())?;
        Ok(keyspace)
    }

    fn now_seconds(&self) -> i64 {
        (self.now.physical_ms() / 1000).cast_signed()
    }
}

async fn find(call: &Call, which: Which<'_>) -> Result<Option<KeyspaceMeta>> {
    call.with_meta_of(DEFAULT_ID, |draft| draft.keyspace(which)).await
}

pub(super) async fn get(call: &Call, which: Which<'_>) -> Result<KeyspaceMeta> {
    find(call, which).await?.ok_or_else(|| Status::not_found(MISSING))
}

/// Refuses a keyspace that does not exist or is not enabled. A new one is accepted at once, and a
/// disabled one for up to [`MAX_AGE`].
pub(crate) async fn check_keyspace(call: &Call, id: u32) -> std::result::Result<(), ServiceError> {
    let is_recent = |at: &Moment| call.shared().env().now().since(*at) < MAX_AGE;
    let is_enabled = [DEFAULT_ID, call.view().keyspace].contains(&id)
        || call.shared().pd.enabled_keyspaces.read().get(&id).is_some_and(is_recent);
    if is_enabled { Ok(()) } else { Box::pin(check_in_etcd(call, id)).await }
}

/// Lets other requests use a keyspace while one looks it up again. If that one is dropped first,
/// the next request must look, or a disabled keyspace could stay in use forever.
struct Recheck<'a> {
    enabled: &'a EnabledKeyspaces,
    id: u32,
    /// The time of the last look, until this one has ended.
    previous: Option<Moment>,
}

impl Drop for Recheck<'_> {
    fn drop(&mut self) {
        if let Some(previous) = self.previous {
            // An overlapping look may already have restored an earlier time.
            self.enabled.write().entry(self.id).and_modify(|at| *at = previous.min(*at));
        }
    }
}

async fn check_in_etcd(call: &Call, id: u32) -> std::result::Result<(), ServiceError> {
    let (enabled, env) = (&call.shared().pd.enabled_keyspaces, call.shared().env());
    let previous = enabled.write().get_mut(&id).map(|at| std::mem::replace(at, env.now()));
    let (mut recheck, was_enabled) = (Recheck { enabled, id, previous }, previous.is_some());
    let limit = if was_enabled { MAX_RECHECK.min(call.time_left() / 2) } else { call.time_left() };
    let found = env.timeout(limit, find(call, Which::Id(id))).await;
    recheck.previous = None;
    let detail = match found {
        Some(Ok(Some(it))) if it.state() == KeyspaceState::Enabled => {
            enabled.write().insert(id, env.now());
            return Ok(());
        }
        Some(Ok(Some(it))) => format!("keyspace {id} is {}", it.state().as_str_name()),
        Some(Ok(None)) => format!("id {id}: {MISSING}"),
        Some(Err(_)) | None if was_enabled => return Ok(()),
        Some(Err(_)) | None => {
            let detail = format!("cannot read the state of keyspace {id}; try again");
            return Err(ServiceError::new(Code::RegionUnavailable, detail));
        }
    };
    enabled.write().remove(&id);
    Err(ServiceError::new(Code::BadParameter, detail))
}

pub(super) async fn create(
    call: &Call,
    NewKeyspace { name, config }: NewKeyspace,
) -> Result<KeyspaceMeta> {
    call.administer()?;
    if !is_valid_name(&name) {
        return Err(Status::invalid_argument(
            "`name` must be 1 to 64 letters, digits, `-`, `_`, `.` or `@`",
        ));
    }
    call.with_meta_of(DEFAULT_ID, |draft| {
        if draft.keyspace(Which::Name(&name))?.is_some() {
            return Err(Status::already_exists(format!("the keyspace {name} already exists")));
        }
        let id = draft.keyspaces()?.pop_last().and_then(|(last, _)| last.checked_add(1));
        let id = (id.filter(|id| *id < FIRST_RESERVED_ID))
            .ok_or_else(|| Status::resource_exhausted("there are no keyspace ids left"))?;
        draft.set(&format!("{IDS}{name}"), id.to_string())?;
        draft.save_keyspace(KeyspaceMeta {
            created_at: draft.now_seconds(),
            state_changed_at: draft.now_seconds(),
            config: config.clone().unwrap_or_default(),
            ..plain(id, name.clone())
        })
    })
    .await
}

pub(super) async fn set_state(
    call: &Call,
    which: Which<'_>,
    state: Option<KeyspaceState>,
) -> Result<KeyspaceMeta> {
    use KeyspaceState::{Archived, Disabled, Enabled, Tombstone};
    call.administer()?;
    let state = state.ok_or_else(|| {
        Status::invalid_argument("`state` must be ENABLED, DISABLED, ARCHIVED or TOMBSTONE")
    })?;
    call.with_meta_of(DEFAULT_ID, |draft| {
        let old = draft.keyspace(which)?.ok_or_else(|| Status::not_found(MISSING))?;
        match (old.state(), state) {
            (from, to) if from == to => Ok(old),
            _ if old.id() == DEFAULT_ID => {
                Err(Status::invalid_argument("the default keyspace is always enabled"))
            }
            (Enabled, Disabled) | (Disabled, Enabled | Archived) | (Archived, Tombstone) => {
                let state_changed_at = draft.now_seconds();
                draft.save_keyspace(KeyspaceMeta { state: state.into(), state_changed_at, ..old })
            }
            (from, to) => Err(Status::invalid_argument(format!(
                "a keyspace cannot go from {} to {}",
                from.as_str_name(),
                to.as_str_name()
            ))),
        }
    })
    .await
}

pub(super) async fn configure(call: &Call, name: &str, patch: ConfigPatch) -> Result<KeyspaceMeta> {
    call.administer()?;
    call.with_meta_of(DEFAULT_ID, |draft| {
        let mut it =
            draft.keyspace(Which::Name(name))?.ok_or_else(|| Status::not_found(MISSING))?;
        let mut expected = patch.preconditions.iter().flatten();
        if it.state() >= KeyspaceState::Archived {
            return Err(Status::invalid_argument("an archived keyspace cannot be configured"));
        } else if !expected.all(|(key, value)| it.config.get(key) == value.as_ref()) {
            return Err(Status::aborted("the keyspace's configuration fails a precondition"));
        }
        for (key, value) in patch.config.clone() {
            it.config.remove(&key);
            it.config.extend(Some(key).zip(value));
        }
        draft.save_keyspace(it)
    })
    .await
}

fn response(keyspace: Option<KeyspaceMeta>) -> LoadKeyspaceResponse {
    let missing = refusal(ErrorType::EntryNotFound, MISSING.to_owned());
    LoadKeyspaceResponse { header: missing.filter(|_| keyspace.is_none()), keyspace }
}

pub(super) async fn load(
    call: &Call,
    request: LoadKeyspaceRequest,
) -> Result<LoadKeyspaceResponse> {
    let found = find(call, Which::Name(&request.name));
    if request.name != DEFAULT_NAME {
        return found.await.map(response);
    }
    // Every client of API V2 starts with this call, which must not depend on etcd's Region.
    let found = call.shared().env().timeout(MAX_RECHECK, found).await.and_then(|it| it.ok()?);
    Ok(response(found.or(Some(plain(DEFAULT_ID, request.name)))))
}

pub(super) async fn load_by_id(
    call: &Call,
    request: LoadKeyspaceByIdRequest,
) -> Result<LoadKeyspaceResponse> {
    find(call, Which::Id(request.id)).await.map(response)
}

pub(super) async fn look_up(
    call: &Call,
    request: LoadKeyspaceRequest,
) -> Result<GetAllKeyspacesResponse> {
    let keyspaces = Vec::from_iter(find(call, Which::Name(&request.name)).await?);
    Ok(GetAllKeyspacesResponse { header: None, keyspaces })
}

pub(super) async fn update_state(
    call: &Call,
    request: UpdateKeyspaceStateRequest,
) -> Result<LoadKeyspaceResponse> {
    let state = KeyspaceState::try_from(request.state).ok();
    set_state(call, Which::Id(request.id), state).await.map(Some).map(response)
}

pub(super) async fn all(
    call: &Call,
    request: GetAllKeyspacesRequest,
) -> Result<GetAllKeyspacesResponse> {
    call.client.check_admin()?;
    let mut all = call.with_meta_of(DEFAULT_ID, |draft| draft.keyspaces()).await?;
    let limit = if request.limit > 0 { request.limit as usize } else { usize::MAX };
    let keyspaces = all.split_off(&request.start_id).into_values().take(limit).collect();
    Ok(GetAllKeyspacesResponse { header: None, keyspaces })
}

/// Sends all keyspaces, and then each one that changes.
pub(super) async fn watch(exchange: &mut Exchange) -> Result<()> {
    let (PlainRequest { header }, memory) = exchange.request().await?;
    let call = exchange.client.begin(Some(memory))?;
    call.check_header(header.as_ref())?;
    call.client.check_admin()?;
    let (all, revision) =
        call.with_meta_of(DEFAULT_ID, |draft| Ok((draft.keyspaces()?, draft.revision()))).await?;
    let header =
        Some(ResponseHeader { cluster_id: call.shared().parts.cluster.get(), error: None });
    drop(call);
    let first =
        GetAllKeyspacesResponse { header: header.clone(), keyspaces: all.into_values().collect() };
    let wanted = WatchCreateRequest {
        key: DETAILS.into(),
        range_end: prefix_end(DETAILS.as_bytes()),
        start_revision: revision + 1,
        ..Default::default()
    };
    watch_one_of(DEFAULT_ID, exchange, wanted, Some(first), |update| {
        let compacted = refusal(ErrorType::DataCompacted, update.cancel_reason);
        GetAllKeyspacesResponse {
            header: if update.canceled { compacted } else { header.clone() },
            keyspaces: update.events.into_iter().filter_map(|it| details_in(it.kv?)).collect(),
        }
    })
    .await
}

#[cfg(test)]
mod tests;
