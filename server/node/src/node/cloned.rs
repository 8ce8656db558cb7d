//! The row that marks a data directory as part of a clone.
use super::DataDirectory;
use troupe_actors::replica::store::recovery::row;
use troupe_storage::StorageError;
use troupe_storage::engine::{Cf, Durability, Modify, WriteBatch};
use troupe_storage::region_state::{StoreIdent, ident_row_at, read_cluster_version};
use troupe_types::raw_value::value_hash;
use troupe_types::{ClusterId, codec};

const KEY: &[u8] = b"clone";

impl DataDirectory {
    /// Returns the name that `troupe clone` gave this directory, unless it was recovered since.
    pub fn clone_name(&self) -> Result<Option<String>, StorageError> {
        Ok(self.clone_row()?.filter(|(id, _)| *id == self.ident.cluster).map(|(_, name)| name))
    }

    /// Returns the id that `troupe clone` gave this directory, even if it was recovered since.
    pub(super) fn clone_id(&self) -> Result<Option<ClusterId>, StorageError> {
        Ok(self.clone_row()?.map(|(id, _)| id))
    }

    fn clone_row(&self) -> Result<Option<(ClusterId, String)>, StorageError> {
        row(&*self.disks.engine, KEY, "clone")
    }

    /// Moves a stopped directory to a new cluster, whose id follows from the old one and `name`.
    pub fn make_clone(&self, name: &str) -> Result<ClusterId, StorageError> {
        // JSON numbers hold 53 bits.
        let cluster =
            ClusterId((value_hash(&codec::encode(&(self.ident.cluster, name))) >> 12).max(1));
        let (ident, engine) = (StoreIdent { cluster, ..self.ident.clone() }, &*self.disks.engine);
        let changes = vec![
            ident_row_at(&ident, read_cluster_version(engine)?),
            Modify::Put(Cf::Raft, KEY.into(), codec::encode(&(cluster, name)).into()),
        ];
        engine.write(WriteBatch { changes }, Durability::Synced).map(|()| cluster)
    }
}
