//! `troupe clone`: makes copies of a cluster's data directories a cluster of their own.
//!
//! The command changes only what belongs to one directory. At the clone's first start, PD forgets the
//! original's addresses, and the nodes delete its backup and feed jobs.
use crate::cli::CloneArgs;
use crate::offline::{Access, Stopped};
use std::path::Path;
use troupe_node::files::{self, nodes_known_to};
use troupe_terminal::CliError;
use troupe_terminal::output;

const MAX_NAME_BYTES: usize = 64;

/// Changes nothing unless all directories can be opened. It is safe to repeat.
pub fn run(CloneArgs { name, data }: &CloneArgs) -> Result<(), CliError> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.chars().all(is_plain) {
        return Err(CliError::Usage(format!(
            "--name must be 1 to {MAX_NAME_BYTES} letters, digits, `-` or `_`"
        )));
    }
    let all = data.iter().map(|folder| Stopped::open(folder, Access::Write));
    for stopped in &all.collect::<Result<Vec<_>, _>>()? {
        let (data, folder) = (stopped.data(), &stopped.disks.folder);
        let (state, cluster) = if data.clone_name()?.as_ref() == Some(name) {
            ("already", data.ident.cluster)
        } else {
            forget_addresses(folder).map_err(|source| {
                CliError::io(format!("cannot write to {}", folder.display()), source)
            })?;
            ("now", data.make_clone(name)?)
        };
        let (folder, store) = (folder.display(), data.ident.store);
        output::write_line(&format!(
            "{folder} is {state} Store {store} of cluster {name} (id {cluster})"
        ))?;
    }
    eprintln!(
        "Once every copy shows this id, start the nodes with --join and each other's new addresses. \
         See docs/operating/accidents.md#cloning-a-cluster"
    );
    Ok(())
}

fn forget_addresses(folder: &Path) -> std::io::Result<()> {
    let mut nodes = nodes_known_to(folder);
    for (node, _) in &mut nodes {
        node.grpc_address.clear();
        node.http_address.clear();
    }
    files::replace(&folder.join("nodes.json"), &serde_json::to_vec_pretty(&nodes)?)
}
