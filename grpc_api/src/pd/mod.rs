//! The services `pdpb.PD` and `keyspacepb.Keyspace`. Any node serves them, and asks PD's leader.
//!
//! | file | subject |
//! |---|---|
//! | this one | the table of methods |
//! | `state` | what the node keeps between requests |
//! | `members` | nodes, Stores, ids and timestamps |
//! | `regions`, `splits` | routes; splits and scattering |
//! | `gc` | safe points and barriers |
//! | `keyspaces` | their names, states and settings |
//! | `records` | the global configuration and the external timestamp |
//! | `meta_storage`, `resource_groups` | two more services that TiDB needs |
//! | `diagnostics` | the node's machine and log |
//! | `processes` | the nodes' start times, and their metrics under TiKV's names |
//! | `rest`, `paths`, `request`, `refusals` | PD's HTTP API: its table of paths, and the advice for those that it lacks |
//! | `reports`, `region_reports`, `region_checks` | the JSON about the cluster and its Regions |
//! | `stores`, `operators`, `schedulers`, `evictions`, `settings` | what pd-ctl shows and changes |
//! | `placement`, `bundles`, `rule_groups`, `labels`, `affinity` | the rules behind PD's HTTP API |
//! | `registry` | keyspaces, labels and groups for Troupe's backups |
mod affinity;
mod bundles;
mod diagnostics;
mod evictions;
mod gc;
mod keyspaces;
mod labels;
mod members;
pub(crate) mod meta_storage;
mod operators;
mod paths;
mod placement;
mod processes;
mod records;
mod refusals;
mod region_checks;
mod region_reports;
mod regions;
mod registry;
mod reports;
mod request;
pub(crate) mod resource_groups;
mod rest;
mod rule_groups;
mod schedulers;
mod settings;
mod splits;
mod state;
mod stores;

pub(crate) use keyspaces::check_keyspace;
pub(crate) use members::{cluster, members};
pub(crate) use regions::{route_of, scan_regions};
pub use registry::PdRegistry;
pub(crate) use rest::{path_words, serve_http};
pub(crate) use splits::split;
pub(crate) use state::PdState;

use crate::call::Call;
use crate::exchange::Exchange;
use crate::gateway::unimplemented;
use crate::proto::keyspacepb::*;
use crate::proto::pdpb::*;
use futures::future::LocalBoxFuture;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::pd::{PdReply, PdRequest};

/// The release of TiKV and PD whose protocol this is. Clients enable features by it.
const VERSION: &str = "8.5.5";
const WITH_MANY_KEYS: [&str; 4] =
    ["QueryRegion", "BatchScanRegions", "SplitRegions", "SplitAndScatterRegions"];

/// Serves a method whose request and response have headers.
macro_rules! with_headers {
    ($request:ty, $serve:path) => {
        async |call: &Call, request: $request| {
            call.check_header(request.header.as_ref())?;
            let mut response = $serve(call, request).await?;
            response.header.get_or_insert_default().cluster_id = call.shared().parts.cluster.get();
            Ok(response)
        }
    };
}

macro_rules! methods {
    ($($name:literal ($request:ty) => $serve:path,)*) => {
        pub(crate) fn serve<'a>(method: &str, exchange: &'a mut Exchange) -> LocalBoxFuture<'a, Result<(), Status>> {
            if WITH_MANY_KEYS.contains(&method) {
                exchange.allow_user_data();
            }
            match method {
                $($name => Box::pin(exchange.unary(with_headers!($request, $serve))),)*
                "Tso" => Box::pin(exchange.each(with_headers!(TsoRequest, members::timestamps))),
                "QueryRegion" => Box::pin(exchange.each(with_headers!(QueryRegionRequest, regions::query))),
                "LoadGlobalConfig" => Box::pin(exchange.unary(records::load_config)),
                "StoreGlobalConfig" => Box::pin(exchange.unary(records::store_config)),
                "WatchGlobalConfig" => Box::pin(records::watch_config(exchange)),
                "WatchKeyspaces" => Box::pin(keyspaces::watch(exchange)),
                "server_info" => Box::pin(exchange.unary(diagnostics::server_info)),
                "search_log" => Box::pin(exchange.unary(diagnostics::search_log)),
                _ => Box::pin(std::future::ready(Err(unimplemented()))),
            }
        }
    };
}

