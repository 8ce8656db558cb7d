//! A node's identity: read from disk, assigned by the cluster it joins, or created with a cluster.
//!
//! A node's first start writes the following, in order, syncing each step. If it is interrupted,
//! the next start repeats all steps:
//!
//! | step | creating a cluster | joining a cluster |
//! |---|---|---|
//! | 1 | a random number in each directory's `identity` file | same |
//! | 2 | the first replica of Region 1, in the first directory | PD assigns node and Store ids |
//! | 3 | the ids in each directory, the first directory last | same |
//! | 4 | the word `member` in each directory's `identity` file | same |
//!
//! A node is therefore complete once its first directory has ids. Without them, the `identity` file
//! distinguishes an interrupted first start from a new directory added to an existing node.
//!
//! No replica runs before step 4 is done, so a directory marked `member` with no database or Raft
//! log has lost data. Its node must not start: the replicas would come back under their old ids
//! without their votes and entries, which could lose acknowledged writes.
use super::disks::{DATABASE, Disk};
use super::seeds::{self, NoAnswer};
use super::{BootConfig, BootError};
use crate::files::{self, DirectoryList, Saver, directory_file, nodes_known_to};
use crate::node::first_start;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::node::{PdCaller, SharedDirectory};
use troupe_actors::runtime::env::Env;
use troupe_actors::transport::tls::secrets;
use troupe_actors::transport::{Tls, Transport, wrong_host};
use troupe_config::Config;
use troupe_storage::region_state::{StoreIdent, read_replica_state};
use troupe_types::pd::{NodeInfo, PdReply, PdRequest};
use troupe_types::{ClusterId, NodeId, SYSTEM_REGION, StoreId};

/// How long a new node keeps trying to join.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// A node's identity within its cluster.
pub(super) struct Membership {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub idents: Vec<StoreIdent>,
    /// The known nodes and their Stores.
    pub directory: Vec<(NodeInfo, Vec<StoreId>)>,
}

impl Membership {
    pub(super) fn stores(&self) -> Vec<StoreId> {
        self.idents.iter().map(|ident| ident.store).collect()
    }

