//! Makes rows of the dumps of etcd and Consul. Both encode values in base64, and etcd also its keys.
use super::syntax::{check, member, members, string};
use crate::error::{Cause, Error};
use crate::notes::Notes;
use serde::Deserialize;

/// Checks the members around `kvs` in a dump of etcd.
#[derive(Default)]
pub(super) struct Envelope {
    is_at: Option<&'static str>,
    /// A document can start with the same names.
    is_dump: bool,
}

impl Envelope {
    pub(super) fn name(&mut self, json: &[u8], line: u64) -> Result<(), Error> {
        let name = check(json, line)?.trim_matches('"');
        self.is_at = ["header", "kvs", "more", "count"].into_iter().find(|known| *known == name);
        self.is_at.map(|_| ()).ok_or_else(|| not_a_dump(line, "etcd"))
    }

    pub(super) fn value(&mut self, json: &[u8], line: u64, notes: &mut Notes) -> Result<(), Error> {
        match (self.is_at, check(json, line)?.trim_end()) {
            (Some("header"), header) => self.is_dump |= member(header, "cluster_id").is_some(),
            (Some("more"), "true") => {
                notes.add("more", line, || "etcd had more keys than this dump holds".to_owned());
            }
            (Some("kvs"), list) if list != "null" => return Err(not_a_dump(line, "etcd")),
            _ => {}
        }
        Ok(())
    }

    /// Returns whether the array that starts here holds the keys.
    pub(super) fn enter_list(&mut self) -> bool {
        self.is_dump |= self.is_at == Some("kvs");
        self.is_at == Some("kvs")
    }

    pub(super) fn close(&mut self, line: u64) -> Result<(), Error> {
        if std::mem::take(&mut self.is_dump) { Ok(()) } else { Err(not_a_dump(line, "etcd")) }
    }
}

fn not_a_dump(line: u64, source: &str) -> Error {
    let message = format!(
        "this is neither a row nor a dump of {source}; to import documents, name their key field \
         with --key"
    );
    Error::new(line, Cause::Option("key"), message)
}

/// The names with capitals are those of Consul's HTTP API.
#[derive(Deserialize)]
struct Entry {
    #[serde(alias = "Key")]
    key: String,
    #[serde(alias = "Value")]
    value: Option<String>,
    #[serde(alias = "Flags")]
    flags: Option<u64>,
    lease: Option<i64>,
}

impl Entry {
    fn parse(json: &str, line: u64, source: &str) -> Result<Self, Error> {
        let message = || {
            format!(
                "an entry in a dump of {source} needs `key` and `value` as strings; to import \
                 documents, name their key field with --key"
            )
        };
        let entry = serde_json::from_str(json).ok().filter(|_| json.starts_with('{'));
        entry.ok_or_else(|| Error::new(line, Cause::Option("key"), message()))
    }

    fn row(&self, key: &str) -> String {
        let value = string(self.value.as_deref().unwrap_or_default());
        format!(r#"{{"key":{key},"value":{{"b64":{value}}}}}"#)
    }
}

pub(super) fn etcd_row(json: &str, line: u64, notes: &mut Notes) -> Result<String, Error> {
    let entry = Entry::parse(json, line, "etcd")?;
    if entry.lease.is_some_and(|lease| lease != 0) {
        notes.add("lease", line, || "keys with a lease were imported without expiry".to_owned());
    }
    Ok(entry.row(&format!(r#"{{"b64":{}}}"#, string(&entry.key))))
}

/// Returns whether a record has all the members that Consul writes, and no others.
pub(super) fn is_consul(record: &[u8]) -> bool {
    const REQUIRED: [[&str; 2]; 3] = [["flags", "Flags"], ["key", "Key"], ["value", "Value"]];
    const OPTIONAL: [&str; 6] =
        ["LockIndex", "CreateIndex", "ModifyIndex", "Session", "Namespace", "Partition"];
    // A row has no flags, and need not be parsed here.
    if memchr::memmem::find(record, b"lags\"").is_none() {
        return false;
    }
    let (mut found, mut has_others) = ([false; REQUIRED.len()], false);
    let visit = |name: String, _| match REQUIRED.iter().position(|it| it.contains(&name.as_str())) {
        Some(at) => found[at] = true,
        None => has_others |= !OPTIONAL.iter().any(|it| it.eq_ignore_ascii_case(&name)),
    };
    let is_object = std::str::from_utf8(record).is_ok_and(|json| members(json, visit));
    is_object && !has_others && !found.contains(&false)
}

pub(super) fn consul_row(json: &str, line: u64, notes: &mut Notes) -> Result<String, Error> {
    if !is_consul(json.as_bytes()) {
        return Err(not_a_dump(line, "Consul"));
    }
    let entry = Entry::parse(json, line, "Consul")?;
    if entry.flags.is_some_and(|flags| flags != 0) {
        notes.add("flags", line, || "Consul's flags were not imported".to_owned());
    }
    Ok(entry.row(&string(&entry.key)))
}
