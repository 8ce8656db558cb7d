//! Parses and validates the user key ranges in requests.
use crate::error::Problem;
use crate::gate::call::Call;
use crate::json::bytes::BytesIn;
use crate::services::space::Space;
use troupe_types::key::prefix_end;
use troupe_types::{Code, Key, KeyRange};

/// A range given by `prefix`, or by `start` and `end`. Unbounded if none is set.
#[derive(Clone, Debug, Default)]
pub struct Bounds {
    pub prefix: Option<Key>,
    /// Inclusive.
    pub start: Option<Key>,
    /// Exclusive.
    pub end: Option<Key>,
}

/// [`Bounds`] as given in a JSON body, before decoding.
pub struct BoundsIn {
    pub prefix: Option<BytesIn>,
    pub start: Option<BytesIn>,
    pub end: Option<BytesIn>,
}

impl Bounds {
    /// Decodes the bounds in a JSON body.
    ///
    /// # Errors
    /// `BAD_ENCODING`.
    pub fn from_body(body: BoundsIn) -> Result<Self, Problem> {
        let key = |bytes: Option<BytesIn>| bytes.map(BytesIn::key).transpose();
        Ok(Self { prefix: key(body.prefix)?, start: key(body.start)?, end: key(body.end)? })
    }

    /// Decodes the query parameters `prefix`, `start` and `end`.
    ///
    /// # Errors
    /// `BAD_ENCODING`, `TOO_LARGE`.
    pub fn from_query(call: &Call) -> Result<Self, Problem> {
        Ok(Self {
            prefix: call.query_key("prefix")?,
            start: call.query_key("start")?,
            end: call.query_key("end")?,
        })
    }

    /// Returns the name of the first bound that is an empty string, if any.
    #[must_use]
    pub fn empty(&self) -> Option<&'static str> {
        let all = [("prefix", &self.prefix), ("start", &self.start), ("end", &self.end)];
        let empty = |key: &Option<Key>| key.as_ref().is_some_and(bytes::Bytes::is_empty);
        all.into_iter().find(|(_, key)| empty(key)).map(|(name, _)| name)
    }

    /// Converts the bounds to a range of stored keys in `space`.
    ///
    /// # Errors
    /// `BAD_RANGE`, `TOO_LARGE`.
    pub fn stored(&self, call: &Call, space: Space) -> Result<KeyRange, Problem> {
        for key in [&self.prefix, &self.start, &self.end].into_iter().flatten() {
            call.check_key_size(key)?;
        }
        let start = self.start.as_deref().unwrap_or_default();
        let end = self.end.as_deref().unwrap_or_default();
        match &self.prefix {
            Some(_) if self.start.is_some() || self.end.is_some() => {
                Err(Problem::new(Code::BadRange, "specify either `prefix`, or `start` and `end`"))
            }
            Some(prefix) => {
                let stored = space.key(call, prefix);
                let end = prefix_end(&stored);
                Ok(KeyRange::new(stored, end))
            }
            None if !end.is_empty() && start >= end => Err(Problem::new(
                Code::BadRange,
                "`start` must sort before `end`; keys sort in byte order",
            )),
            None => Ok(space.range(call, start, end)),
        }
    }
}