methods! {
    "GetMembers" (PlainRequest) => members::list,
    "GetClusterInfo" (PlainRequest) => members::service_modes,
    "IsBootstrapped" (PlainRequest) => members::is_bootstrapped,
    "GetClusterConfig" (PlainRequest) => members::cluster_config,
    "GetAllStores" (PlainRequest) => members::all_stores,
    "GetStore" (GetStoreRequest) => members::store,
    "AllocID" (AllocIdRequest) => members::allocate_ids,
    "GetMinTS" (PlainRequest) => members::min_timestamp,
    "GetRegion" (GetRegionRequest) => regions::by_key,
    "GetPrevRegion" (GetRegionRequest) => regions::before_key,
    "GetRegionByID" (GetRegionByIdRequest) => regions::by_id,
    "ScanRegions" (ScanRegionsRequest) => regions::scan,
    "BatchScanRegions" (BatchScanRegionsRequest) => regions::batch_scan,
    "SplitRegions" (SplitRegionsRequest) => splits::split_at,
    "SplitAndScatterRegions" (SplitRegionsRequest) => splits::split_and_scatter,
    "ScatterRegion" (ScatterRegionRequest) => splits::scatter,
    "GetOperator" (GetOperatorRequest) => splits::operator,
    "GetGCSafePoint" (PlainRequest) => gc::safe_point,
    "GetGCSafePointV2" (SafePointRequest) => gc::keyspace_safe_point,
    "UpdateGCSafePoint" (UpdateGcSafePointRequest) => gc::update,
    "UpdateGCSafePointV2" (UpdateGcSafePointV2Request) => gc::update_keyspace,
    "UpdateServiceGCSafePoint" (UpdateServiceGcSafePointRequest) => gc::update_service,
    "UpdateServiceSafePointV2" (UpdateServiceSafePointV2Request) => gc::update_keyspace_service,
    "AdvanceTxnSafePoint" (AdvanceRequest) => gc::advance_txn,
    "AdvanceGCSafePoint" (AdvanceRequest) => gc::advance_gc,
    "SetGCBarrier" (SetGcBarrierRequest) => gc::set_barrier,
    "DeleteGCBarrier" (DeleteGcBarrierRequest) => gc::delete_barrier,
    "SetGlobalGCBarrier" (SetGlobalGcBarrierRequest) => gc::set_global_barrier,
    "DeleteGlobalGCBarrier" (DeleteGlobalGcBarrierRequest) => gc::delete_global_barrier,
    "GetAllKeyspacesGCStates" (AllGcStatesRequest) => gc::all_states,
    "GetGCState" (GetGcStateRequest) => gc::state,
    "GetExternalTimestamp" (PlainRequest) => records::external_timestamp,
    "SetExternalTimestamp" (SetExternalTimestampRequest) => records::set_external_timestamp,
    "LoadKeyspace" (LoadKeyspaceRequest) => keyspaces::load,
    "LoadKeyspaceByID" (LoadKeyspaceByIdRequest) => keyspaces::load_by_id,
    "LookupKeyspace" (LoadKeyspaceRequest) => keyspaces::look_up,
    "UpdateKeyspaceState" (UpdateKeyspaceStateRequest) => keyspaces::update_state,
    "GetAllKeyspaces" (GetAllKeyspacesRequest) => keyspaces::all,
}

impl Call {
    fn check_header(&self, header: Option<&RequestHeader>) -> Result<(), Status> {
        self.check_cluster(header.map_or(0, |it| it.cluster_id))
            .map_err(Status::failed_precondition)?;
        Ok(self.check_reader()?)
    }

    async fn pd(&self, request: PdRequest) -> Result<PdReply, ServiceError> {
        self.service().pd(request, self.options.deadline).await
    }
}

/// Returns the header of a response that reports an error.
fn refusal(kind: ErrorType, message: String) -> Option<ResponseHeader> {
    Some(ResponseHeader { cluster_id: 0, error: Some(Error { r#type: kind.into(), message }) })
}
