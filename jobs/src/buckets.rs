//! Clients for object stores, and what their errors mean.
use crate::Result;
use crate::http::{Connector, root_cause};
use crate::names::{Bucket, Provider};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ObjectStore, RetryConfig, RetryError};
use std::error::Error;
use std::io::{self, ErrorKind};
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::Code;

const REFUSAL_HINT: &str = "; check the location, and the node's credentials and permissions";

/// Codes that come with the status 400, although the same request can succeed later.
const PASSING_CODES: [&str; 7] = [
    "BadDigest",
    "ExpiredToken",
    "IncompleteBody",
    "RequestTimeout",
    "Throttling",
    "TokenRefreshRequired",
    "XAmzContentSHA256Mismatch",
];

impl Bucket {
    /// Returns a new client, which keeps its connections and credentials for as long as it lives.
    /// Its settings come from the node's environment variables. Building it reads files.
    pub fn open(&self) -> Result<Box<dyn ObjectStore>> {
        // Callers retry by themselves, and report the error meanwhile.
        let retry = RetryConfig { max_retries: 1, ..RetryConfig::default() };
        macro_rules! build {
            ($builder:expr) => {
                $builder
                    .with_http_connector(Connector)
                    .with_retry(retry)
                    .build()
                    .map(|it| Box::new(it) as _)
            };
        }
        let name = &self.name;
        let built = match self.provider {
            Provider::S3 => {
                let policy = std::env::var("AWS_REQUEST_CHECKSUM_CALCULATION").ok();
                let builder = AmazonS3Builder::from_env().with_bucket_name(name);
                build!(with_checksums(builder, policy.as_deref()))
            }
            Provider::Google => {
                build!(GoogleCloudStorageBuilder::from_env().with_bucket_name(name))
            }
            Provider::Azure => build!(MicrosoftAzureBuilder::from_env().with_container_name(name)),
        };
        built.map_err(|error| describe(&self.to_string(), &error, true))
    }
}

/// A bucket with Object Lock refuses uploads without a checksum. SHA-256 costs nothing, because the
/// signature needs it anyway. `policy` is the switch of AWS's own tools, for servers that refuse checksums.
pub(crate) fn with_checksums(builder: AmazonS3Builder, policy: Option<&str>) -> AmazonS3Builder {
    let is_decided = builder.get_config_value(&AmazonS3ConfigKey::Checksum).is_some()
        || policy.is_some_and(|it| it.eq_ignore_ascii_case("when_required"));
    if is_decided { builder } else { builder.with_checksum_algorithm(Checksum::SHA256) }
}

/// Describes why the location `name` cannot be used.
#[must_use]
pub fn unavailable(name: &str, error: &(dyn Error + 'static)) -> ServiceError {
    describe(name, error, is_lasting(error))
}

/// Returns whether `error` is a storage's refusal, which lasts until someone changes a setting.
#[must_use]
pub fn is_refusal(error: &ServiceError) -> bool {
    error.code == Code::LocationUnavailable && error.detail.ends_with(REFUSAL_HINT)
}

fn describe(name: &str, error: &(dyn Error + 'static), is_lasting: bool) -> ServiceError {
    let cause = root_cause(error).to_string();
    let is_too_large = response(error).is_some_and(|(status, _)| status == 413)
        || cause.contains(">EntityTooLarge<");
    let code = if is_too_large { Code::TooLarge } else { Code::LocationUnavailable };
    // Object stores describe their errors in XML, whose other elements can hold a key's id or a token.
    let element = |name: &str| {
        let (_, rest) = cause.split_once(&format!("<{name}>"))?;
        Some(rest.split_once(&format!("</{name}>"))?.0).filter(|it| !it.is_empty())
    };
    let text = element("Message").or_else(|| element("Code")).unwrap_or(&cause);
    // The text may end up in an administrator's terminal.
    let text = text.replace(char::is_control, " ");
    let hint = if is_lasting && !is_too_large { REFUSAL_HINT } else { "" };
    let text = text.trim_end_matches([' ', ':', '.']);
    ServiceError::new(code, format!("cannot use {name}: {text:.400}{hint}"))
}

/// Returns the status and the body of the response that has caused `error`.
fn response<'a>(error: &'a (dyn Error + 'static)) -> Option<(u16, &'a str)> {
    match error.downcast_ref::<RetryError>() {
        Some(failed) => Some((failed.status()?.as_u16(), failed.body().unwrap_or_default())),
        None => response(error.source()?),
    }
}

fn is_lasting(error: &(dyn Error + 'static)) -> bool {
    let cause = root_cause(error);
    match (response(error), cause.downcast_ref::<io::Error>()) {
        (Some((400, body)), _) => !PASSING_CODES.iter().any(|it| body.contains(it)),
        (Some((408 | 409 | 423 | 425 | 429 | 499, _)), _) => false,
        (Some((status, _)), _) => matches!(status, 300..=499 | 501),
        (None, Some(local)) => matches!(
            local.kind(),
            ErrorKind::PermissionDenied
                | ErrorKind::ReadOnlyFilesystem
                | ErrorKind::NotADirectory
                | ErrorKind::InvalidFilename
        ),
        // S3's answer to a request for the wrong region, for which `object_store` gives no status.
        (None, None) => cause.to_string().starts_with("Received redirect"),
    }
}
