//! The settings watcher: keeps a node's copy of the cluster's settings up to date.
//!
//! Place: node → settings, one per node. Always restarted after a crash: it fetches them again.
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx};
use troupe_runtime::env::Env;
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::{ChildHandle, start_service};
use troupe_transport::node::PdCaller;
use troupe_types::pd::PdReply;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::settings::Settings;

const PD_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings watcher's dependencies.
#[derive(Clone)]
pub struct WatcherParts {
    pub env: Env,
    pub pd: Arc<dyn PdCaller>,
    /// The pause between two requests to PD.
    pub interval: Duration,
    /// Gets every reply, changed or not.
    pub apply: Rc<dyn Fn(Settings)>,
}

/// Starts the node's settings watcher under `parent`, on the caller's arbiter.
#[must_use]
pub fn start(parts: WatcherParts, parent: ActorId) -> ChildHandle {
    let env = parts.env.clone();
    let build = move |_| SettingsWatcher(parts.clone());
    start_service(&env, (parent, "settings".to_owned()), MailboxSlot::empty(), build)
}

/// The actor that polls PD for the settings.
pub struct SettingsWatcher(WatcherParts);

impl ActorBehavior for SettingsWatcher {
    const KIND: &'static str = "settings";
    type Message = Infallible;

    fn on(&mut self, message: Infallible, _cx: &mut Cx<'_, Self>) {
        match message {}
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        self.wake(0, cx);
    }

    fn wake(&mut self, _token: u64, cx: &mut Cx<'_, Self>) {
        let asked = self.0.pd.call(ScheduleRequest::Settings.into(), cx.now().after(PD_TIMEOUT));
        cx.spawn(asked, |watcher, result, cx| {
            if let Ok(PdReply::Schedule(ScheduleReply::Settings(settings))) = result {
                (watcher.0.apply)(settings);
            }
            cx.wake_after(watcher.0.interval, 0);
        });
    }
}
