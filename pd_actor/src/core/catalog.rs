//! Stores the catalog of secondary indexes. The index builder decides when they change state.
use super::rows::{CATALOG, put};
use super::serving::{Serving, refuse};
use troupe_types::pd::indexes::{CatalogChange, Index, IndexDefinition, IndexState, MAX_INDEXES};
use troupe_types::pd::{PdError, PdReply, PdResult};
use troupe_types::{Code, KeyRange, UnixMillis};

impl Serving {
    pub(super) fn on_change_catalog(&mut self, change: CatalogChange, now: UnixMillis) -> PdResult {
        self.cluster()?;
        let catalog = &mut self.state.catalog;
        match change {
            CatalogChange::Create(definition) => self.create_index(definition, now)?,
            CatalogChange::Drop { id } => {
                catalog
                    .indexes
                    .retain(|it| it.id != id || !matches!(it.state, IndexState::Failed(_)));
                let index = catalog.indexes.iter_mut().find(|it| it.id == id);
                if let Some(index) = index.filter(|it| !it.state.is_dropped()) {
                    index.state = IndexState::Retiring;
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
                    None => drop(catalog.indexes.remove(position)),
                }
            }
        }
        self.writer.stage(put(CATALOG, &self.state.catalog));
        Ok(PdReply::Catalog(self.state.catalog.clone()))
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
                self.state.catalog.indexes.retain(|it| !it.is_failure_of(name));
                let index =
                    Index { id: self.take_ids(1), definition, state: IndexState::DeleteOnly };
                self.state.catalog.indexes.push(index);
                Ok(())
            }
        }
    }
}
