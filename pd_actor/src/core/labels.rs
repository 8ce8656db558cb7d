//! A node's labels, which come from its configuration or from an operator. The later change wins.
//!
//! A node gives its configured labels at every start, but that is a change only if they differ from those
//! of its previous start. So PD remembers them for as long as an operator's labels are in force.
use super::rows::{labels_key, put};
use super::serving::{Serving, refuse};
use std::collections::BTreeMap;
use troupe_types::pd::{PdError, StoreInfo, StoreState};
use troupe_types::{Code, NodeId, StoreId};

/// Every Store's labels are in each view of the cluster.
const MAX_LABEL_BYTES: usize = 16 << 10;

impl Serving {
    /// Takes the labels that a Store's node has started with. None at all means no change, so that a
    /// forgotten flag moves no data.
    pub(super) fn on_configured_labels(&mut self, id: StoreId, labels: Vec<(String, String)>) {
        let Some(store) = self.state.stores.get(&id) else { return };
        let previous = self.state.configured_labels.get(&id).unwrap_or(&store.labels);
        if labels.is_empty() || labels == *previous {
            return;
        }
        self.put_store(StoreInfo { labels, ..store.clone() });
        if self.state.configured_labels.remove(&id).is_some() {
            self.writer.stage((labels_key(id), None));
        }
    }

    /// Returns the labels that the `new` Store shares with the others of its node.
    pub(super) fn inherit_labels(&mut self, node: NodeId, new: StoreId) -> Vec<(String, String)> {
        let Some(sibling) = self.state.stores.values().find(|it| is_on(it, node)) else {
            return Vec::new();
        };
        if let Some(configured) = self.state.configured_labels.get(&sibling.id).cloned() {
            self.writer.stage(put(labels_key(new), &(new, &configured)));
            self.state.configured_labels.insert(new, configured);
        }
        sibling.labels.clone()
    }

    /// Sets labels of all Stores on the node of `store`, and removes those without a value.
    pub(super) fn on_label_node(
        &mut self,
        store: StoreId,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<(), PdError> {
        let StoreInfo { node, labels, .. } = self.state.live_store(store)?.clone();
        let mut labels = BTreeMap::from_iter(labels);
        for (name, value) in changes {
            match value {
                Some(value) if !is_valid(name, value) => {
                    let detail = format!(
                        "`{name}={value}` must be a name and a value without commas or outer spaces, as in zone=a"
                    );
                    return refuse(Code::BadParameter, detail);
                }
                Some(value) => labels.insert(name.clone(), value.clone()),
                None => labels.remove(name),
            };
        }
        if labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
            > MAX_LABEL_BYTES
        {
            let detail = format!("a node's labels may have {MAX_LABEL_BYTES} bytes in all");
            return refuse(Code::BadParameter, detail);
        }
        let stores = self.state.stores.values().filter(|it| is_on(it, node));
        for store in Vec::from_iter(stores.cloned()) {
            let configured = self.state.configured_labels.entry(store.id).or_insert(store.labels);
            self.writer.stage(put(labels_key(store.id), &(store.id, configured)));
            self.put_store(StoreInfo { labels: Vec::from_iter(labels.clone()), ..store });
        }
        Ok(())
    }
}

fn is_on(store: &StoreInfo, node: NodeId) -> bool {
    store.node == node && store.state != StoreState::Removed
}

/// Returns whether `--label` could set this label, and a rule name it.
fn is_valid(name: &str, value: &str) -> bool {
    let is_word = |text: &str| !text.is_empty() && text.trim() == text && !text.contains(',');
    is_word(name) && is_word(value) && !name.contains('=')
}
