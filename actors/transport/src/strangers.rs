//! Limits what each address can make a node do before it has proved who it is.
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::env::Clock;
use troupe_runtime::meter::Meter;

/// Lets a client open a whole pool of connections at once.
const BURST: Duration = Duration::from_secs(10);
const MAX_ADDRESSES: usize = 16_384;

/// Counts handshakes and anonymous requests by address.
pub struct Strangers {
    per_second: u64,
    clock: Arc<dyn Clock>,
    meters: Mutex<BTreeMap<IpAddr, Meter>>,
}

impl Strangers {
    /// Allows each address `per_second` attempts, or any number if that is 0.
    #[must_use]
    pub fn new(per_second: u64, clock: Arc<dyn Clock>) -> Self {
        Self { per_second, clock, meters: Mutex::default() }
    }

    /// Counts an attempt from `address`, unless it has made too many.
    pub fn admit(&self, address: IpAddr) -> bool {
        if self.per_second == 0 {
            return true;
        }
        let (now, mut meters) = (self.clock.now(), self.meters.lock());
        if meters.len() >= MAX_ADDRESSES {
            meters.retain(|_, meter| !meter.is_full(now));
            // Forgetting is better than refusing every new address, or searching again at once.
            if meters.len() > MAX_ADDRESSES / 2 {
                meters.clear();
            }
        }
        meters.entry(owner(address)).or_insert_with(|| Meter::new(self.per_second, BURST)).take(now)
    }

    /// Takes back an attempt that has turned out to come from a known client.
    pub fn forgive(&self, address: IpAddr) {
        if let Some(meter) = self.meters.lock().get(&owner(address)) {
            meter.refund(1);
        }
    }
}

/// One IPv6 host may have a whole /64 network.
fn owner(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests;
