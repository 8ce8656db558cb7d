//! Refuses to import SST files, in the one way that makes TiDB give up.
//!
//! An import uploads files with `Write`, and makes them visible with `Ingest`. TiDB's index build
//! starts over forever after any gRPC status or failed upload, and after every error from `Ingest`
//! except a full disk. So the upload is discarded, and that error carries the real reason.
use crate::call::Call;
use crate::exchange::Exchange;
use crate::proto::errorpb;
use crate::proto::import_sstpb::{IngestResponse, WriteResponse};
use crate::proto::kvrpcpb::Ignored;
use tonic::Status;

const REASON: &str = "no disk is full, but Troupe cannot import SST files. To build indexes, run \
    `SET GLOBAL tidb_enable_dist_task = OFF, GLOBAL tidb_ddl_enable_fast_reorg = OFF`. \
    To import rows, use LOAD DATA";

pub(super) async fn write(exchange: &mut Exchange) -> Result<(), Status> {
    exchange.client.check_admin()?;
    exchange.allow_user_data();
    while exchange.receive::<Ignored>().await?.is_some() {}
    // A client that got no file would skip `Ingest`, and report success.
    exchange.send(&WriteResponse { metas: vec![Ignored {}] }).await
}

pub(super) async fn ingest(call: &Call, _: Ignored) -> Result<IngestResponse, Status> {
    call.client.check_admin()?;
    let disk_full = Some(errorpb::DiskFull::default());
    let error = errorpb::Error { message: REASON.to_owned(), disk_full, ..Default::default() };
    Ok(IngestResponse { error: Some(error) })
}
