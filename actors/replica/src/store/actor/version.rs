//! Follows the [cluster version](troupe_types::version), and records it in the data directory so that older
//! builds refuse to open it. Nothing is left to do once the cluster has caught up with this build.
use super::Store;
use crate::apply::ApplyMessage;
use crate::apply::executor::Task;
use crate::store::chores::or_fatal;
use crate::store::space::Room;
use crate::store::start::StoreParts;
use std::time::Duration;
use troupe_runtime::cell::{Cx, ReplyTo};
use troupe_storage::region_state::{StoreIdent, ident_row_at, read_cluster_version};
use troupe_types::Moment;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::version::ClusterVersion;

/// The pause between a Store's questions grows with the cluster, so PD gets at most ten per second.
const PAUSE_PER_STORE_MS: u64 = 100;

/// A Store's progress towards the latest cluster version.
pub(super) struct VersionWatch {
    /// The version in the data directory, or on its way there.
    pub recorded: ClusterVersion,
    /// When to ask PD again; `None` while it is being asked.
    next_question: Option<Moment>,
}

impl VersionWatch {
    /// Reads the recorded version, which the node may use before it reaches PD.
    pub(super) fn restore(parts: &StoreParts) -> Self {
        let recorded = or_fatal(read_cluster_version(&*parts.engine));
        parts.directory.raise_cluster_version(recorded);
        Self { recorded, next_question: Some(Moment(0)) }
    }
}

impl Store {
    pub(super) fn follow_cluster_version(&mut self, cx: &mut Cx<'_, Self>) {
        let known = self.parts.directory.cluster_version();
        // Bootstrap writes the same row. On a full disk, the sync would hold up Apply.
        if known > self.version.recorded
            && !self.bootstrapping
            && self.parts.space.room() == Room::Enough
        {
            self.record_cluster_version(known, cx);
        }
        if known < ClusterVersion::LATEST
            && self.version.next_question.is_some_and(|at| at <= cx.now())
            && self.parts.directory.load().nodes.values().any(|node| node.supports() > known)
        {
            self.ask_for_cluster_version(cx);
        }
    }

    /// The node's own directory may lack a member, whereas PD's reply is complete and durable.
    fn ask_for_cluster_version(&mut self, cx: &mut Cx<'_, Self>) {
        self.version.next_question = None;
        self.ask_pd(PdRequest::Cluster, cx, |store, result, cx| {
            let directory = &store.parts.directory;
            if let Ok(PdReply::Cluster(view)) = result {
                directory.raise_cluster_version(ClusterVersion::of(&view.nodes));
            }
            let pause = PAUSE_PER_STORE_MS * directory.load().stores.len() as u64;
            store.version.next_question = Some(cx.now().after(Duration::from_millis(pause)));
        });
    }

    fn record_cluster_version(&mut self, version: ClusterVersion, cx: &mut Cx<'_, Self>) {
        self.version.recorded = version;
        let ident = StoreIdent { bootstrapped: self.bootstrapped, ..self.parts.ident.clone() };
        let (rows, (reply, written)) = (vec![ident_row_at(&ident, version)], ReplyTo::channel());
        let task = Task::CreateReplicas { regions: Vec::new(), rows, reply };
        let sent = self.parts.apply.tell(ApplyMessage::Task(task));
        assert!(sent.is_ok(), "Apply outlives the Store's work");
        cx.spawn(written, move |_, _, _| {
            tracing::info!(store = %ident.store, %version, "recorded the cluster version");
        });
    }
}
