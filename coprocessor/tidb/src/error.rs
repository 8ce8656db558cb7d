//! The ways in which a request fails.
use crate::tipb;
use prost::Message;
use std::fmt::Display;
use troupe_types::Code;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// A retry at the same timestamp would fail too.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request cannot be served.
    #[error("{1}")]
    Refused(Code, String),
    /// An error or warning with MySQL's number, which TiDB passes on to its user.
    #[error("{1}")]
    Sql(i32, String),
}

impl Error {
    /// Encodes an SQL error as the response to a DAG request, streamed or not.
    #[must_use]
    pub fn response(self) -> Vec<u8> {
        tipb::SelectResponse { error: Some(self.into()), ..Default::default() }.encode_to_vec()
    }

    pub(crate) fn unsupported(what: impl Display) -> Self {
        Self::Refused(Code::NotSupported, format!("{what} is not supported; see docs/TIDB.md"))
    }

    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        Self::Refused(Code::PlanInvalid, detail.into())
    }

    pub(crate) fn too_costly(detail: impl Into<String>) -> Self {
        Self::Refused(Code::PlanTooCostly, detail.into())
    }

    pub(crate) fn malformed(what: &str) -> Self {
        Self::Refused(Code::QueryFailed, format!("cannot decode {what}"))
    }

    pub(crate) fn out_of_range(name: &str, expression: impl Display) -> Self {
        Self::Sql(
            1690,
            format!("{name} value is out of range in '{:.200}'", expression.to_string()),
        )
    }

    pub(crate) fn wrong_value(name: &str, value: impl Display) -> Self {
        Self::Sql(1292, format!("Truncated incorrect {name} value: '{:.128}'", value.to_string()))
    }

    pub(crate) fn wrong_time(value: impl Display) -> Self {
        Self::Sql(1292, format!("Incorrect datetime value: '{:.128}'", value.to_string()))
    }

    #[cold]
    pub(crate) fn wrong_types() -> Self {
        Self::invalid("a function has arguments of the wrong types")
    }

    pub(crate) fn truncated() -> Self {
        Self::Sql(1265, "Data truncated".to_owned())
    }
}

impl From<Error> for tipb::Error {
    fn from(error: Error) -> Self {
        const UNKNOWN: i32 = 1105;
        match error {
            Error::Sql(code, msg) => Self { code, msg },
            Error::Refused(_, msg) => Self { code: UNKNOWN, msg },
        }
    }
}

impl From<prost::DecodeError> for Error {
    fn from(error: prost::DecodeError) -> Self {
        Self::invalid(format!("{:.300}", error.to_string()))
    }
}
