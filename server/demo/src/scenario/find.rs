//! Finds scenarios by name or path.
use super::header::Header;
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

/// Resolves `names`, each of which is a scenario name, a path or `all`.
pub(super) fn named(dir: Option<&Path>, names: &[String]) -> Result<Vec<Scenario>, CliError> {
    let mut found = Vec::new();
    for name in names {
        if name == "all" {
            found.extend(all(dir)?);
        } else if name.contains('/') || name.ends_with(".sh") {
            found.push(read(Path::new(name))?);
        } else {
            let path = folder(dir)?.join(format!("{name}.sh"));
            if !path.is_file() {
                let known: Vec<_> = all(dir)?.into_iter().map(|scenario| scenario.name).collect();
                let known = known.join(", ");
                return Err(CliError::NotFound(format!(
                    "unknown scenario `{name}`; available: {known}"
                )));
            }
            found.push(read(&path)?);
        }
    }
    Ok(found)
}

/// Returns every scenario in the directory, sorted by name.
pub(super) fn all(dir: Option<&Path>) -> Result<Vec<Scenario>, CliError> {
    let folder = folder(dir)?;
    let what = || format!("cannot read {}", folder.display());
    let entries = fs::read_dir(&folder).map_err(|source| CliError::io(what(), source))?;
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| {
        path.extension().is_some_and(|end| end == "sh")
            && path.file_name() != Some("lib.sh".as_ref())
    });
    paths.sort_unstable_by(|a, b| a.file_stem().cmp(&b.file_stem()));
    paths.iter().map(|path| read(path)).collect()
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
fn folder(dir: Option<&Path>) -> Result<PathBuf, CliError> {
    if let Some(dir) = dir {
        return Ok(dir.to_owned());
    }
    let here = std::env::current_dir()
        .map_err(|source| CliError::io("cannot get the current directory", source))?;
    let found = here.ancestors().map(|path| path.join("scenarios")).find(|path| path.is_dir());
    found.ok_or_else(|| {
        CliError::NotFound("no `scenarios` directory here or in a parent: use --dir".to_owned())
    })
}
