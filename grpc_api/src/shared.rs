//! Leads a request to its node and to the state of each service. Only a service itself sees the
//! fields of its state.
use crate::admission::Admission;
use crate::br::BrState;
use crate::cdc::CdcState;
use crate::etcd::EtcdState;
use crate::gateway::GatewayParts;
use crate::import::ImportState;
use crate::pd::PdState;
use crate::tikv::TikvState;
use parking_lot::RwLock;
use std::sync::Arc;
use troupe_actors::runtime::env::Env;
use troupe_actors::runtime::open_files;
use troupe_config::TikvApi;

/// What all requests share.
pub(crate) struct Shared {
    pub(crate) parts: GatewayParts,
    /// The API version of the gRPC port.
    pub(crate) api: Arc<RwLock<TikvApi>>,
    pub(crate) admission: Admission,
    pub(crate) tikv: TikvState,
    pub(crate) pd: PdState,
    pub(crate) etcd: EtcdState,
    pub(crate) cdc: CdcState,
    pub(crate) import: ImportState,
    pub(crate) br: BrState,
}

impl Shared {
    pub(crate) fn new(parts: GatewayParts) -> Self {
        Self {
            api: RwLock::new(parts.config.cluster.tikv_api).into(),
            admission: Admission::new(parts.config.http.sockets(open_files::limit()).tikv),
            tikv: TikvState::new(parts.service.env(), &parts.config.limits),
            pd: PdState::new(),
            etcd: EtcdState::new(),
            cdc: CdcState::default(),
            import: ImportState::new(&parts.config),
            br: BrState::default(),
            parts,
        }
    }

    pub(crate) fn env(&self) -> &Env {
        self.parts.service.env()
    }
}
