//! Finds scenarios by name or path.
use super::header::Header;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use troupe_terminal::CliError;

/// A script and its parsed header.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Name of the file without `.sh`.
    pub name: String,
    pub path: PathBuf,
    pub header: Header,
}

/// Resolves `names`, each of which is a scenario name, a path, or `all` for those in the first folder.
pub(super) fn named(folders: &[&Path], names: &[String]) -> Result<Vec<Scenario>, CliError> {
    let mut found = Vec::new();
    for name in names {
        let mut paths = folders.iter().map(|folder| folder.join(format!("{name}.sh")));
        if name == "all" {
            found.extend(all(&folders[..1])?);
        } else if name.contains('/') || name.ends_with(".sh") {
            found.push(read(Path::new(name))?);
        } else if let Some(path) = paths.find(|path| path.is_file()) {
            found.push(read(&path)?);
        } else {
            let known = Vec::from_iter(paths_by_name(folders)?.into_keys()).join(", ");
            return Err(CliError::NotFound(format!(
                "unknown scenario `{name}`; available: {known}"
            )));
        }
    }
    Ok(found)
}

/// Returns every scenario in `folders`, sorted by name.
pub(super) fn all(folders: &[&Path]) -> Result<Vec<Scenario>, CliError> {
    paths_by_name(folders)?.values().map(|path| read(path)).collect()
}

/// Of two scripts with one name, that in the earlier folder counts.
fn paths_by_name(folders: &[&Path]) -> Result<BTreeMap<String, PathBuf>, CliError> {
    let mut found = BTreeMap::new();
    for folder in folders {
        let what = || format!("cannot read {}", folder.display());
        let entries = fs::read_dir(folder).map_err(|source| CliError::io(what(), source))?;
        for entry in entries.flatten() {
            let file = entry.file_name();
            if let Some(name) = file.to_string_lossy().strip_suffix(".sh").filter(|it| *it != "lib")
            {
                found.entry(name.to_owned()).or_insert_with(|| entry.path());
            }
        }
    }
    Ok(found)
}

fn read(path: &Path) -> Result<Scenario, CliError> {
    let shown = path.display();
    let text = fs::read_to_string(path)
        .map_err(|source| CliError::io(format!("cannot read {shown}"), source))?;
    let header = Header::parse(&text);
    let header = header.map_err(|why| CliError::Usage(format!("{shown}: {why}")))?;
    let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    let path = fs::canonicalize(path)
        .map_err(|source| CliError::io(format!("cannot read {shown}"), source))?;
    Ok(Scenario { name, path, header })
}

/// Returns `dir` if given, or the nearest `scenarios` in the current directory or its ancestors.
pub(super) fn folder(dir: Option<&Path>) -> Result<Option<PathBuf>, CliError> {
    if let Some(dir) = dir {
        return Ok(Some(dir.to_owned()));
    }
    let here = std::env::current_dir()
        .map_err(|source| CliError::io("cannot get the current directory", source))?;
    Ok(here.ancestors().map(|path| path.join("scenarios")).find(|path| path.is_dir()))
}
