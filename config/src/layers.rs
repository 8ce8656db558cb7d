//! Configuration layers: default < profile < file < cluster < environment < flag. Later layers
//! override earlier ones key by key, and the origin of each value is recorded.
use crate::cluster::{Scope, check_key};
use crate::error::ConfigError;
use crate::file::{self, is_known, unknown_key, value_at};
use crate::sections::Config;
use crate::sizing::Machine;
use crate::table::{KeyInfo, Kind};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use toml::{Table, Value};

/// Prefix of environment variables, as in `TROUPE__SECTION__KEY`.
pub const PREFIX: &str = "TROUPE__";

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Not set by any layer.
    Default,
    /// An alternative set of defaults, named by the option that selected it.
    Profile(String),
    File {
        path: String,
        /// Line number, starting at 1.
        line: usize,
    },
    /// Set for the whole cluster.
    Cluster,
    Environment(String),
    Flag(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Profile(name) => write!(f, "profile {name}"),
            Self::File { path, line } => write!(f, "{path}:{line}"),
            Self::Cluster => f.write_str("cluster"),
            Self::Environment(name) => write!(f, "environment {name}"),
            Self::Flag(name) => write!(f, "flag {name}"),
        }
    }
}

/// A configuration and the origin of each value that was set.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The values in effect.
    pub config: Config,
    origins: BTreeMap<String, Origin>,
}

/// The value of one key and where it came from.
#[derive(Clone, Debug, PartialEq)]
pub struct Explained {
    /// `section.key`.
    pub key: String,
    /// `None` if the key is optional and not set.
    pub value: Option<Value>,
    /// The layer that set the value.
    pub origin: Origin,
    pub about: String,
}

impl Loaded {
    /// Returns where the value of `section.key` came from.
    #[must_use]
    pub fn origin(&self, key: &str) -> Origin {
        self.origins.get(key).cloned().unwrap_or(Origin::Default)
    }

    /// Lists every key with its value and origin, in the order of the sample file.
    #[must_use]
    pub fn explain(&self) -> Vec<Explained> {
        let values = as_table(&self.config);
        let keys = Config::SECTIONS.into_iter().flat_map(|section| {
            section.keys.iter().map(move |key| (format!("{}.{}", section.name, key.name()), key))
        });
        keys.map(|(key, info)| Explained {
            about: info.doc.concat().trim().to_owned(),
            value: value_at(&values, &key).cloned(),
            origin: self.origin(&key),
            key,
        })
        .collect()
    }
}

/// Builds a configuration from layers. Add them in increasing precedence: file, environment, flags.
#[derive(Clone, Debug, Default)]
pub struct Layers {
    values: Table,
    origins: BTreeMap<String, Origin>,
    machine: Option<Machine>,
}

impl Layers {
    /// Starts from the defaults.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes the thread counts and memory budgets that no layer sets follow `machine`, or
    /// `node.cores` and `node.memory` if those are set.
    pub fn size_for(&mut self, machine: Machine) {
        self.machine = Some(machine);
    }

    /// Applies the values in `profile` that differ from the defaults. Call this first. `name` is
    /// the option that selected the profile.
    pub fn profile(&mut self, name: &str, profile: &Config) {
        let defaults = as_table(&Config::default());
        for (section, values) in as_table(profile) {
            for (key, value) in values.as_table().into_iter().flatten() {
                let full = format!("{section}.{key}");
                if value_at(&defaults, &full) != Some(value) {
                    self.set(&full, value.clone(), Origin::Profile(name.to_owned()));
                }
            }
        }
    }

    /// Applies the contents of a file. `path` identifies the file in messages.
    ///
    /// # Errors
    /// Fails on invalid TOML, unknown keys, or values of the wrong type.
    pub fn file(&mut self, path: &str, text: &str) -> Result<(), ConfigError> {
        let parsed = file::parse(path, text)?;
        for (key, line) in parsed.lines {
            if let Some(value) = value_at(&parsed.values, &key) {
                let origin = Origin::File { path: path.to_owned(), line };
                self.set(&key, value.clone(), origin);
            }
        }
        Ok(())
    }

