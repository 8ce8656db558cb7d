//! The index workload. While indexes are built and dropped, a query must get the same rows through
//! any index that it may use as through a scan, and the index must have no other entries.
use super::draw::Draw;
use super::{CallOutcome, TxnClients};
use std::time::Duration;
use troupe_actors::client::kv_service::{CallOptions, KvService, ScanCost, ServiceError};
use troupe_coprocessor::{Executor, IndexChoice, Order, Plan};
use troupe_types::key::txn_key;
use troupe_types::request::Consistency;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{Code, Key, KeyRange};

const PREFIX: &str = "A-document-";
/// Only the second is ever dropped.
const NAMES: [&str; 2] = ["lasting", "passing"];
const BUILD_TIMEOUT: Duration = Duration::from_secs(90);

fn document_key(number: u32) -> Key {
    txn_key(0, format!("{PREFIX}{number:02}").as_bytes())
}

impl TxnClients {
    pub(super) async fn index_step(&self, draw: &mut Draw) {
        let (node, name) = (self.node(draw), draw.one_of(&NAMES));
        let outcome = match draw.below(50) {
            0 => {
                self.through(node, draw, async |service, o| {
                    service.drop_index(NAMES[1], &o).await.map(drop)
                })
                .await
            }
            1..25 => {
                self.through(node, draw, |service, o| create_and_compare(service, name, o)).await
            }
            _ => return self.change_documents(draw).await,
        };
        outcome.answer();
    }

    async fn change_documents(&self, draw: &mut Draw) {
        let change = |_| {
            let (key, value) =
                (document_key(draw.below(12) as u32), format!(r#"{{"n":{}}}"#, draw.below(4)));
            match draw.below(6) {
                0 => TxnOp::Delete { key },
                kind => {
                    TxnOp::Put { key, value: value.into(), ttl_ms: (kind == 1).then_some(2000) }
                }
            }
        };
        let request = OneShot {
            then: (0..2).map(change).collect(),
            settings: self.settings(draw),
            ..OneShot::default()
        };
        self.send(draw, &request).await;
    }

    /// Waits until an index has been built and checked, so that no run passes without that.
    pub(super) async fn until_an_index_matches(&self) {
        let matches = || async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            let timeouts = (BUILD_TIMEOUT / 10, BUILD_TIMEOUT);
            let compare = |service, o| create_and_compare(service, NAMES[0], o);
            matches!(
                self.call(self.world.ids()[0], timeouts, Consistency::Leader, compare).await,
                CallOutcome::Answer(())
            )
        };
        self.world.until("an index to be built", BUILD_TIMEOUT, matches).await;
    }
}

/// Fails with `PLAN_INVALID` until the index is ready.
async fn create_and_compare(
    service: KvService,
    name: &str,
    o: CallOptions,
) -> Result<(), ServiceError> {
    let (prefix, field) = (txn_key(0, PREFIX.as_bytes()), "json.n".to_owned());
    let run = async |index, at| {
        let order_by = vec![Order { by: field.clone(), descending: false }];
        let (plan, unlimited) = (
            Plan { index, order_by, ..Plan::default() },
            ScanCost { rows: u64::MAX, bytes: u64::MAX },
        );
        let (mut query, mut rows) =
            (service.query(KeyRange::prefix(&prefix), plan, unlimited, at, &o).await?, Vec::new());
        while !query.is_done() {
            rows.extend(service.query_rows(&mut query, &o).await?);
        }
        Ok::<_, ServiceError>((rows, query))
    };
    let indexed = run(IndexChoice::Named(name.to_owned()), None).await;
    if indexed.as_ref().is_err_and(|error| error.code == Code::PlanInvalid) {
        service
            .create_index(name.to_owned(), prefix.clone(), std::slice::from_ref(&field), &o)
            .await?;
    }
    let (rows, query) = indexed?;
    let (expected, _) = run(IndexChoice::None, Some(query.read_ts())).await?;
    let entries = query.stats().profile.0[&Executor::IndexScan].rows;
    assert_eq!(
        (entries, &rows),
        (expected.len() as u64, &expected),
        "index {name} matches its documents"
    );
    Ok(())
}
