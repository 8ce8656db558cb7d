//! `DuplicateDetect`. An import checks no constraint, so TiDB asks afterwards which keys of a unique
//! index have been written more than once.
use super::blocking;
use crate::call::Call;
use crate::exchange::Exchange;
use crate::proto::import_sstpb::{DuplicateDetectRequest, DuplicateDetectResponse, Error, KvPair};
use crate::tikv::{Access, Failure, RegionCall, with_api_of};
use crate::view::Space;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_storage::failure::malformed_or_fatal;
use troupe_storage::mvcc::duplicates::DuplicateScan;
use troupe_types::txn::ReadView;
use troupe_types::{Code, Timestamp};

pub(super) async fn serve(exchange: &mut Exchange) -> Result<(), Status> {
    let (request, memory) = exchange.request().await?;
    let call = exchange.client.begin(Some(memory))?;
    exchange.close_input();
    exchange.start_stream();
    let mut last = DuplicateDetectResponse::default();
    match send_all(exchange, call, request).await {
        Ok(()) => return Ok(()),
        Err(Failure::Region(error)) => last.region_error = Some(error),
        Err(Failure::Key(error)) => {
            last.key_error = Some(Error { message: error.abort, store_error: None })
        }
        Err(Failure::Unknown(why)) => return Err(Status::unknown(why)),
    }
    exchange.send(&last).await
}

async fn send_all(
    exchange: &mut Exchange,
    call: Call,
    request: DuplicateDetectRequest,
) -> Result<(), Failure> {
    let context = with_api_of(call.view(), request.context.unwrap_or_default());
    let call = RegionCall::enter(call, context, (Space::Txn, Access::Query)).await?;
    let Some(range) = call.range(request.start_key, request.end_key, false)? else { return Ok(()) };
    let latest = ReadView::at(Timestamp::MAX);
    let open = call.service().open_scan(vec![range.clone()], &latest, false, &call.options).await?;
    let Some(mut snapshot) = open.into_snapshot() else { return Ok(()) };
    let mut scan = DuplicateScan::new(&range, Timestamp(request.min_commit_ts), request.key_only);
    while !scan.is_done() {
        let step = move || {
            let page = scan.next_page(&*snapshot.data);
            snapshot.lender.check()?;
            let damaged =
                |it| ServiceError::new(Code::Corruption, malformed_or_fatal(it).to_string());
            Ok((page.map_err(damaged)?, scan, snapshot))
        };
        let page;
        (page, scan, snapshot) = blocking(call.shared(), step).await?;
        let pairs = page.into_iter().map(|(key, ts, value)| KvPair {
            key: call.view().shown(key),
            value,
            commit_ts: ts.get(),
        });
        let response = DuplicateDetectResponse { pairs: pairs.collect(), ..Default::default() };
        if response.pairs.is_empty() {
            continue;
        }
        let patience = call.shared().import.staging.lifetime;
        let sent = call.shared().env().timeout(patience, exchange.send(&response)).await;
        if !matches!(sent, Some(Ok(()))) {
            return Err(Failure::Unknown("the client has stopped reading".to_owned()));
        }
    }
    Ok(())
}
