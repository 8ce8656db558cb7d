//! Golden scripts: tests written as commands, followed by the output that the code produced.
//!
//! ```text
//! # A comment. Blocks are separated by an empty line.
//! (command in parentheses, whose output is hidden)
//! command word flag name=value
//! ---
//! the output of the block's commands, or "ok" if there is none
//! ```
//! Write the commands and the `---`, run `make golden-update`, and check the output by reading it.
//! [`check_file`] compares any other generated text with a committed file.
//!
//! The format is a subset of that of the `goldenscript` crate. Depending on that crate would turn on
//! a feature of `memchr` in test builds only, so most of the workspace would be compiled twice.
mod command;

pub use command::Command;

use std::fs;
use std::path::{Path, PathBuf};

/// Executes the commands of one script. Each script starts with a new runner.
pub trait Runner: Default {
    /// Executes `command` and returns the lines that it prints. Must take all its arguments.
    fn run(&mut self, command: &mut Command) -> Vec<String>;
}

/// Runs the scripts in the directory named after `source_file`, which the caller gets from
/// `file!()`. If `UPDATE_GOLDEN` is set, rewrites their output instead of checking it.
///
/// # Panics
/// Panics if a script's output has changed, or if there are no scripts.
pub fn run_scripts<R: Runner>(source_file: &str) {
    let mut failures = String::new();
    for path in scripts(source_file) {
        let script = fs::read_to_string(&path).expect("the script is readable");
        let actual = generate::<R>(&path, &script);
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            fs::write(&path, actual).expect("the script is writable");
        } else if let Some(difference) = first_difference(&script, &actual) {
            failures += &format!("{}:{difference}\n", path.display());
        }
    }
    assert!(failures.is_empty(), "\n{failures}run `make golden-update` to see the whole diff");
}

/// Checks that the file at `path` contains `actual`. If `UPDATE_GOLDEN` is set, writes it first.
///
/// # Panics
/// Panics if the file differs or cannot be read.
#[track_caller]
pub fn check_file(path: impl AsRef<Path>, actual: &str) {
    let path = path.as_ref();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(path, actual).expect("the golden file is writable");
    }
    let expected = fs::read_to_string(path).expect("the golden file is readable");
    if let Some(difference) = first_difference(&expected, actual) {
        panic!("\n{}:{difference}\nrun `make golden-update` to see the whole diff", path.display());
    }
}

fn scripts(source_file: &str) -> Vec<PathBuf> {
    // `file!()` is relative to the workspace, but a test runs in the directory of its crate.
    let relative = Path::new(source_file).with_extension("");
    let here = std::env::current_dir().expect("the working directory exists");
    let entries = here.ancestors().find_map(|root| fs::read_dir(root.join(&relative)).ok());
    let mut paths: Vec<PathBuf> = entries
        .into_iter()
        .flatten()
        .map(|entry| entry.expect("the directory is readable").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "txt"))
        .collect();
    assert!(!paths.is_empty(), "there are no scripts in {}", relative.display());
    paths.sort();
    paths
}

/// Returns `script` with the output of every block replaced by what its commands print now.
fn generate<R: Runner>(path: &Path, script: &str) -> String {
    let (mut runner, mut result, mut printed) = (R::default(), Vec::new(), Vec::new());
    let (mut is_old_output, mut is_block_open) = (false, false);
    for (number, line) in (1..).zip(script.lines()) {
        is_old_output &= !line.is_empty();
        if is_old_output {
            continue;
        }
        result.push(line.to_owned());
        if line == "---" {
            if printed.is_empty() {
                printed.push("ok".to_owned());
            }
            result.append(&mut printed);
            (is_old_output, is_block_open) = (true, false);
        } else if !line.is_empty() && !line.starts_with('#') {
            let hidden = line.strip_prefix('(').and_then(|line| line.strip_suffix(')'));
            let place = format!("{}:{number}", path.display());
            let mut command = Command::parse(hidden.unwrap_or(line), place);
            let output = runner.run(&mut command);
            command.finish();
            printed.extend(output.into_iter().filter(|_| hidden.is_none()));
            is_block_open = true;
        }
    }
    assert!(!is_block_open, "{}: the last block has no `---`", path.display());
    result.join("\n") + "\n"
}

fn first_difference(expected: &str, actual: &str) -> Option<String> {
    if expected == actual {
        return None;
    }
    let same = expected.lines().zip(actual.lines()).take_while(|(a, b)| a == b).count();
    let [expected, actual] = [expected, actual].map(|text| text.lines().nth(same).unwrap_or(""));
    Some(format!("{}\n  expected: {expected}\n  actual:   {actual}", same + 1))
}

#[cfg(test)]
mod tests;
