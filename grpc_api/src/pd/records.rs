//! What PD keeps in its etcd: the global configuration and the external timestamp.
use super::refusal;
use crate::call::Call;
use crate::etcd::{Draft, watch_one};
use crate::exchange::Exchange;
use crate::proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, WatchCreateRequest,
};
use crate::proto::mvccpb::KeyValue;
use crate::proto::pdpb::*;
use bytes::Bytes;
use tonic::Status;
use troupe_types::key::prefix_end;

const EXTERNAL_TIMESTAMP: &str = "/pd/external_timestamp";

type Result<T> = std::result::Result<T, Status>;

impl Draft<'_> {
    pub(super) fn get(&self, key: &str) -> Result<Option<KeyValue>> {
        Ok(self
            .range(&RangeRequest { key: key.to_owned().into(), ..Default::default() })?
            .kvs
            .pop())
    }

    pub(super) fn list(&self, prefix: &str) -> Result<Vec<KeyValue>> {
        Ok(self
            .range(&RangeRequest {
                key: prefix.to_owned().into(),
                range_end: prefix_end(prefix.as_bytes()),
                ..Default::default()
            })?
            .kvs)
    }

    pub(super) fn set(&mut self, key: &str, value: impl Into<Bytes>) -> Result<()> {
        self.put(&PutRequest {
            key: key.to_owned().into(),
            value: value.into(),
            ..Default::default()
        })
        .map(drop)
    }

    pub(super) fn unset(&mut self, key: &str) -> Result<()> {
        self.delete(&DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() })
            .map(drop)
    }
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn stored_timestamp(draft: &Draft<'_>) -> Result<u64> {
    Ok(draft
        .get(EXTERNAL_TIMESTAMP)?
        .and_then(|it| text(&it.value).parse().ok())
        .unwrap_or_default())
}

pub(super) async fn external_timestamp(
    call: &Call,
    _: PlainRequest,
) -> Result<GetExternalTimestampResponse> {
    Ok(GetExternalTimestampResponse {
        header: None,
        timestamp: call.with_meta(|draft| stored_timestamp(draft)).await?,
    })
}

pub(super) async fn set_external_timestamp(
    call: &Call,
    request: SetExternalTimestampRequest,
) -> Result<SetExternalTimestampResponse> {
    call.administer()?;
    call.with_meta(|draft| {
        if !(stored_timestamp(draft)?..=draft.now.get()).contains(&request.timestamp) {
            return Err(Status::invalid_argument(
                "the external timestamp can neither go back nor be in the future",
            ));
        }
        draft.set(EXTERNAL_TIMESTAMP, request.timestamp.to_string()).map(|()| Default::default())
    })
    .await
}

fn config_prefix(path: &str) -> &str {
    if path.is_empty() { "/global/config/" } else { path }
}

fn config_key(path: &str, name: &str) -> String {
    format!("{}/{}", config_prefix(path).trim_end_matches('/'), name.trim_start_matches('/'))
}

fn config_item(record: KeyValue) -> GlobalConfigItem {
    GlobalConfigItem { name: text(&record.key), payload: record.value, ..Default::default() }
}

pub(super) async fn load_config(
    call: &Call,
    request: LoadGlobalConfigRequest,
) -> Result<LoadGlobalConfigResponse> {
    call.client.check_admin()?;
    call.with_meta(|draft| {
        let named = |name: &String| {
            let record = draft.get(&config_key(&request.config_path, name))?;
            let error = record.is_none().then(|| Error {
                r#type: ErrorType::GlobalConfigNotFound.into(),
                message: "the item does not exist".to_owned(),
            });
            Ok(GlobalConfigItem {
                name: name.clone(),
                error,
                ..config_item(record.unwrap_or_default())
            })
        };
        let items = match &request.names[..] {
            [] => draft
                .list(config_prefix(&request.config_path))?
                .into_iter()
                .map(config_item)
                .collect(),
            names => names.iter().map(named).collect::<Result<_>>()?,
        };
        Ok(LoadGlobalConfigResponse { items, revision: draft.revision() })
    })
    .await
}

pub(super) async fn store_config(
    call: &Call,
    request: StoreGlobalConfigRequest,
) -> Result<StoreGlobalConfigResponse> {
    call.administer()?;
    call.with_meta(|draft| {
        for item in &request.changes {
            let key = config_key(&request.config_path, &item.name);
            match item.kind() {
                EventType::Put if item.value.is_empty() => draft.set(&key, item.payload.clone())?,
                EventType::Put => draft.set(&key, item.value.clone())?,
                EventType::Delete => draft.unset(&key)?,
            }
        }
        Ok(Default::default())
    })
    .await
}

pub(super) async fn watch_config(exchange: &mut Exchange) -> Result<()> {
    let (WatchGlobalConfigRequest { config_path, revision }, _memory) = exchange.request().await?;
    let key = Bytes::from(config_prefix(&config_path).to_owned());
    let wanted = WatchCreateRequest {
        range_end: prefix_end(&key),
        key,
        start_revision: revision,
        prev_kv: true,
        ..Default::default()
    };
    watch_one(exchange, wanted, |update| {
        if update.canceled {
            let header = refusal(ErrorType::DataCompacted, update.cancel_reason);
            return WatchGlobalConfigResponse {
                header,
                revision: update.compact_revision,
                changes: Vec::new(),
            };
        }
        // Both protocols number the kinds of events alike. A deletion carries the last value.
        let changes = update.events.into_iter().filter_map(|event| {
            let record = event.kv.filter(|it| it.version > 0).or(event.prev_kv)?;
            Some(GlobalConfigItem { kind: event.r#type, ..config_item(record) })
        });
        let revision = update.header.unwrap_or_default().revision;
        WatchGlobalConfigResponse { changes: changes.collect(), revision, header: None }
    })
    .await
}
