//! Ingests files while snapshots read the same keys, and a transaction changes one of them.
use super::draw::Draw;
use super::reads::{ReadMethod, Seen};
use super::{CallOutcome, TxnClients, fate_of, key};
use crate::workload::txn::Fate;
use bytes::Bytes;
use troupe_actors::client::kv_service::{CallOptions, IngestOptions, Ingested, KvService};
use troupe_types::ingest::IngestRow;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{Key, Timestamp};

/// Enough for any piece with the first key to become files.
const LARGE_VALUE: usize = 256 << 10;

/// Returns sorted keys in two Regions. Their spans cover other clients' keys, and the split keys among those.
fn keys() -> Vec<Key> {
    vec![key("a", 0), key("b", 0), key("z", 0), key("a", 1), key("z", 1)]
}

impl TxnClients {
    /// Ingests rows that start with `mark`, which is unique.
    pub(super) async fn ingest_step(&self, draw: &mut Draw, mark: u64) {
        let (keys, mark) = (keys(), Bytes::from(format!("{mark}.")));
        let mut rows =
            Vec::from_iter(keys.iter().map(|key| IngestRow::put(key.clone(), mark.clone())));
        rows[0].value = Some([&mark[..], &vec![0; LARGE_VALUE]].concat().into());
        let ingest = async |service: KvService, options: CallOptions| {
            let began = service.timestamp(&options).await?;
            Ok((began, service.ingest(rows, IngestOptions::default(), &options).await?))
        };
        let (node, mut reader, mut writer) = (self.node(draw), draw.fork(), draw.fork());
        let (outcome, during, ()) = futures::join!(
            self.through(node, draw, ingest),
            async {
                tokio::time::sleep(reader.ms(0, 60)).await;
                self.snapshot(&mut reader, &keys).await.1
            },
            self.overwrite(&mut writer, keys[1].clone()),
        );
        let mut read = async |at: Option<Timestamp>| {
            self.snapshot_by(self.node(draw), draw, &keys, (ReadMethod::Keys, at)).await
        };
        if let Some(during) = during
            && let Some(again) = read(Some(during.read_ts)).await
        {
            let versions = |seen: &Seen| {
                Vec::from_iter(seen.rows.iter().map(|(key, row)| (key.clone(), row.commit_ts)))
            };
            assert!(
                during.rows == again.rows,
                "an ingestion changes no snapshot, but at {} a read ({:?}) saw {:?} and then {:?}",
                during.read_ts,
                during.level,
                versions(&during),
                versions(&again)
            );
        }
        let Some(after) = read(None).await else { return };
        match outcome {
            CallOutcome::Answer((began, Ingested::Done)) => {
                let newer = after.rows.values().filter(|row| row.commit_ts > began);
                assert_eq!(newer.count(), keys.len(), "an acknowledged ingestion is visible");
                self.ingestions.set(self.ingestions.get() + 1);
            }
            CallOutcome::Refused(error) if fate_of(&error) == Fate::Failed => {
                let is_written = after.rows.values().any(|row| row.value.starts_with(&mark));
                assert!(!is_written, "a failed write has no effect: {error}");
            }
            _ => {}
        }
    }

    async fn overwrite(&self, draw: &mut Draw, key: Key) {
        tokio::time::sleep(draw.ms(0, 60)).await;
        let then = vec![TxnOp::Put { key, value: "other".into(), ttl_ms: None }];
        let request = OneShot { then, settings: self.settings(draw), ..OneShot::default() };
        let call = async |service: KvService, options: CallOptions| {
            service.txn_once(request, &options).await
        };
        self.through(self.node(draw), draw, call).await.answer();
    }
}
