//! The trace and span ids of a call. They are taken from the client's `traceparent` header (W3C
//! Trace Context), or generated if there is none.

use std::fmt;

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::replica::TraceContext;

static PARENT: HeaderName = HeaderName::from_static("traceparent");

/// The flag "sampled".
const SAMPLED: u8 = 1;

/// The ids of a call, or of a part of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceIds {
    pub trace: [u8; 16],
    /// The parent span. `None` if the trace begins here, or if the client does not export its own
    /// span, which the collector would then never receive.
    pub parent: Option<[u8; 8]>,
    pub span: [u8; 8],
    /// Whether spans are exported. If not, the trace id appears only in the log.
    pub is_sampled: bool,
}

impl TraceIds {
    /// Returns the ids for a call that has a valid `traceparent` header.
    pub fn of_client(metadata: &HeaderMap) -> Option<Self> {
        metadata.get(&PARENT).and_then(parse)
    }

    /// A trace that begins here.
    pub fn new(is_sampled: bool) -> Self {
        Self { trace: rand::random(), parent: None, span: rand::random(), is_sampled }
    }

    /// A span below this one.
    pub fn child(&self) -> Self {
        Self { parent: Some(self.span), span: rand::random(), ..*self }
    }

    /// Encodes the ids for the raft log, where they accompany the call's command: 16 bytes of trace
    /// id, 8 bytes of span id, and the flags.
    pub fn context(&self) -> TraceContext {
        let mut bytes = [0; 25];
        bytes[..16].copy_from_slice(&self.trace);
        bytes[16..24].copy_from_slice(&self.span);
        bytes[24] = u8::from(self.is_sampled);
        TraceContext(bytes)
    }
}

/// The ids of the call that proposed the command with this context. The parent of the call's span
/// is not known here.
impl From<TraceContext> for TraceIds {
    fn from(TraceContext(bytes): TraceContext) -> Self {
        let mut trace = [0; 16];
        let mut span = [0; 8];
        trace.copy_from_slice(&bytes[..16]);
        span.copy_from_slice(&bytes[16..24]);
        let [.., flags] = bytes;
        Self { trace, parent: None, span, is_sampled: flags & SAMPLED != 0 }
    }
}

/// The trace id as the client sent it: 32 hexadecimal digits.
impl fmt::Display for TraceIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.trace.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Parses `VERSION-TRACE-PARENT-FLAGS`, in lower-case hexadecimal. Versions after 0 may have more
/// fields. Returns `None` for an invalid header, which is then ignored.
fn parse(header: &HeaderValue) -> Option<TraceIds> {
    let mut fields = header.as_bytes().split(|byte| *byte == b'-');
    let [version] = digits(fields.next()?)?;
    let trace: [u8; 16] = digits(fields.next()?)?;
    let parent: [u8; 8] = digits(fields.next()?)?;
    let [flags] = digits(fields.next()?)?;
    let has_more = fields.next().is_some();
    let is_valid_version = version != 0xff && (version > 0 || !has_more);
    let are_ids_nonzero = trace != [0; 16] && parent != [0; 8];
    let is_sampled = flags & SAMPLED != 0;
    (is_valid_version && are_ids_nonzero).then(|| TraceIds {
        trace,
        parent: is_sampled.then_some(parent),
        span: rand::random(),
        is_sampled,
    })
}

/// Decodes exactly `N` bytes from lower-case hexadecimal.
fn digits<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    let (pairs, rest) = text.as_chunks::<2>();
    let mut bytes = [0; N];
    if pairs.len() != N || !rest.is_empty() {
        return None;
    }
    for (byte, [high, low]) in bytes.iter_mut().zip(pairs) {
        *byte = digit(*high)? << 4 | digit(*low)?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
    const SPAN: &str = "b7ad6b7169203331";

    fn ids(header: &str) -> Option<TraceIds> {
        let header = HeaderValue::from_str(header).unwrap();
        TraceIds::of_client(&HeaderMap::from_iter([(PARENT.clone(), header)]))
    }

    #[test]
    fn a_client_names_its_trace_and_its_span() {
        let ids_of = |header: String| ids(&header).unwrap();
        let sampled = ids_of(format!("00-{TRACE}-{SPAN}-01"));
        assert_eq!((sampled.to_string(), sampled.is_sampled), (TRACE.to_owned(), true));
        assert_eq!(sampled.parent, Some([0xb7, 0xad, 0x6b, 0x71, 0x69, 0x20, 0x33, 0x31]));
        let other = ids_of(format!("00-{TRACE}-{SPAN}-00"));
        assert_eq!((other.trace, other.parent), (sampled.trace, None), "its span is not exported");
        assert!(!other.is_sampled);
        assert!(ids_of(format!("01-{TRACE}-{SPAN}-03-more")).is_sampled, "a later version");
    }

    #[test]
    fn a_context_in_the_log_names_the_span_of_the_call() {
        let call = ids(&format!("00-{TRACE}-{SPAN}-01")).unwrap();
        let in_log = TraceIds::from(call.context());
        assert_eq!(in_log, TraceIds { parent: None, ..call });
        assert_eq!(in_log.child().parent, Some(call.span));
    }

    #[test]
    fn a_broken_header_counts_as_none() {
        let zeros = ["0".repeat(32), "0".repeat(16)];
        for header in [
            "",
            "00",
            "-".repeat(60_000).as_str(),
            &format!("ff-{TRACE}-{SPAN}-01"),
            &format!("00-{TRACE}-{SPAN}-01-more"),
            &format!("00-{}-{SPAN}-01", zeros[0]),
            &format!("00-{TRACE}-{}-01", zeros[1]),
            &format!("00-{}-{SPAN}-01", TRACE.to_uppercase()),
            &format!("00-{TRACE}-{SPAN}0-01"),
            &format!("00-{TRACE}-{SPAN}"),
        ] {
            assert_eq!(ids(header), None, "{header:.60}");
        }
    }
}
