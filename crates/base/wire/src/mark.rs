//! The marks of payloads, as `docs/reference/values.md` specifies them.

use crate::Headers;

const TEXT_HEADER: &str = "Sinew-Text";

/// How many bytes at the start of a payload may prove that it is not text.
const EXAMINED: usize = 32;

/// What a payload is, where its bytes alone are ambiguous. An item of a stream has its mark in its
/// [flags](crate::call::DataFlags::mark), and any other payload in a header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Mark {
    /// Text that is empty, or could be taken for JSON.
    Text = 1,
    /// Bytes that could be taken for text.
    Bytes = 2,
    /// A JSON string or `null`. An empty payload counts as `null`.
    Json = 3,
    /// JSON that contains bytes as Base64.
    Base64 = 4,
    /// JSON that contains bytes as UTF-8.
    Utf8 = 5,
    /// JSON that contains bytes in both forms.
    Mixed = 6,
    /// A value with [arrays](crate::arrays). Only for a peer that [reads them](crate::Features::ARRAYS).
    Arrays = 7,
}

impl Mark {
    /// The header of every mark but [`Mark::Text`]. Its value is the mark's [name](Self::name).
    pub const HEADER: &str = "Sinew-Kind";

    const ALL: [Self; 7] = [Self::Text, Self::Bytes, Self::Json, Self::Base64, Self::Utf8, Self::Mixed, Self::Arrays];

    /// The mark in these headers.
    pub fn of(headers: Headers<'_>) -> Option<Self> {
        if headers.get(TEXT_HEADER).is_some() {
            return Some(Self::Text);
        }
        Self::named(headers.get(Self::HEADER)?)
    }

    /// The mark with this [name](Self::name).
    pub fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|mark| mark.name().as_bytes() == name)
    }

    pub(crate) fn numbered(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|mark| *mark as u8 == number)
    }

    /// The mark that this text needs.
    pub fn for_text(text: &str) -> Option<Self> {
        let start = text.trim_start_matches(|first: char| first.is_whitespace() || first == '\u{feff}');

        // Python takes a leading zero byte for the start of JSON in UTF-16.
        let is_like_json = matches!(start.as_bytes(), [b'"' | b'[' | b'{' | b'-' | b'0'..=b'9' | 0, ..])
            || matches!(start.trim_end(), "true" | "false" | "null" | "NaN" | "Infinity");
        (is_like_json || text.is_empty()).then_some(Self::Text)
    }

    /// The mark that these bytes need.
    pub fn for_bytes(bytes: &[u8]) -> Option<Self> {
        let start = &bytes[..bytes.len().min(EXAMINED)];
        let is_binary = str::from_utf8(start).is_err_and(|error| error.error_len().is_some());
        (!is_binary).then_some(Self::Bytes)
    }

    /// The mark that this JSON needs, if it contains no bytes.
    pub const fn for_json(json: &[u8]) -> Option<Self> {
        if matches!(json, [b'"' | b'n', ..]) { Some(Self::Json) } else { None }
    }

    /// Its name in the specification.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Bytes => "bytes",
            Self::Json => "json",
            Self::Base64 => "base64",
            Self::Utf8 => "utf8",
            Self::Mixed => "mixed",
            Self::Arrays => "arrays",
        }
    }

    /// The key and the value of its header.
    pub const fn header(self) -> (&'static str, &'static str) {
        match self {
            Self::Text => (TEXT_HEADER, "1"),
            _ => (Self::HEADER, self.name()),
        }
    }

    /// Its header, encoded.
    pub const fn encoded(self) -> &'static [u8] {
        match self {
            Self::Text => b"\x0a\x01\0Sinew-Text1",
            Self::Bytes => b"\x0a\x05\0Sinew-Kindbytes",
            Self::Json => b"\x0a\x04\0Sinew-Kindjson",
            Self::Base64 => b"\x0a\x06\0Sinew-Kindbase64",
            Self::Utf8 => b"\x0a\x04\0Sinew-Kindutf8",
            Self::Mixed => b"\x0a\x05\0Sinew-Kindmixed",
            Self::Arrays => b"\x0a\x06\0Sinew-Kindarrays",
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::call::DataFlags;

    #[test]
    fn a_mark_comes_back_from_its_header_and_its_flags() {
        for mark in Mark::ALL {
            let (key, value) = mark.header();
            let headers = Headers::decode(mark.encoded()).unwrap();
            assert_eq!(headers.iter().collect::<Vec<_>>(), [(key, value.as_bytes())]);
            assert_eq!(Mark::of(headers), Some(mark));

            let flags = DataFlags::END_ITEM.marked(Some(mark));
            assert_eq!((flags.mark(), flags.marked(None)), (Some(mark), DataFlags::END_ITEM));
        }
    }

    proptest! {
        #[test]
        fn text_that_is_json_has_a_mark(text in r#"[ \n]?("[a-c]*"|[-0-9.e]{1,4}|\[\]|\{\}|true|null|nul|[a-z]{0,3})[ \n]?"#) {
            let is_json = serde_json::from_str::<serde_json::Value>(&text).is_ok();
            prop_assert!(!is_json || Mark::for_text(&text).is_some());
        }

        #[test]
        fn bytes_that_are_text_have_a_mark(text in ".{0,40}") {
            prop_assert_eq!(Mark::for_bytes(text.as_bytes()), Some(Mark::Bytes));
        }
    }
}
