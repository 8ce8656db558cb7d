//! `If-Match` and `If-None-Match`, which make a request depend on a key's etag.
use crate::error::Problem;
use crate::gate::call::header_text;
use crate::services::space::Space;
use actix_web::HttpRequest;
use troupe_types::Timestamp;
use troupe_types::command::RawExpectation;
use troupe_types::txn::session::{Comparison, Condition};

const IF_MATCH: &str = "if-match";
const IF_NONE_MATCH: &str = "if-none-match";

/// The condition in one of the two headers.
#[derive(Clone, Copy, Debug)]
pub struct Precondition {
    /// True for `If-Match`, false for `If-None-Match`.
    must_match: bool,
    /// `None` for `*`, which matches any key that exists.
    etag: Option<u64>,
}

impl Precondition {
    /// Parses `If-None-Match`. Reads ignore `If-Match`.
    ///
    /// # Errors
    /// `BAD_PARAMETER`.
    pub fn of_read(space: Space, request: &HttpRequest) -> Result<Option<Self>, Problem> {
        Self::parse(space, request, IF_NONE_MATCH)
    }

    /// Parses either header into the type of condition that writes to `space` take.
    ///
    /// # Errors
    /// `BAD_PARAMETER`, also if both headers are present.
    pub fn of_write<T: From<Self>>(
        space: Space,
        request: &HttpRequest,
    ) -> Result<Option<T>, Problem> {
        let if_match = Self::parse(space, request, IF_MATCH)?;
        let if_none_match = Self::parse(space, request, IF_NONE_MATCH)?;
        if if_match.is_some() && if_none_match.is_some() {
            let detail = "specify either If-Match or If-None-Match, not both";
            return Err(Problem::bad_parameter(IF_MATCH, detail));
        }
        Ok(if_match.or(if_none_match).map(T::from))
    }

    /// Returns whether the condition holds for a key that exists and has this etag.
    #[must_use]
    pub fn holds_for(self, etag: u64) -> bool {
        self.etag.is_none_or(|given| given == etag) == self.must_match
    }

    /// Parses the header `name`, which holds `*` or a single etag, optionally quoted.
    fn parse(space: Space, request: &HttpRequest, name: &str) -> Result<Option<Self>, Problem> {
        let Some(text) = header_text(request.headers(), name)? else { return Ok(None) };
        let text = text.trim();
        let unquoted = text.strip_prefix('"').and_then(|t| t.strip_suffix('"')).unwrap_or(text);
        let etag = (text != "*").then(|| space.parse_etag(unquoted)).transpose();
        let etag = etag.map_err(|expected| {
            Problem::bad_parameter(name, format!("`{name}` must be * or {expected}"))
        })?;
        Ok(Some(Self { must_match: name == IF_MATCH, etag }))
    }
}

impl From<Precondition> for RawExpectation {
    fn from(Precondition { must_match, etag }: Precondition) -> Self {
        match (must_match, etag) {
            (true, None) => Self::Present,
            (false, None) => Self::Absent,
            (true, Some(hash)) => Self::Hash(hash),
            (false, Some(hash)) => Self::NotHash(hash),
        }
    }
}

impl From<Precondition> for Condition {
    fn from(Precondition { must_match, etag }: Precondition) -> Self {
        match (must_match, etag) {
            (exists, None) => Self::Exists(exists),
            (true, Some(version)) => Self::Version(Comparison::Eq, Timestamp(version)),
            (false, Some(version)) => Self::Version(Comparison::Ne, Timestamp(version)),
        }
    }
}
