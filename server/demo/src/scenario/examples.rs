//! The scenarios that are built into the program, so that they run without a checkout.
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use tempfile::TempDir;
use troupe_terminal::CliError;
use troupe_terminal::output::write_line;

macro_rules! files {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../../../../scenarios/", $name)))),*]
    };
}

/// They need only bash, curl, jq and Python.
const FILES: &[(&str, &str)] = files!(
    "lib.sh" "load.py" "transactions.py" "workers.py"
    "bank.sh" "cas-race.sh" "deadlock.sh" "hello.sh" "idempotent-commit.sh" "leader-kill.sh"
    "pd-failover.sh" "queue.sh" "scale-out.sh" "split-and-merge.sh" "trace.sh" "undo.sh" "write-skew.sh"
    "fault-actors.sh" "fault-clock.sh" "fault-disks.sh" "fault-links.sh" "fault-nodes.sh" "fault-replies.sh"
);
const TEMPLATE: &str = include_str!("template.sh");

/// Writes the examples and their helpers to a temporary directory.
pub(super) fn unpack() -> Result<TempDir, CliError> {
    let failed = |source| CliError::io("cannot unpack the built-in scenarios", source);
    let folder = tempfile::Builder::new().prefix("troupe-examples-").tempdir().map_err(failed)?;
    for (name, text) in FILES {
        fs::write(folder.path().join(name), text).map_err(failed)?;
    }
    Ok(folder)
}

/// Starts the scenario `name` in `folder`.
pub(super) fn copy_template(folder: &Path, name: &str) -> Result<ExitCode, CliError> {
    let name = name.strip_suffix(".sh").unwrap_or(name);
    let is_plain = name.chars().all(|it| it.is_alphanumeric() || "-_".contains(it));
    if !is_plain || ["", "all", "lib"].contains(&name) {
        return Err(CliError::Usage(format!(
            "`{name}` cannot name a scenario: use letters, digits, `-` and `_`, but not `all` or `lib`"
        )));
    }
    let path = folder.join(format!("{name}.sh"));
    let shown = path.display();
    fs::create_dir_all(folder)
        .and_then(|()| File::create_new(&path)?.write_all(TEMPLATE.as_bytes()))
        .map_err(|source| CliError::io(format!("cannot create {shown}"), source))?;
    write_line(&format!("wrote {shown}; run it with `troupe scenario run {shown}`"))?;
    Ok(ExitCode::SUCCESS)
}
