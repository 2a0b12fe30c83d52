//! Trace context, as headers of messages and calls carry it: [W3C Trace Context](https://www.w3.org/TR/trace-context/),
//! `00-<32 hex>-<16 hex>-<2 hex>`.

use std::fmt;

use crate::Headers;

/// The header that carries it.
pub const TRACEPARENT: &str = "traceparent";

/// Length of a version 00 header value. Later versions start with the same fields.
const LEN: usize = 55;

/// A position in a distributed trace.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TraceContext {
    /// The trace id, never zero.
    pub trace: [u8; 16],
    /// The id of the parent span, never zero.
    pub span: [u8; 8],
    /// Bit 0 means that the trace is sampled.
    pub flags: u8,
}

impl TraceContext {
    /// Parses the header value. Returns `None` if it is invalid.
    pub fn parse(value: &[u8]) -> Option<Self> {
        let (text, after) = value.split_at_checked(LEN)?;
        let version = hex::<1>(&text[..2])?[0];
        let is_whole = if version == 0 { after.is_empty() } else { after.is_empty() || after[0] == b'-' };
        if version == u8::MAX || !is_whole || [text[2], text[35], text[52]] != *b"---" {
            return None;
        }
        // For later versions, only the sampled flag is defined.
        let known = if version == 0 { u8::MAX } else { 1 };
        let flags = hex::<1>(&text[53..])?[0] & known;
        let context = Self { trace: hex(&text[3..35])?, span: hex(&text[36..52])?, flags };
        (context.trace != [0; 16] && context.span != [0; 8]).then_some(context)
    }

    /// The context in these headers, if the trace is sampled.
    pub fn sampled(headers: &Headers<'_>) -> Option<Self> {
        Self::parse(headers.get(TRACEPARENT)?).filter(|context| context.flags & 1 == 1)
    }
}

/// The value of the header.
impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (trace, span) = (u128::from_be_bytes(self.trace), u64::from_be_bytes(self.span));
        write!(f, "00-{trace:032x}-{span:016x}-{:02x}", self.flags)
    }
}

impl fmt::Debug for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TraceContext({self})")
    }
}

/// Sets the parent span in the copy of `headers` that starts at `frame[at]`, and returns the new length of the headers.
/// A later version is rewritten as version 00, as the standard requires. Headers without a context stay unchanged.
pub(crate) fn set_parent(headers: &Headers<'_>, frame: &mut Vec<u8>, at: usize, span: [u8; 8]) -> usize {
    let len = headers.as_bytes().len();
    let context = headers.position(TRACEPARENT).and_then(|range| {
        let context = TraceContext::parse(headers.as_bytes().get(range.clone())?)?;
        Some((at + range.start..at + range.end, context))
    });
    let Some((range, context)) = context.filter(|(range, _)| range.end <= frame.len()) else { return len };
    let value = TraceContext { span, ..context }.to_string();
    let shorter = range.len().saturating_sub(value.len());
    // The value's length precedes the key.
    let len_at = range.start - TRACEPARENT.len() - 2;
    frame[len_at..len_at + 2].copy_from_slice(&(value.len() as u16).to_le_bytes());
    frame.splice(range, value.into_bytes());
    len - shorter
}

/// Decodes exactly `N` bytes of lower-case hexadecimal.
fn hex<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    if text.len() != 2 * N {
        return None;
    }
    for (byte, digits) in bytes.iter_mut().zip(text.chunks_exact(2)) {
        *byte = nibble(digits[0])? << 4 | nibble(digits[1])?;
    }
    Some(bytes)
}

const fn nibble(digit: u8) -> Option<u8> {
    match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use proptest::prelude::*;

    use super::*;
    use crate::encode_header;

    const EXAMPLE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn the_example_of_the_standard_is_read_and_written() {
        let context = TraceContext::parse(EXAMPLE.as_bytes()).expect("it is one");
        assert_eq!((context.trace[0], context.span[7], context.flags), (0x4b, 0xb7, 1));
        assert_eq!(context.to_string(), EXAMPLE);
    }

    #[test]
    fn invalid_values_are_rejected() {
        let later = EXAMPLE.replacen("00", "cc", 1);
        let unknown_flags = format!("{}ff", &later[..53]);
        assert_eq!(TraceContext::parse(unknown_flags.as_bytes()), TraceContext::parse(EXAMPLE.as_bytes()));
        assert!(TraceContext::parse(format!("{later}-what-comes").as_bytes()).is_some());
        for wrong in [
            String::new(),
            EXAMPLE[..54].to_owned(),
            format!("{EXAMPLE}-"),
            format!("{later}x"),
            EXAMPLE.replacen("00", "ff", 1),
            EXAMPLE.to_uppercase(),
            EXAMPLE.replace('-', "_"),
            EXAMPLE.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
            EXAMPLE.replace("00f067aa0ba902b7", &"0".repeat(16)),
            EXAMPLE.replace("4bf9", "äf"),
        ] {
            assert_eq!(TraceContext::parse(wrong.as_bytes()), None, "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn round_trip(trace in 1..u128::MAX, span in 1..u64::MAX, flags: u8) {
            let context = TraceContext { trace: trace.to_be_bytes(), span: span.to_be_bytes(), flags };
            prop_assert_eq!(TraceContext::parse(context.to_string().as_bytes()), Some(context));
        }

        #[test]
        fn any_bytes_are_read_without_panic(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let _read = TraceContext::parse(&bytes);
        }

        #[test]
        fn another_parent_changes_nothing_else(
            before in proptest::collection::vec(("[a-s]{1,9}", proptest::collection::vec(any::<u8>(), 0..20)), 0..4),
            rest in proptest::collection::vec(any::<u8>(), 0..20),
            later in proptest::option::of("(-[a-z]{0,9})?"),
            span in 1..u64::MAX,
        ) {
            let sent = later.map_or_else(|| EXAMPLE.to_owned(), |more| format!("cc{}{more}", &EXAMPLE[2..]));
            let mut block = BytesMut::new();
            for (key, value) in &before {
                encode_header(key, value, &mut block).expect("it fits");
            }
            encode_header(TRACEPARENT, sent.as_bytes(), &mut block).expect("it fits");
            encode_header("z", b"last", &mut block).expect("it fits");
            let mut frame = rest.clone();
            frame.extend_from_slice(&block);
            frame.extend_from_slice(&rest);
            let headers = Headers::decode(&block).expect("they are");
            let len = set_parent(&headers, &mut frame, rest.len(), span.to_be_bytes());
            prop_assert!(frame.starts_with(&rest) && frame[rest.len() + len..] == rest);
            let changed = Headers::decode(&frame[rest.len()..rest.len() + len]).expect("still headers");
            let expected = format!("{}{span:016x}{}", &EXAMPLE[..36], &EXAMPLE[52..]);
            prop_assert_eq!(changed.get(TRACEPARENT), Some(expected.as_bytes()));
            prop_assert_eq!(changed.get("z"), Some(&b"last"[..]));
            prop_assert!(changed.iter().map(|(key, value)| (key, value.to_vec())).take(before.len())
                .eq(before.iter().map(|(key, value)| (key.as_str(), value.clone()))));
        }
    }
}
