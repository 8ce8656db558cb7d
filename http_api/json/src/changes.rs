//! The events of watches and feeds, and the lines of a diff.
use super::bytes::{BytesOut, Enc};
use super::reply::{Decimal, user_part};
use super::txn::numbers::digits;
use crate::error::Problem;
use crate::ndjson::{line, line_value};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Serialize;
use troupe_types::changes::{Change, ChangeId, ChangeKind};
use troupe_types::key::{RAW_PREFIX, keyspace_of};
use troupe_types::raw_value::RawValue;
use troupe_types::{Key, Timestamp};
use utoipa::ToSchema;

/// The names of [`ChangeKind`].
pub const KINDS: &[&str] = &["put", "delete", "expire"];

/// Returns the name of a change's kind.
#[must_use]
pub fn kind_name(change: &Change) -> &'static str {
    match change.kind() {
        Some(ChangeKind::Put) => "put",
        Some(ChangeKind::Delete) | None => "delete",
        Some(ChangeKind::Expire) => "expire",
    }
}

/// An event. Fields that do not apply are omitted.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct EventOut {
    /// `put`, `delete`, `expire`, `row` (an initial row) or `resolved` (every change up to `ts` has been sent).
    #[serde(rename = "type")]
    pub kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<BytesOut>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<BytesOut>,
    /// The previous value, if there was one and old values were requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old: Option<BytesOut>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// Set for a raw key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub space: Option<&'static str>,
    /// Set unless it is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<u32>,
    /// The commit timestamp, which is the key's version.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub ts: Option<Decimal>,
    /// Pass it as `from` to resume after this event. Initial rows have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

/// Parses the id of a change, and returns the position after it.
#[must_use]
pub fn position_after(id: &str) -> Option<ChangeId> {
    let (ts, key) = id.split_once('.')?;
    Some(
        ChangeId { ts: Timestamp(digits(ts)?), key: URL_SAFE_NO_PAD.decode(key).ok()?.into() }
            .successor(),
    )
}

/// How events are rendered.
#[derive(Clone, Copy, Debug, Default)]
pub struct EventStyle {
    pub enc: Enc,
    pub keys_only: bool,
    pub with_old: bool,
    /// Server-sent events instead of JSON lines.
    pub is_sse: bool,
}

impl EventStyle {
    fn value(self, key: &Key, value: Option<&RawValue>) -> Option<BytesOut> {
        let value = &value.filter(|_| !self.keys_only)?.value;
        Some(line_value(key, value, self.enc))
    }

    /// Describes a change, without its id.
    #[must_use]
    pub fn event(self, kind: &'static str, change: &Change) -> EventOut {
        let (stored, key) = (&change.id.key, user_part(&change.id.key));
        EventOut {
            kind,
            value: self.value(&key, change.new.as_ref()),
            old: self.value(&key, change.previous().filter(|_| self.with_old)),
            key: Some(BytesOut::key(key, self.enc)),
            expires_at_ms: change.new.as_ref().and_then(|it| it.expires_at).map(|at| at.get()),
            space: stored.starts_with(&[RAW_PREFIX]).then_some("raw"),
            keyspace: keyspace_of(stored).filter(|id| *id != 0),
            ts: Some(Decimal(change.id.ts.get())),
            id: None,
        }
    }

    /// Describes a key's values at two times.
    #[must_use]
    pub fn difference(self, change: &Change) -> EventOut {
        let kind = match (&change.old, &change.new) {
            (None, _) => "added",
            (_, None) => "removed",
            _ => "changed",
        };
        EventOut {
            old: self.value(&user_part(&change.id.key), change.old.as_ref()),
            ts: None,
            ..self.event(kind, change)
        }
    }

    /// Appends one event.
    ///
    /// # Errors
    /// `NOT_UTF8`.
    pub fn write(self, text: &mut Vec<u8>, event: &EventOut) -> Result<(), Problem> {
        if self.is_sse {
            let id = event.id.as_ref().map(|id| format!("id: {id}\n")).unwrap_or_default();
            text.extend_from_slice(format!("{id}event: {}\ndata: ", event.kind).as_bytes());
        }
        line(text, event)?;
        text.extend(self.is_sse.then_some(b'\n'));
        Ok(())
    }

    /// Renders initial rows.
    pub fn rows(self, rows: &[Change]) -> Result<Vec<u8>, Problem> {
        let mut text = Vec::new();
        rows.iter().try_for_each(|row| self.write(&mut text, &self.event("row", row)))?;
        Ok(text)
    }

    /// Renders changes, with the `mark` before any that are later. Ids therefore never go back.
    pub fn changes(self, changes: &[Change], mark: Option<Timestamp>) -> Result<Vec<u8>, Problem> {
        let event = |change: &Change| {
            let id = format!("{}.{}", change.id.ts, URL_SAFE_NO_PAD.encode(&change.id.key));
            EventOut { id: Some(id), ..self.event(kind_name(change), change) }
        };
        let (before, after) =
            changes.split_at(changes.partition_point(|it| Some(it.id.ts) <= mark));
        let mark = mark.map(|ts| EventOut {
            kind: "resolved",
            ts: Some(Decimal(ts.get())),
            id: Some(ts.to_string()),
            ..EventOut::default()
        });
        let mut text = Vec::new();
        before
            .iter()
            .map(event)
            .chain(mark)
            .chain(after.iter().map(event))
            .try_for_each(|it| self.write(&mut text, &it))?;
        Ok(text)
    }
}