    /// Reads a file and applies its contents.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or as [`Layers::file`] does.
    pub fn read_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        let text = std::fs::read_to_string(path)
            .map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        self.file(&path.display().to_string(), &text)
    }

    /// Applies the variables that start with [`PREFIX`] and ignores the rest.
    ///
    /// # Errors
    /// Fails on an invalid value, or with a list of all unknown keys.
    pub fn environment(
        &mut self,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(), ConfigError> {
        let mut unknown = Vec::new();
        for (name, text) in variables {
            let Some(path) = name.strip_prefix(PREFIX) else { continue };
            let key = path.to_lowercase().replacen("__", ".", 1).replace('_', "-");
            if is_known(&key) {
                self.set_text(&key, &text, Origin::Environment(name))?;
            } else {
                unknown.push(unknown_key(format!("environment {name}"), &key));
            }
        }
        if unknown.is_empty() { Ok(()) } else { Err(ConfigError::UnknownKeys(unknown)) }
    }

    /// Sets `key` from a command-line flag. `flag` identifies the flag in messages.
    ///
    /// # Errors
    /// Fails if the key is unknown or the value is invalid.
    pub fn flag(&mut self, flag: &str, key: &str, text: &str) -> Result<(), ConfigError> {
        if !is_known(key) {
            return Err(ConfigError::UnknownKeys(vec![unknown_key(format!("flag {flag}"), key)]));
        }
        self.set_text(key, text, Origin::Flag(flag.to_owned()))
    }

    /// Applies a value that is set for the whole cluster, unless the environment or a flag has set the
    /// key. Call this last.
    ///
    /// # Errors
    /// Fails if the key is unknown or cannot be set for the cluster, or if the value is invalid.
    pub(crate) fn cluster(&mut self, key: &str, text: &str) -> Result<(), ConfigError> {
        let origin = Origin::Cluster.to_string();
        check_key(key)?;
        if Scope::of(key) == Scope::Node {
            let message = "cannot be set for the whole cluster; set it on each node".to_owned();
            return Err(ConfigError::BadValue { origin, key: key.to_owned(), message });
        }
        // All nodes must agree on the numbers of replicas and on the API version.
        let is_overridden = !key.starts_with("cluster.")
            && matches!(self.origins.get(key), Some(Origin::Environment(_) | Origin::Flag(_)));
        let mut ignored = Self::new();
        if is_overridden { &mut ignored } else { self }.set_text(key, text, Origin::Cluster)
    }

    /// Returns layers with the same values, all of which [`Layers::cluster`] may override.
    pub(crate) fn overridable(&self) -> Self {
        Self { values: self.values.clone(), origins: BTreeMap::new(), machine: self.machine }
    }

    /// Returns the effective configuration, without [validating](Config::validate) it.
    ///
    /// # Errors
    /// None in practice: every value was checked when its layer was added.
    pub fn load(self) -> Result<Loaded, ConfigError> {
        let Self { values, mut origins, machine } = self;
        let mut config = Config::deserialize(Value::Table(values.clone())).map_err(|error| {
            ConfigError::BadValue {
                origin: "all layers".to_owned(),
                key: String::new(),
                message: error.message().to_owned(),
            }
        })?;
        if let Some(machine) = machine {
            let chosen = config.size_for(machine, &|key| value_at(&values, key).is_some());
            let name = format!("for {} cores and {}", config.node.cores, config.node.memory);
            let origin = Origin::Profile(name);
            origins.extend(chosen.into_iter().map(|key| (key.to_owned(), origin.clone())));
        }
        Ok(Loaded { config, origins })
    }

    fn set_text(&mut self, key: &str, text: &str, origin: Origin) -> Result<(), ConfigError> {
        let bad = |message: String| ConfigError::BadValue {
            origin: origin.to_string(),
            key: key.to_owned(),
            message,
        };
        let info = info_of(key).expect("invariant: callers pass a known key");
        let value = parse_text(info.kind, text).map_err(bad)?;
        let mut alone = Table::new();
        insert(&mut alone, key, value.clone());
        Config::deserialize(Value::Table(alone))
            .map_err(|error| bad(error.message().to_owned()))?;
        self.set(key, value, origin);
        Ok(())
    }

    fn set(&mut self, key: &str, value: Value, origin: Origin) {
        insert(&mut self.values, key, value);
        self.origins.insert(key.to_owned(), origin);
    }
}

/// Returns a warning if the variable `name` would set a key but for its underscores or its case. It is no
/// error, because a script may have its own use for the variable.
#[must_use]
pub fn misspelt_variable(name: &str) -> Option<String> {
    let lower = name.to_lowercase();
    let words = Vec::from_iter(lower.split('_').filter(|word| !word.is_empty()));
    let ["troupe", section, key @ ..] = &words[..] else { return None };
    (!name.starts_with(PREFIX) && is_known(&format!("{section}.{}", key.join("-")))).then(|| {
        let meant = format!("{PREFIX}{section}__{}", key.join("_")).to_uppercase();
        format!("the variable {name} has no effect; did you mean {meant}?")
    })
}

pub(crate) fn info_of(key: &str) -> Option<&'static KeyInfo> {
    let (section, name) = key.split_once('.')?;
    Config::section(section)?.key(name)
}

fn insert(table: &mut Table, key: &str, value: Value) {
    let (section, name) = key.split_once('.').expect("invariant: a known key has a section");
    let keys = table.entry(section).or_insert_with(|| Value::Table(Table::new()));
    keys.as_table_mut().expect("invariant: sections are tables").insert(name.to_owned(), value);
}

/// Parses a value from a flag or an environment variable.
fn parse_text(kind: Kind, text: &str) -> Result<Value, String> {
    match kind {
        Kind::Text | Kind::Duration | Kind::Size => Ok(Value::String(text.to_owned())),
        Kind::Integer => {
            text.parse().map(Value::Integer).map_err(|_| format!("`{text}` is not an integer"))
        }
        Kind::Boolean => text
            .parse()
            .map(Value::Boolean)
            .map_err(|_| format!("`{text}` is neither true nor false")),
        // People copy values from the file.
        Kind::Map if text.trim_start().starts_with('{') => {
            text.trim().parse().map_err(|_| format!("`{text}` is not a table in TOML"))
        }
        // An IPv6 address also begins with a bracket.
        Kind::List if let Ok(list @ Value::Array(_)) = text.trim().parse() => Ok(list),
        Kind::List => Ok(Value::Array(parts(text).map(Value::from).collect())),
        Kind::Map => parts(text)
            .map(|part| match part.split_once('=') {
                Some((name, value)) => Ok((name.trim().to_owned(), Value::from(value.trim()))),
                None => Err(format!("`{part}` is not of the form name=value")),
            })
            .collect::<Result<Table, String>>()
            .map(Value::Table),
    }
}

fn parts(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}

/// Converts the configuration to a TOML table that contains every key.
pub(crate) fn as_table(config: &Config) -> Table {
    Table::try_from(config).expect("invariant: a configuration serialises to TOML")
}
