//! Stores the catalog of secondary indexes. The index builder decides when they change state.
use super::Turn;
use super::rows::{CATALOG, put};
use super::serving::{Serving, refuse};
use troupe_types::pd::indexes::{CatalogChange, Index, IndexDefinition, IndexState, MAX_INDEXES};
use troupe_types::pd::{PdError, PdResult};
use troupe_types::{Code, KeyRange, UnixMillis};

impl Serving {
    pub(super) fn on_change_catalog(&mut self, change: CatalogChange, turn: &Turn<'_>) -> PdResult {
        self.cluster()?;
        if let CatalogChange::Advance { id, from: IndexState::Placing, .. } = &change
            && let Some(index) = self.state.catalog.indexes.iter().find(|it| it.id == *id)
            && self.view(turn.now).would_leak(index)
        {
            return refuse(Code::WriteConflict, "the range of the index is not in its home yet");
        }
        let ids = |this: &Self| Vec::from_iter(this.state.catalog.indexes.iter().map(|it| it.id));
        let before = ids(self);
        let catalog = &mut self.state.catalog;
        match change {
            CatalogChange::Create(definition) => self.create_index(definition, turn.unix)?,
            CatalogChange::Drop { id } => {
                catalog
                    .indexes
                    .retain(|it| it.id != id || !matches!(it.state, IndexState::Failed(_)));
                let index = catalog.indexes.iter_mut().find(|it| it.id == id);
                if let Some(index) = index.filter(|it| !it.state.is_dropped()) {
                    index.state = index.state.when_dropped();
                }
            }
            CatalogChange::Advance { id, from, to, at } => {
                let position =
                    catalog.indexes.iter().position(|it| it.id == id && it.state == from);
                let Some(position) = position else {
                    return refuse(Code::WriteConflict, "the state of the index has changed");
                };
                catalog.floor = catalog.floor.max(at);
                match to {
                    Some(state @ IndexState::Failed(_)) => self.fail_index(position, state),
                    Some(state) => catalog.indexes[position].state = state,
                    None => {
                        let index = catalog.indexes.remove(position);
                        self.on_index_gone(&index);
                    }
                }
            }
        }
        self.writer.stage(put(CATALOG, &self.state.catalog));
        // The entries of a home's indexes have rules of their own.
        if ids(self) != before && !self.state.homes.is_empty() {
            self.resolve_rules();
        }
        Ok(self.catalog_reply())
    }

    /// Drops the index at `position` like any other, and keeps a record of why.
    fn fail_index(&mut self, position: usize, state: IndexState) {
        let id = self.take_ids(1);
        let indexes = &mut self.state.catalog.indexes;
        indexes[position].state = IndexState::Retiring;
        indexes.push(Index { id, definition: indexes[position].definition.clone(), state });
    }

    fn create_index(
        &mut self,
        definition: IndexDefinition,
        now: UnixMillis,
    ) -> Result<(), PdError> {
        let documents = KeyRange::prefix(&definition.prefix);
        let name = definition.plain_name();
        let others = self.state.catalog.indexes.iter().filter(|it| !it.is_failure_of(name)).count();
        match self.state.catalog.named(name) {
            Some(index) if index.definition == definition => Ok(()),
            Some(_) => refuse(
                Code::IndexExists,
                format!("index {name} exists with a different definition; drop it first"),
            ),
            None if others >= MAX_INDEXES => refuse(
                Code::TooLarge,
                format!(
                    "a cluster may have at most {MAX_INDEXES} indexes, including those being dropped"
                ),
            ),
            None if self.running_drops(now).any(|it| it.intersect(&documents).is_some()) => {
                refuse(Code::ServerBusy, "keys with this prefix are being dropped; try again later")
            }
            None => {
                let index =
                    Index { id: 0, definition: definition.clone(), state: IndexState::Placing };
                let state = self.first_state_of(&index)?;
                self.state.catalog.indexes.retain(|it| !it.is_failure_of(name));
                let index = Index { id: self.take_ids(1), state, ..index };
                self.state.catalog.indexes.push(index);
                Ok(())
            }
        }
    }
}
