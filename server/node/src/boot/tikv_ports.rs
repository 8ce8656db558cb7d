//! Opens and closes the ports that `cluster.tikv-listeners` names, while the node runs.
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use troupe_actors::transport::{ClientPorts, ServerHandle};
use troupe_config::{ClusterConfig, TikvListener};
use troupe_grpc_api::Gateway;

pub(super) struct TikvPorts {
    grpc: SocketAddr,
    server: ClientPorts,
    gateway: Arc<Gateway>,
    /// The wanted ports. One without a handle could not be opened yet.
    ports: BTreeMap<TikvListener, Option<ServerHandle>>,
}

impl TikvPorts {
    pub(super) fn new(grpc: &ServerHandle, gateway: Arc<Gateway>) -> Self {
        Self { grpc: grpc.address, server: grpc.client_ports(), gateway, ports: BTreeMap::new() }
    }

    /// A port that is taken does not stop the node, which must run whatever the cluster's settings are.
    pub(super) fn configure(&mut self, config: &ClusterConfig) {
        self.gateway.set_api(config.tikv_api);
        self.ports.retain(|listener, _| config.tikv_listeners.contains(listener));
        for &listener in &config.tikv_listeners {
            if self.ports.contains_key(&listener) {
                continue;
            }
            let handle = self.open(listener).inspect_err(|error| {
                let (name, address) = (listener.name(), listener.address(&self.grpc.to_string()));
                tracing::error!(name, address, %error, "cannot listen for TiKV's clients; free the port, or choose another with --grpc");
            });
            self.ports.insert(listener, handle.ok());
        }
    }

    /// Tries again to open the ports that were taken.
    pub(super) fn retry(&mut self) {
        let ports = std::mem::take(&mut self.ports).into_iter();
        self.ports =
            ports.map(|(it, handle)| (it, handle.or_else(|| self.open(it).ok()))).collect();
    }

    fn open(&self, listener: TikvListener) -> io::Result<ServerHandle> {
        let address = listener.address(&self.grpc.to_string());
        let address = address.ok_or_else(|| io::Error::other("the port would exceed 65535"))?;
        let handle = self.server.serve(TcpListener::bind(&address)?, self.gateway.at(listener))?;
        tracing::info!(name = listener.name(), address, "serving TiKV's clients");
        Ok(handle)
    }
}
