//! Runs plans against an in-memory engine. `tests/simulated/queries/` compares random plans with a model.
mod cache;
mod documents;
mod expressions;
mod indexes;
mod notices;
mod pages;
mod tasks;
mod user_code;

use crate::task::Coprocessor;
use crate::{Aggregate, Function, Merger, ModulesByName, Plan, QueryError, Row, Value};
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::engine::{Cf, Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::mvcc::WriteRecord;
use troupe_storage::mvcc::keys::versioned;
use troupe_types::command::QueryTask;
use troupe_types::key::txn_key;
use troupe_types::txn::{ReadView, WriteKind};
use troupe_types::{Key, KeyRange, Moment, ReadReply, Timestamp, UnixMillis, codec};

#[derive(Default)]
struct Table {
    engine: MemoryEngine,
    store: Coprocessor,
    modules: ModulesByName,
}

fn key(number: usize) -> Key {
    txn_key(0, format!("k{number:05}").as_bytes())
}

fn task(plan: &Plan) -> QueryTask {
    QueryTask {
        range: KeyRange::txn_space(),
        keys: None,
        view: ReadView::at(Timestamp(3)),
        plan: codec::encode(plan).into(),
        calls_modules: !plan.modules.is_empty(),
        code: Vec::new(),
        max_bytes: 1 << 20,
    }
}

impl Table {
    /// Stores the documents under the keys `k00000`, `k00001` and so on.
    fn of(documents: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Self {
        let table = Self::default();
        for (i, document) in documents.into_iter().enumerate() {
            table.put(i, document.into(), Timestamp(2), None);
        }
        table
    }

    fn put(
        &self,
        number: usize,
        document: Vec<u8>,
        commit_ts: Timestamp,
        expires_at: Option<UnixMillis>,
    ) {
        let record = WriteRecord {
            kind: WriteKind::Put,
            start_ts: Timestamp(1),
            short_value: Some(document.into()),
            expires_at,
            protects_rollback: false,
            last_change: None,
        };
        self.write(Modify::Put(Cf::Write, versioned(&key(number), commit_ts), record.encode()));
    }

    fn write(&self, change: Modify) {
        self.engine.write(WriteBatch { changes: vec![change] }, Durability::Buffered).unwrap();
    }

    fn task(
        &self,
        plan: &Plan,
        range: KeyRange,
        max_bytes: u64,
        clock: &dyn Fn() -> Moment,
    ) -> ReadReply {
        let code = self.modules.values().map(|module| module.code().clone()).collect();
        let task = QueryTask { range, max_bytes, code, ..task(plan) };
        self.store.run(&*self.engine.snapshot(), None, &task, clock).unwrap()
    }

    /// Runs a whole query, with tasks that return at most `max_bytes` unless one row needs more.
    fn query_within(&self, plan: &Plan, max_bytes: u64) -> Result<Vec<Row>, QueryError> {
        let digests =
            plan.module_names()?.into_iter().map(|it| (it.to_owned(), self.modules[it].digest()));
        let plan = &Plan { modules: digests.collect(), ..plan.clone() };
        let (mut merger, clock) =
            (Merger::new(plan, self.modules.clone(), 32 << 20)?, || Moment(0));
        let (mut rest, mut allowance) = (Some(KeyRange::txn_space()), max_bytes);
        while let Some(range) = rest.clone().filter(|_| !merger.is_complete()) {
            match self.task(plan, range, allowance, &clock) {
                ReadReply::TooLong(bytes) => allowance = bytes,
                ReadReply::Query(page) => {
                    merger.add(&page.output, &clock)?;
                    (rest, allowance) = (page.rest, max_bytes);
                }
                other => panic!("unexpected reply: {other:?}"),
            }
        }
        merger.finish(&clock)?;
        Ok(merger.take(u64::MAX))
    }

    /// Returns the rows separated by semicolons, or the error.
    fn query(&self, plan: &Plan) -> String {
        let row = |row: &Row| row.iter().map(show).collect::<Vec<_>>().join(" ");
        match self.query_within(plan, 1 << 20) {
            Ok(rows) => rows.iter().map(row).collect::<Vec<_>>().join("; "),
            Err(error) => format!("{}: {error}", error.code.as_str()),
        }
    }
}

fn show(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(truth) => truth.to_string(),
        Value::Number(number) => number.to_string(),
        Value::Text(text) => format!("'{}'", String::from_utf8_lossy(text)),
        Value::Json(json) => json.clone(),
    }
}

fn select(expression: &str) -> Plan {
    Plan { select: vec![expression.to_owned()], ..Plan::default() }
}

fn aggregate(function: Function, argument: &str) -> Plan {
    Plan {
        aggregates: vec![Aggregate { function, argument: Some(argument.to_owned()) }],
        ..Plan::default()
    }
}
