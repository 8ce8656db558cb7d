//! The sample file: every key with its description and default. All keys are commented out, so the
//! unedited file changes nothing.
use crate::sections::Config;
use std::fmt::Write as _;

const HEADER: &str = "\
# Configuration of a Troupe node. Every key is listed with its default; uncomment a key to change it.
# A key that is \"sized for the node\" follows `node.cores` and `node.memory` unless it is set.
# Sizes: \"64MiB\" or a number of bytes. Durations: \"250ms\", \"10s\", \"5m\".
#
# Each key can also be set by an environment variable, which overrides this file:
# TROUPE__RAFT__TICK=500ms sets tick in [raft]. Flags on the command line override both.
";

/// Renders the sample file.
#[must_use]
pub fn sample() -> String {
    let defaults = crate::layers::as_table(&Config::default());
    let mut text = HEADER.to_owned();
    for section in Config::SECTIONS {
        let _ = write!(text, "\n{}[{}]\n", comment(section.doc), section.name);
        for key in section.keys {
            let value = &defaults[section.name][&key.name()];
            let _ = write!(text, "\n{}#{} = {value}\n", comment(key.doc), key.name());
        }
    }
    text
}

fn comment(doc: &[&str]) -> String {
    doc.iter().map(|line| format!("#{line}\n")).collect()
}
