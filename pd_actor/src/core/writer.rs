//! Writes rows to the system Region, one batch at a time, and holds the replies that wait for them.
//!
//! A reply must never expose state that is not durable, so it waits for every row staged before
//! it. Requests that arrive while a write is in flight share the next write.
use super::rows::{LEADER, RowChange};
use super::{EffectId, Output, RequestId, Turn};
use bytes::Bytes;
use std::collections::BTreeMap;
use troupe_types::pd::{PdError, PdResult};
use troupe_types::{Key, StoreId};

/// Users' changes are refused while this much is staged, because a batch must fit in a Raft entry.
const MAX_STAGED_BYTES: usize = 1 << 20;

/// A batch of rows and the replies waiting for it.
#[derive(Debug, Default)]
struct Group {
    /// The latest change to each row.
    rows: BTreeMap<Key, Option<Bytes>>,
    bytes: usize,
    replies: Vec<(RequestId, PdResult)>,
    /// The timestamp bound in this batch, if any.
    tso_ms: Option<u64>,
    /// Whether the rows change nodes or Stores.
    has_members: bool,
}

#[derive(Debug)]
struct InFlight {
    id: EffectId,
    group: Group,
    /// The write must be sent again because it had no effect.
    again: bool,
}

/// What a finished write made durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Durable {
    /// The new timestamp bound, if any.
    pub tso_ms: Option<u64>,
    /// Nodes or Stores changed.
    pub has_members: bool,
}

/// Batches row writes and delays replies until the rows are durable.
#[derive(Debug)]
pub struct Writer {
    store: StoreId,
    /// Encoded claim that each write expects.
    claim: Bytes,
    next_id: EffectId,
    open: Group,
    in_flight: Option<InFlight>,
}

impl Writer {
    /// Creates a writer that writes through `store` under `claim`. Effect ids start at `next_id`.
    #[must_use]
    pub fn new(store: StoreId, claim: Bytes, next_id: EffectId) -> Self {
        Self { store, claim, next_id, open: Group::default(), in_flight: None }
    }

    /// Returns the next unused effect id, for the next term to continue from.
    #[must_use]
    pub fn next_id(&self) -> EffectId {
        self.next_id
    }

    /// Adds a row to the next write.
    pub fn stage(&mut self, (key, value): RowChange) {
        let key_bytes = key.len();
        let size = |value: &Option<Bytes>| key_bytes + value.as_ref().map_or(0, Bytes::len);
        self.open.bytes += size(&value);
        self.open.bytes -= self.open.rows.insert(key, value).as_ref().map_or(0, size);
    }

    /// Returns whether the next write has no room for changes that can be refused.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.open.bytes >= MAX_STAGED_BYTES
    }

    /// Returns whether rows are waiting for the next write.
    #[must_use]
    pub fn has_staged_rows(&self) -> bool {
        !self.open.rows.is_empty()
    }

    /// Adds a node or Store row to the next write.
    pub fn stage_member(&mut self, row: RowChange) {
        self.open.has_members = true;
        self.stage(row);
    }

    /// Adds the timestamp bound to the next write.
    pub fn stage_tso(&mut self, row: RowChange, bound_ms: u64) {
        self.open.tso_ms = Some(bound_ms);
        self.stage(row);
    }

    /// Replies as soon as all pending rows are durable, or immediately if there are none.
    pub fn answer(&mut self, id: RequestId, result: PdResult, turn: &mut Turn<'_>) {
        match &mut self.in_flight {
            _ if !self.open.rows.is_empty() => self.open.replies.push((id, result)),
            Some(in_flight) => in_flight.group.replies.push((id, result)),
            None => turn.reply(id, result),
        }
    }

    /// Sends the staged rows if no write is in flight, or resends a write that had no effect.
    pub fn pump(&mut self, turn: &mut Turn<'_>) {
        if self.in_flight.is_none() && !self.open.rows.is_empty() {
            let group = std::mem::take(&mut self.open);
            self.in_flight = Some(InFlight { id: 0, group, again: true });
        }
        let Some(in_flight) = self.in_flight.as_mut().filter(|write| write.again) else { return };
        in_flight.again = false;
        in_flight.id = self.next_id;
        self.next_id += 1;
        turn.out.push(Output::WriteRows {
            id: in_flight.id,
            store: self.store,
            expect: vec![(LEADER.into(), Some(self.claim.clone()))],
            rows: in_flight.group.rows.clone().into_iter().collect(),
        });
    }

    /// Returns whether `id` is the in-flight write.
    #[must_use]
    pub fn awaits(&self, id: EffectId) -> bool {
        self.in_flight.as_ref().is_some_and(|write| write.id == id && !write.again)
    }

    /// Marks the in-flight write as durable and sends the replies that were waiting for it.
    pub fn done(&mut self, turn: &mut Turn<'_>) -> Durable {
        let Some(write) = self.in_flight.take() else { return Durable::default() };
        for (id, result) in write.group.replies {
            turn.reply(id, result);
        }
        Durable { tso_ms: write.group.tso_ms, has_members: write.group.has_members }
    }

    /// Marks the in-flight write as having had no effect. The next [`Writer::pump`] resends it.
    pub fn try_again(&mut self) {
        if let Some(write) = &mut self.in_flight {
            write.again = true;
        }
    }

    /// Fails every waiting request with `refusal`, or with [`PdError::Unknown`] if its rows may have
    /// been written.
    pub fn abandon(mut self, refusal: &PdError, is_unknown: bool, turn: &mut Turn<'_>) {
        let unknown =
            PdError::Unknown { why: "leadership was lost while writing the change".to_owned() };
        if let Some(write) = self.in_flight.take() {
            let error = if is_unknown { &unknown } else { refusal };
            for (id, _) in write.group.replies {
                turn.reply(id, Err(error.clone()));
            }
        }
        for (id, _) in self.open.replies {
            turn.reply(id, Err(refusal.clone()));
        }
    }
}
