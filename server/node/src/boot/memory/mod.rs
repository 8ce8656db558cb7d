//! Keeps the process within `node.memory`.
//!
//! The budgets of caches, logs and requests cannot see each other, nor what the allocators hold back. So
//! one actor measures the whole process, and applies the decisions of `core.rs` to all of them.
mod core;

use self::core::{Budget, Usage};
use crate::node::{Node, ROOT};
use futures::channel::oneshot;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::memory::MemoryLimit;
use troupe_actors::replica::store::StoreHandle;
use troupe_actors::runtime::cell::slot::MailboxSlot;
use troupe_actors::runtime::cell::{ActorBehavior, Cx};
use troupe_actors::runtime::env::{Env, Worker};
use troupe_actors::runtime::observe::memory::Pressure;
use troupe_actors::runtime::supervision::{ChildHandle, start_service};
use troupe_config::{ByteSize, Config};
use troupe_terminal::resources;
use troupe_types::Moment;

/// Returning memory to the system blocks the allocators, so it takes at most this part of the time.
const RELEASE_DUTY: u32 = 20;
const MIN_RELEASE_PAUSE: Duration = Duration::from_millis(100);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Starts the actor. The node must be the only one in its process.
pub(super) fn start(node: &Node, config: &Config) -> ChildHandle {
    let stores: Vec<_> = node.stores.iter().cloned().collect();
    let caches = config.storage.block_cache.bytes().saturating_mul(stores.len() as u64);
    // It is 0 if the configuration was loaded without a machine.
    let limit = Some(config.node.memory.bytes()).filter(|it| *it > 0).unwrap_or(u64::MAX);
    let warden = Warden {
        env: node.env.clone(),
        budget: Budget { limit, caches },
        stores,
        requests: node.service.memory().clone(),
        worker: node.env.spawner.worker("memory", 1),
        next_release: Moment::default(),
        next_warning: Moment::default(),
    };
    let name = (ROOT, "memory".to_owned());
    start_service(&node.env, name, MailboxSlot::empty(), move |_| warden.clone())
}

/// Returns the memory of the process that the system cannot simply drop.
fn used_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let fields = ["RssAnon:", "RssShmem:", "VmSwap:"].into_iter();
    fields.filter_map(|name| resources::field(&status, name)).sum::<u64>() << 10
}

#[derive(Clone)]
struct Warden {
    env: Env,
    budget: Budget,
    stores: Vec<StoreHandle>,
    requests: Arc<MemoryLimit>,
    worker: Arc<dyn Worker>,
    next_release: Moment,
    next_warning: Moment,
}

impl Warden {
    /// Measures the process and adjusts the budgets. Blocks. Returns the time until the next round.
    fn round(&mut self) -> Duration {
        let (mut total, began) = (used_bytes(), self.env.now());
        let releases = self.budget.is_tight(total) && began >= self.next_release;
        if releases {
            if self.budget.pressure(total) > Pressure::None {
                self.stores.iter().for_each(StoreHandle::clear_caches);
            }
            crate::profile::release_freed_memory();
            let pause = (self.env.now().since(began) * RELEASE_DUTY).max(MIN_RELEASE_PAUSE);
            (total, self.next_release) = (used_bytes(), began.after(pause));
        }
        let caches = self.stores.iter().map(|store| store.engine.cache_bytes()).sum();
        let usage = Usage { total, caches, requests: self.requests.bytes() };
        // What the caches have given up still counts until it is released, and must not be taken twice.
        if releases || !self.budget.is_tight(total) {
            let each = self.budget.caches(usage) / self.stores.len().max(1) as u64;
            self.stores.iter().for_each(|store| store.engine.resize_cache(each));
        }
        self.requests.allow(self.budget.requests(usage));
        let pressure = self.budget.pressure(total);
        self.env.observer.memory.post(total, pressure);
        if pressure == Pressure::Refusing && began >= self.next_warning {
            self.next_warning = began.after(WARNING_INTERVAL);
            let (used, limit) = (ByteSize::mib(total >> 20), ByteSize(self.budget.limit));
            tracing::warn!(%used, %limit, "rejecting writes for lack of memory; raise node.memory");
        }
        self.budget.pause(total)
    }

    fn round_after(&self, pause: Duration, cx: &mut Cx<'_, Self>) {
        let (mut warden, worker) = (self.clone(), self.worker.clone());
        let round = async move {
            warden.env.spawner.sleep(pause).await;
            let (reply, result) = oneshot::channel();
            worker.run(Box::new(move || drop(reply.send((warden.round(), warden)))));
            result.await
        };
        cx.spawn(round, |warden, result, cx| {
            let (pause, after) = result.expect("invariant: a round does not panic");
            *warden = after;
            warden.round_after(pause, cx);
        });
    }
}

impl ActorBehavior for Warden {
    const KIND: &'static str = "memory";
    type Message = Infallible;

    fn on(&mut self, message: Infallible, _cx: &mut Cx<'_, Self>) {
        match message {}
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        self.round_after(Duration::ZERO, cx);
    }
}

#[cfg(test)]
mod tests;
