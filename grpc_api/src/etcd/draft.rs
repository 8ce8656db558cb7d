//! Runs etcd's requests for keys against a state, and collects what they change. Clients match the
//! texts that start with `etcdserver:`.
use super::keys::is_in;
use super::state::{MAX_STATE_BYTES, State, record_bytes};
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget};
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::*;
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::proto::troupe::meta::Change;
use bytes::Bytes;
use std::cell::Cell;
use std::collections::BTreeMap;
use tonic::Status;
use troupe_types::Timestamp;
use troupe_types::key::prefix_end;

const MAX_KEY_LENGTH: usize = 4 << 10;
/// Limits for one request, including nested transactions.
const MAX_LOOKUPS: usize = 512;
const MAX_READ_BYTES: usize = 2 * MAX_STATE_BYTES;
pub(super) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
/// TiDB never deletes the keys here that belong to a DDL job that was rolled back.
const DDL_JOB_KEYS: &str = "/tidb/ddl/all_schema_by_job_versions/";

type Result<T> = std::result::Result<T, Status>;

pub(crate) struct Draft<'a> {
    pub(super) state: &'a State,
    pub(crate) now: Timestamp,
    /// Its revision is still that of `state`.
    pub(super) change: Change,
    header: ResponseHeader,
    lookups: Cell<usize>,
    read_bytes: Cell<usize>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(state: &'a State, now: Timestamp, header: ResponseHeader) -> Self {
        Self {
            state,
            now,
            change: state.next_change(),
            header,
            lookups: Cell::new(0),
            read_bytes: Cell::new(0),
        }
    }

    /// Returns the change to commit, if there is one. It may not grow the state beyond `capacity` bytes.
    pub(super) fn finish(self, capacity: usize) -> Result<Option<Change>> {
        let mut change = Change { revision: self.revision(), ..self.change };
        let added: usize = change.events.iter().filter_map(Event::after).map(record_bytes).sum();
        let growth = added.saturating_sub(change.removed_bytes());
        if growth > 0 && self.state.key_bytes + growth > capacity {
            return Err(no_space(self.state, capacity));
        } else if change == self.state.next_change() {
            return Ok(None);
        }
        self.state.make_room(&mut change);
        Ok(Some(change))
    }

    /// Forgets what the request has changed.
    pub(super) fn discard(&mut self) {
        self.change = self.state.next_change();
    }

    pub(crate) fn revision(&self) -> i64 {
        self.change.revision + i64::from(!self.change.events.is_empty())
    }

    pub(super) fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: self.revision(), ..self.header })
    }

    fn check_revision(&self, revision: i64) -> Result<()> {
        match revision {
            _ if revision > self.revision() => Err(Status::out_of_range(
                "etcdserver: mvcc: required revision is a future revision",
            )),
            _ if revision < self.change.compacted.max(self.change.dropped_revision) => {
                Err(Status::out_of_range(COMPACTED))
            }
            _ => Ok(()),
        }
    }

    /// Returns the records in a range at `revision`, in key order.
    fn records(&self, start: &[u8], end: &[u8], revision: i64) -> Result<Vec<KeyValue>> {
        self.check_revision(revision)?;
        self.lookups.update(|it| it + 1);
        if start.is_empty() {
            return Err(Status::invalid_argument("etcdserver: key is not provided"));
        } else if self.lookups.get() > MAX_LOOKUPS || self.read_bytes.get() > MAX_READ_BYTES {
            return Err(Status::invalid_argument("etcdserver: too many operations in txn request"));
        }
        let current = self.state.keys.within(start, end).map(|it| (&it.key[..], Some(it)));
        let undone = self
            .state
            .since(revision + 1)
            .flat_map(|it| &it.events)
            .rev()
            .map(|it| (it.key(), it.prev_kv.as_ref()));
        let drafted = self
            .change
            .events
            .iter()
            .filter(|_| revision > self.change.revision)
            .map(|it| (it.key(), it.after()));
        let mut found = BTreeMap::new();
        for (key, record) in
            current.chain(undone.chain(drafted).filter(|it| is_in(it.0, start, end)))
        {
            self.read_bytes.update(|it| it + record.map_or(0, record_bytes));
            found.insert(key, record);
        }
        Ok(found.into_values().flatten().cloned().collect())
    }

    pub(crate) fn range(&self, request: &RangeRequest) -> Result<RangeResponse> {
        let mut kvs = self.records(
            &request.key,
            &request.range_end,
            if request.revision > 0 { request.revision } else { self.revision() },
        )?;
        let count = kvs.len() as i64;
        let is_between =
            |revision: i64, min: i64, max: i64| revision >= min && (max == 0 || revision <= max);
        kvs.retain(|it| {
            !request.count_only
                && is_between(it.mod_revision, request.min_mod_revision, request.max_mod_revision)
                && is_between(
                    it.create_revision,
                    request.min_create_revision,
                    request.max_create_revision,
                )
        });
        match request.sort_target() {
            SortTarget::Key => {}
            SortTarget::Version => kvs.sort_by_key(|it| it.version),
            SortTarget::Create => kvs.sort_by_key(|it| it.create_revision),
            SortTarget::Mod => kvs.sort_by_key(|it| it.mod_revision),
            SortTarget::Value => kvs.sort_by(|a, b| a.value.cmp(&b.value)),
        }
        if request.sort_order() == SortOrder::Descend {
            kvs.reverse();
        }
        let more = (1..kvs.len() as i64).contains(&request.limit);
        if more {
            kvs.truncate(request.limit as usize);
        }
        if request.keys_only {
            kvs.iter_mut().for_each(|it| it.value = Bytes::new());
        }
        Ok(RangeResponse { header: self.header(), kvs, more, count })
    }

    pub(crate) fn put(&mut self, request: &PutRequest) -> Result<PutResponse> {
        let previous = self.records(&request.key, b"", self.revision())?.pop();
        if request.key.len() > MAX_KEY_LENGTH {
            return Err(Status::invalid_argument("etcdserver: request is too large"));
        } else if super::user_watch::is_reserved(&request.key) {
            return Err(Status::invalid_argument(
                "keys under /troupe/kv/ and /troupe/raw/ can only be watched",
            ));
        } else if self.change.events.iter().any(|it| *it.key() == request.key) {
            return Err(duplicate_key());
        } else if previous.is_none() && (request.ignore_value || request.ignore_lease) {
            return Err(Status::invalid_argument("etcdserver: key not found"));
        } else if request.lease != 0 {
            self.lease(request.lease)?;
        }
        let revision = self.change.revision + 1;
        let old = previous
            .clone()
            .unwrap_or(KeyValue { create_revision: revision, ..KeyValue::default() });
        let record = KeyValue {
            key: request.key.clone(),
            create_revision: old.create_revision,
            mod_revision: revision,
            version: old.version + 1,
            value: if request.ignore_value { old.value } else { request.value.clone() },
            lease: if request.ignore_lease { old.lease } else { request.lease },
        };
        self.change.events.push(Event {
            r#type: EventType::Put.into(),
            kv: Some(record),
            prev_kv: previous.clone(),
        });
        Ok(PutResponse { header: self.header(), prev_kv: previous.filter(|_| request.prev_kv) })
    }

    pub(crate) fn remove(&mut self, record: &KeyValue) {
        let tombstone = KeyValue {
            key: record.key.clone(),
            mod_revision: self.change.revision + 1,
            ..KeyValue::default()
        };
        self.change.events.push(Event {
            r#type: EventType::Delete.into(),
            kv: Some(tombstone),
            prev_kv: Some(record.clone()),
        });
    }

    pub(crate) fn delete(&mut self, request: &DeleteRangeRequest) -> Result<DeleteRangeResponse> {
        let records = self.records(&request.key, &request.range_end, self.revision())?;
        if records.iter().any(|it| it.mod_revision > self.change.revision) {
            return Err(duplicate_key());
        }
        records.iter().for_each(|record| self.remove(record));
        Ok(DeleteRangeResponse {
            header: self.header(),
            deleted: records.len() as i64,
            prev_kvs: if request.prev_kv { records } else { Vec::new() },
        })
    }

    /// Even in a nested transaction, a comparison sees the state before the request.
    fn holds(&self, compare: &Compare) -> Result<bool> {
        let holds = |record: &KeyValue| {
            let order = match compare.target() {
                CompareTarget::Version => record.version.cmp(&compare.version),
                CompareTarget::Create => record.create_revision.cmp(&compare.create_revision),
                CompareTarget::Mod => record.mod_revision.cmp(&compare.mod_revision),
                CompareTarget::Value => record.value.cmp(&compare.value),
                CompareTarget::Lease => record.lease.cmp(&compare.lease),
            };
            match compare.result() {
                CompareResult::Equal => order.is_eq(),
                CompareResult::Greater => order.is_gt(),
                CompareResult::Less => order.is_lt(),
                CompareResult::NotEqual => order.is_ne(),
            }
        };
        Ok(match &self.records(&compare.key, &compare.range_end, self.change.revision)?[..] {
            [] => compare.target() != CompareTarget::Value && holds(&KeyValue::default()),
            records => records.iter().all(holds),
        })
    }

    pub(super) fn txn(&mut self, request: &TxnRequest) -> Result<TxnResponse> {
        let (mut succeeded, mut responses) = (true, Vec::new());
        for compare in &request.compare {
            succeeded &= self.holds(compare)?;
        }
        for op in if succeeded { &request.success } else { &request.failure } {
            let response = match op
                .request
                .as_ref()
                .ok_or_else(|| Status::invalid_argument("an operation is empty"))?
            {
                Request::RequestRange(it) => Response::ResponseRange(self.range(it)?),
                Request::RequestPut(it) => Response::ResponsePut(self.put(it)?),
                Request::RequestDeleteRange(it) => Response::ResponseDeleteRange(self.delete(it)?),
                Request::RequestTxn(it) => Response::ResponseTxn(self.txn(it)?),
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: self.header(), succeeded, responses })
    }

    pub(super) fn compact(&mut self, request: &CompactionRequest) -> Result<CompactionResponse> {
        self.check_revision(request.revision)?;
        self.change.compacted = request.revision;
        Ok(CompactionResponse { header: self.header() })
    }
}

/// Keeps etcd's exact text, unless TiDB's keys take most of the room. TiDB only logs the text.
fn no_space(state: &State, capacity: usize) -> Status {
    let (start, end) = (DDL_JOB_KEYS.as_bytes(), prefix_end(DDL_JOB_KEYS.as_bytes()));
    if state.keys.within(start, &end).map(record_bytes).sum::<usize>() <= capacity / 2 {
        return Status::resource_exhausted(NO_SPACE);
    }
    Status::resource_exhausted(format!(
        "{NO_SPACE}: TiDB has left keys of DDL jobs behind; run `etcdctl --endpoints PD_ADDRESS del \
         --prefix {DDL_JOB_KEYS}`, and restart TiDB's servers if a job still waits. See docs/TIDB.md#pd"
    ))
}

fn duplicate_key() -> Status {
    Status::invalid_argument("etcdserver: duplicate key given in txn request")
}
