//! The names of locations and their files. A name is used as it is written, without any escapes. Pure.
use crate::{Result, fail};
use object_store::path::{Path, PathPart};
use troupe_types::Code;

/// A job's row holds the name of its location.
const MAX_LOCATION_BYTES: usize = 255;
/// The limit of S3, Google Cloud Storage and Azure.
const MAX_PATH_BYTES: usize = 1024;

/// Refuses a location. The error does not repeat it, because a URL may hold credentials.
fn refuse<T>(rule: &str) -> Result<T> {
    fail(Code::BadParameter, format!("a location must {rule}"))
}

/// Returns the path of exactly this name within a bucket or a directory, which it cannot leave.
pub fn literal_path(name: &str) -> Result<Path> {
    if name.len() > MAX_PATH_BYTES {
        return refuse(&format!("leave room for its files within {MAX_PATH_BYTES} bytes"));
    }
    let part = |part| match part {
        "" | "." | ".." => refuse("be a path without `.`, `..` or a doubled `/`"),
        _ => match PathPart::parse(part) {
            Ok(parsed) if !part.contains(char::is_control) => Ok(parsed),
            Ok(_) | Err(_) => refuse("not contain control characters"),
        },
    };
    name.split('/').map(part).collect()
}

/// Returns the path of `rest` below `folder`. `Path::from` would escape characters such as `%` and `#`.
pub(crate) fn below(folder: &Path, rest: &str) -> Path {
    let rest = rest.split('/').map(|it| PathPart::parse(it).unwrap_or_else(|_| it.into()));
    folder.parts().chain(rest).collect()
}

/// The kinds of object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    S3,
    Google,
    Azure,
}

impl Provider {
    fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Google => "gs",
            Self::Azure => "az",
        }
    }
}

/// A bucket or container. It is displayed as a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket {
    pub(crate) provider: Provider,
    pub(crate) name: String,
}

impl Bucket {
    /// Fails if `name` could change the meaning of a request's URL.
    pub fn new(provider: Provider, name: &str) -> Result<Self> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.=:".contains(c);
        if name.is_empty() || name.starts_with('.') || !name.chars().all(is_allowed) {
            return refuse("name its bucket with letters, digits, `-`, `_` and `.`");
        }
        Ok(Self { provider, name: name.to_owned() })
    }
}

impl std::fmt::Display for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}", self.provider.scheme(), self.name)
    }
}

fn has_password(after_scheme: &str) -> bool {
    after_scheme.contains('@') && after_scheme.split('/').next().is_some_and(|it| it.contains(':'))
}

/// Returns the folder of a job's `location`, and its bucket unless it is below `jobs.directory`.
pub(crate) fn parse(location: &str) -> Result<(Option<Bucket>, Path)> {
    const FORMS: &str = "be a relative path such as `daily/monday`, which is below the node's jobs.directory, or s3://, gs:// or az:// followed by a bucket and a path";
    let url = location.split_once("://");
    let path = url.map_or(location, |(_, rest)| rest);
    // The folder of a backup's part does not count towards the length.
    let (backup, part) = path.rsplit_once("/0-part-").unwrap_or((path, ""));
    if backup.len().max(part.len()) > MAX_LOCATION_BYTES {
        return refuse(&format!("be at most {MAX_LOCATION_BYTES} bytes long"));
    }
    let (bucket, folder) = match url {
        // Other tools take keys in this form, and they must not end up in the name of a folder.
        Some((_, rest)) if rest.split_once('?').is_some_and(|(_, query)| query.contains('=')) => {
            return refuse("have no options; set them in the environment of each node");
        }
        // A secret can contain `/`, so that its start looks like a bucket.
        Some((_, rest)) if has_password(rest) => {
            return refuse("have no credentials; set them in the environment of each node");
        }
        Some((scheme, rest)) => {
            let providers = [Provider::S3, Provider::Google, Provider::Azure];
            let Some(provider) = providers.into_iter().find(|it| it.scheme() == scheme) else {
                return refuse(FORMS);
            };
            match rest.split_once('/') {
                Some((name, folder)) => (Some(Bucket::new(provider, name)?), folder),
                None => return Ok((Some(Bucket::new(provider, rest)?), Path::default())),
            }
        }
        None if location.is_empty() || location.starts_with(['/', '~']) => return refuse(FORMS),
        None => (None, location),
    };
    // Jobs stage their files in such folders, and file systems show snapshots there.
    if folder.split('/').any(|it| it.starts_with('.')) {
        return refuse("have no folder whose name starts with `.`");
    }
    Ok((bucket, literal_path(folder)?))
}
