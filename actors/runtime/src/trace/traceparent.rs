//! W3C trace context. Inside the cluster, a trace is known by the lower half of its id.

fn hex64(text: &str) -> Option<u64> {
    let is_hex = text.len() == 16 && text.bytes().all(|c| c.is_ascii_hexdigit());
    is_hex.then(|| u64::from_str_radix(text, 16).ok())?
}

/// The identity of a traced request, as other tracing systems see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    pub trace: u128,
    /// The client's span.
    pub caller: Option<u64>,
    /// The request's own span.
    pub span: u64,
}

impl TraceParent {
    /// Starts trace `id`, which must not be 0.
    #[must_use]
    pub fn root(id: u64) -> Self {
        Self { trace: id.into(), caller: None, span: id }
    }

    /// Continues the trace of a sampled `traceparent` header with `span`. A malformed header is
    /// ignored, as the specification says.
    #[must_use]
    pub fn sampled(header: &str, span: u64) -> Option<Self> {
        let mut parts = header.split('-');
        let (version, trace, caller, flags) =
            (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        let (high, low) = trace.split_at_checked(16)?;
        let (high, low) = (hex64(high)?, hex64(low)?);
        let is_sampled = u8::from_str_radix(flags, 16).ok()? & 1 == 1;
        let trace = (u128::from(high) << 64) | u128::from(low);
        (version.len() == 2 && version != "ff" && is_sampled && low != 0).then(|| Self {
            trace,
            caller: hex64(caller).filter(|id| *id != 0),
            span,
        })
    }

    /// Returns the id within the cluster.
    #[must_use]
    #[expect(clippy::cast_possible_truncation, reason = "the lower half is wanted")]
    pub fn id(self) -> u64 {
        self.trace as u64
    }

    /// Returns an id for the span at `position` in the trace. The request's own span is the first.
    #[must_use]
    pub fn span_id(self, position: usize) -> u64 {
        self.span.wrapping_add(position as u64 - 1).max(1)
    }

    /// Returns the header for the response.
    #[must_use]
    pub fn header(self) -> String {
        format!("00-{:032x}-{:016x}-01", self.trace, self.span)
    }
}
