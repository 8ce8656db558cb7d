//! The subset of HTTP/1.1 that the benchmark needs: message heads and bodies with a
//! `Content-Length`. Pure.

/// The parsed head of a request or response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head<'a> {
    pub first_line: &'a str,
    /// Length of the head, including the blank line.
    pub head_bytes: usize,
    /// Length of the body that follows.
    pub body_bytes: usize,
}

/// An error from parsing an HTTP message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// Not HTTP, or not UTF-8.
    #[error("not an HTTP/1.1 message")]
    NotHttp,
    /// The body is chunked.
    #[error("the body has no Content-Length")]
    NoLength,
}

impl<'a> Head<'a> {
    /// Parses the head at the start of `bytes`. Returns `None` if it is incomplete.
    pub fn parse(bytes: &'a [u8]) -> Result<Option<Self>, CodecError> {
        let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") else {
            return Ok(None);
        };
        let head = std::str::from_utf8(&bytes[..end]).map_err(|_| CodecError::NotHttp)?;
        let mut lines = head.split("\r\n");
        let first_line = lines.next().filter(|line| line.contains("HTTP/1.1"));
        let first_line = first_line.ok_or(CodecError::NotHttp)?;
        let mut body_bytes = 0;
        for (name, value) in lines.filter_map(|line| line.split_once(':')) {
            if name.eq_ignore_ascii_case("content-length") {
                body_bytes = value.trim().parse().map_err(|_| CodecError::NotHttp)?;
            } else if name.eq_ignore_ascii_case("transfer-encoding") {
                return Err(CodecError::NoLength);
            }
        }
        Ok(Some(Self { first_line, head_bytes: end + 4, body_bytes }))
    }

    /// Returns the status code of a response.
    ///
    /// # Errors
    /// Fails if the message is not a response.
    pub fn status(&self) -> Result<u16, CodecError> {
        let status = self.first_line.split(' ').nth(1).and_then(|status| status.parse().ok());
        status.ok_or(CodecError::NotHttp)
    }

    /// Returns whether this is a PUT request.
    #[must_use]
    pub fn is_put(&self) -> bool {
        self.first_line.starts_with("PUT ")
    }

    /// Returns the combined length of the head and body.
    #[must_use]
    pub fn total(&self) -> usize {
        self.head_bytes + self.body_bytes
    }
}

#[cfg(test)]
mod tests;
