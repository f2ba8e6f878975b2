//! The header `traceparent` of W3C Trace Context.

use http::{HeaderMap, HeaderName, HeaderValue};

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// The place of a request in a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TraceContext {
    pub(super) trace_id: u128,
    /// The caller's span. `None` if the trace starts here.
    pub(super) parent_id: Option<u64>,
    /// The span of the request. The ids of its descendants follow it.
    pub(super) span_id: u64,
    pub(super) is_sampled: bool,
}

impl TraceContext {
    /// Starts a trace.
    pub(super) fn root() -> Self {
        Self {
            trace_id: fastrand::u128(1..),
            parent_id: None,
            span_id: fastrand::u64(1..u64::MAX / 2),
            is_sampled: true,
        }
    }

    /// Continues the caller's trace. Returns `None` if the header is missing or malformed.
    pub(super) fn extract(headers: &HeaderMap) -> Option<Self> {
        Self::parse(headers.get(TRACEPARENT)?.to_str().ok()?)
    }

    fn parse(header: &str) -> Option<Self> {
        let mut fields = header.split('-');
        let mut next = |digits| {
            let is_hex = |field: &&str| {
                field
                    .bytes()
                    .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
            };
            let field = fields
                .next()
                .filter(|field| field.len() == digits)
                .filter(is_hex)?;
            u128::from_str_radix(field, 16).ok()
        };
        let (version, trace_id, parent_id, flags) = (next(2)?, next(32)?, next(16)?, next(2)?);
        // Later versions may add fields.
        let is_known = version != 0xff && (version > 0 || fields.next().is_none());
        (is_known && trace_id != 0 && parent_id != 0).then(|| Self {
            trace_id,
            parent_id: parent_id.try_into().ok(),
            is_sampled: flags & 1 == 1,
            ..Self::root()
        })
    }

    /// Names the span of the request.
    pub(super) fn inject(&self, headers: &mut HeaderMap) {
        let text = format!(
            "00-{:032x}-{:016x}-{:02x}",
            self.trace_id,
            self.span_id,
            u8::from(self.is_sampled)
        );
        headers.extend(HeaderValue::try_from(text).map(|value| (TRACEPARENT, value)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_headers_are_ignored() {
        let parse = |version: &str, trace: u8, flags: &str| {
            let context =
                TraceContext::parse(&format!("{version}-{trace:032x}-{:016x}-{flags}", 7))?;
            Some((context.trace_id, context.parent_id?, context.is_sampled))
        };
        assert_eq!(parse("00", 10, "03"), Some((10, 7, true)));
        assert_eq!(parse("01", 10, "00-more"), Some((10, 7, false)));
        for (version, trace, flags) in [
            ("ff", 1, "01"),
            ("00", 0, "01"),
            ("00", 1, "01-more"),
            ("00", 1, "+1"),
            ("0", 1, "01"),
        ] {
            assert_eq!(parse(version, trace, flags), None);
        }
    }
}