    /// Rejects a data directory that was copied from another host. The other nodes would too.
    pub(super) fn check_host(&self, tls: &Tls) -> Result<(), BootError> {
        match self.directory.iter().find(|(node, _)| node.id == self.node) {
            // A clone has no address yet.
            Some((known, _)) if known.grpc_address.is_empty() => Ok(()),
            Some((known, _)) if !tls.certificate().names(&known.grpc_address) => {
                Err(BootError::WrongHost { why: wrong_host(self.node, &known.grpc_address) })
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Describes this node to others. `id` is 0 until one is assigned.
pub(super) fn node_info(config: &Config, id: NodeId) -> NodeInfo {
    NodeInfo {
        id,
        grpc_address: config.node.reachable_grpc().to_owned(),
        http_address: config.node.reachable_http().to_owned(),
        version: troupe_types::version::build(),
    }
}

/// Reads the node's identity from disk. Returns `None` if its first start has not completed.
pub(super) fn from_disks(disks: &[Disk]) -> Result<Option<Membership>, BootError> {
    if let Some(lost) = disks.iter().find(|disk| disk.ident.is_none() && has_served(disk)) {
        return Err(BootError::LostData { folder: lost.disks.folder.join(DATABASE) });
    }
    let known: Vec<&StoreIdent> = disks.iter().filter_map(|disk| disk.ident.as_ref()).collect();
    let Some(first) = known.first() else { return Ok(None) };
    if is_interrupted(disks) {
        return Ok(None);
    }
    if known.len() < disks.len() {
        return Err(BootError::NewDirectoryOnExistingNode);
    }
    if known.iter().any(|other| other.cluster != first.cluster || other.node != first.node) {
        return Err(BootError::MixedDirectories);
    }
    Ok(Some(Membership {
        cluster: first.cluster,
        node: first.node,
        idents: known.into_iter().cloned().collect(),
        directory: remembered_directory(disks),
    }))
}

/// Like [`from_disks`]. With `--join`, a member joins again to make Stores of its empty directories.
pub(super) fn unless_joining(
    config: &Config,
    disks: &[Disk],
) -> Result<Option<Membership>, BootError> {
    match from_disks(disks) {
        Err(BootError::NewDirectoryOnExistingNode) if !config.cluster.join.is_empty() => Ok(None),
        found => found,
    }
}

fn is_interrupted(disks: &[Disk]) -> bool {
    disks.first().is_some_and(|disk| disk.ident.is_none())
        && disks.iter().all(|disk| identity_file(&disk.disks.folder).exists() && !has_served(disk))
}

/// Also checks the Raft log, as a second guard in case the `member` mark is lost.
fn has_served(disk: &Disk) -> bool {
    disk.may_have_served || !disk.disks.log.regions().is_empty()
}

/// Creates a cluster, with the system Region's first replica on the first Store.
pub(super) fn found(env: &Env, disks: &[Disk]) -> Result<Membership, BootError> {
    let node = NodeId(1);
    let was_joining = |disk: &Disk| {
        disk.ident.as_ref().is_some_and(|ident| ident.node != node)
            || disk.disks.folder.join(JOINING_MARK).exists()
    };
    if disks.iter().any(was_joining) {
        return Err(BootError::Interrupted { was: "joining", again: "with --join" });
    }
    // JSON numbers hold 53 bits.
    let cluster = ClusterId((env.rngs.rng("cluster").next_u64() >> 12).max(1));
    let identities = identities(env, disks)?;
    if let Some(first) = disks.first() {
        first_start::create_system_region(&first.disks)?;
    }
    let stores: Vec<StoreId> = (1..).map(StoreId).take(disks.len()).collect();
    let idents = write_idents(disks, (cluster, node), (&stores, &identities))?;
    Ok(Membership { cluster, node, idents, directory: Vec::new() })
}

/// Writes the Store identities, the first directory's last (step 3 in the module docs).
fn write_idents(
    disks: &[Disk],
    (cluster, node): (ClusterId, NodeId),
    (stores, identities): (&[StoreId], &[u64]),
) -> Result<Vec<StoreIdent>, BootError> {
    let ident = |(store, identity): (&StoreId, &u64)| {
        let (store, identity) = (*store, *identity);
        StoreIdent { cluster, node, store, identity, bootstrapped: false }
    };
    let mut idents: Vec<StoreIdent> = stores.iter().zip(identities).map(ident).collect();
    for (disk, ident) in disks.iter().zip(&mut idents).rev() {
        match disk.ident.as_ref().filter(|_| has_served(disk)) {
            Some(known) if (known.cluster, known.store) == (cluster, ident.store) => {
                ident.clone_from(known)
            }
            Some(_) => return Err(BootError::MixedDirectories),
            None => first_start::write_ident(&*disk.disks.engine, ident)?,
        }
    }
    Ok(idents)
}

/// Requests ids from the cluster at `config.cluster.join`. An interrupted node gets the same ids on
/// its next attempt, because PD recognises its directories by their `identity`.
pub(super) async fn join(
    boot: &BootConfig,
    env: &Env,
    transport: Arc<dyn Transport>,
    disks: &[Disk],
) -> Result<Membership, BootError> {
    let config = &boot.config;
    match disks.iter().filter(|disk| has_served(disk)).find_map(|disk| disk.ident.as_ref()) {
        Some(member) => check_same_cluster(boot, member.cluster).await?,
        None => check_not_half_created(disks)?,
    }
    let identities = identities(env, disks)?;
    let deadline = env.now().after(JOIN_TIMEOUT);
    let mut last = String::new();
    while env.now() < deadline {
        match seeds::describe(boot, &boot.config.cluster.join).await {
            Ok((seeds, keeps_raw_history)) => {
                super::raw_history::store(disks, keeps_raw_history)?;
                let node = node_info(config, NodeId(0));
                let address = node.grpc_address.clone();
                let client = first_start::joining_client(env, transport.clone(), seeds, address);
                let request = PdRequest::Join { node, identities: identities.clone() };
                let answer = client.call(request, env.now().after(Duration::from_secs(5))).await;
                match answer {
                    Ok(PdReply::Joined { cluster, node, stores, directory }) => {
                        let ids = (stores.as_slice(), identities.as_slice());
                        let idents = write_idents(disks, (cluster, node), ids)?;
                        return Ok(Membership { cluster, node, idents, directory });
                    }
                    Ok(other) => last = format!("unexpected reply from PD: {other:?}"),
                    Err(troupe_types::pd::PdError::Refused { code, detail }) => {
                        return Err(BootError::JoinRejected {
                            detail: format!("{}: {detail}", code.as_str()),
                        });
                    }
                    Err(error) => last = error.to_string(),
                }
            }
            Err(NoAnswer { why, is_final: true }) => return Err(BootError::Untrusted { why }),
            Err(NoAnswer { why, .. }) => last = why,
        }
        tracing::info!(why = %last, "the cluster has not accepted this node yet; retrying");
        env.spawner.sleep(Duration::from_millis(500)).await;
    }
    Err(BootError::JoinFailed { addresses: config.cluster.join.join(", "), last })
}

/// Another cluster would take a member's directories for new ones.
async fn check_same_cluster(boot: &BootConfig, cluster: ClusterId) -> Result<(), BootError> {
    let join = &boot.config.cluster.join;
    let found = seeds::wait_for("its id", join, || seeds::ask(boot, join, "/v1/cluster")).await?;
    if found["id"].as_str().and_then(|id| id.parse::<u64>().ok()) == Some(cluster.get()) {
        return Ok(());
    }
    let detail = "this node's data belongs to another cluster; correct --join".to_owned();
    Err(BootError::JoinRejected { detail })
}

/// Rejects directories with a half-created cluster, whose state must not leak into another one.
fn check_not_half_created(disks: &[Disk]) -> Result<(), BootError> {
    let Some(first) = disks.first() else { return Ok(()) };
    match read_replica_state(&*first.disks.engine, SYSTEM_REGION)? {
        Some(_) => Err(BootError::Interrupted { was: "creating", again: "without --join" }),
        None => Ok(()),
    }
}

fn identity_file(folder: &Path) -> PathBuf {
    folder.join("identity")
}

/// A file that keeps a node with a certificate from another cluster from creating its own.
const JOINING_MARK: &str = "joining";

/// Follows the number in the `identity` file once replicas may have run.
const SERVED_MARK: &str = " member";

/// Returns whether replicas have ever been allowed to run in the data directory `folder`.
pub(super) fn may_have_served(folder: &Path) -> Result<bool, BootError> {
    match std::fs::read_to_string(identity_file(folder)) {
        Ok(text) => Ok(text.trim_end().ends_with(SERVED_MARK)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(BootError::Folder { folder: identity_file(folder), source }),
    }
}

/// Step 4 in the module docs. From here on, a missing database or Raft log means data loss.
pub(super) fn mark_as_served(disks: &[Disk], idents: &[StoreIdent]) -> Result<(), BootError> {
    for (disk, ident) in disks.iter().zip(idents).filter(|(disk, _)| !disk.may_have_served) {
        write_identity(&disk.disks.folder, &format!("{}{SERVED_MARK}", ident.identity))?;
    }
    Ok(())
}

fn write_identity(folder: &Path, text: &str) -> Result<(), BootError> {
    let path = identity_file(folder);
    let written = files::replace(&path, text.as_bytes());
    written.map_err(|source| BootError::Folder { folder: path, source })
}

/// Returns each directory's random identity. New ones are made durable before they are used.
fn identities(env: &Env, disks: &[Disk]) -> Result<Vec<u64>, BootError> {
    let mut rng = env.rngs.rng("identity");
    disks.iter().map(|disk| identity(&disk.disks.folder, || rng.next_u64())).collect()
}

fn identity(folder: &Path, new: impl FnOnce() -> u64) -> Result<u64, BootError> {
    let path = identity_file(folder);
    match std::fs::read_to_string(&path) {
        Ok(text) => text
            .trim()
            .trim_end_matches(SERVED_MARK)
            .parse()
            .map_err(|_| BootError::BadIdentity { path }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let identity = new();
            write_identity(folder, &identity.to_string())?;
            Ok(identity)
        }
        Err(source) => Err(BootError::Folder { folder: path, source }),
    }
}

/// Takes step 1 before the disks are opened. Returns the identities, and whether the node has served.
pub(super) fn before_opening(folders: &[PathBuf]) -> Result<(Vec<u64>, bool), BootError> {
    let served: Vec<bool> =
        folders.iter().map(|folder| may_have_served(folder)).collect::<Result<_, _>>()?;
    let is_member = served.contains(&true);
    let one = |folder: &PathBuf| {
        files::create_folder(folder)
            .and_then(|()| files::replace(&folder.join(JOINING_MARK), b""))
            .map_err(|source| BootError::Folder { folder: folder.clone(), source })?;
        identity(folder, || u64::from_ne_bytes(secrets::random()))
    };
    Ok((folders.iter().map(one).collect::<Result<_, _>>()?, is_member))
}

/// Loads the last known list of nodes. Without it, nodes could not find each other after a full
/// restart: PD has their addresses, but PD itself runs on those nodes.
pub(super) fn remembered_directory(disks: &[Disk]) -> DirectoryList {
    disks.first().map(|first| nodes_known_to(&first.disks.folder)).unwrap_or_default()
}

/// Saves the list of nodes to the first data directory whenever it changes.
pub(super) async fn remember_directory(env: Env, folder: PathBuf, shared: SharedDirectory) {
    let (saver, mut saved) = (Saver::start(directory_file(&folder)), 0);
    loop {
        let directory = shared.load();
        if directory.version != saved {
            saver.save(&directory.to_list());
            saved = directory.version;
        }
        env.spawner.sleep(Duration::from_millis(500)).await;
    }
}

#[cfg(test)]
mod tests;
