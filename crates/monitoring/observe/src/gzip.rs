//! A gzip stream (RFC 1952) put together from pieces that are compressed once and shared by many streams.
//!
//! No piece refers to another, and each ends on a byte boundary. So a stream may begin with any piece and skip any.

use std::io::Write;

use bytes::Bytes;
use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};

/// Deflate; no file name, time or operating system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// An empty block that is marked as the last one.
const LAST_BLOCK: [u8; 2] = [3, 0];

/// Bytes of a response body, in both encodings.
#[derive(Debug, Default)]
pub(crate) struct Piece {
    plain: Bytes,
    deflated: Bytes,
    checksum: Crc,
}

impl Piece {
    pub(crate) fn new(plain: Bytes) -> Self {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&plain).and_then(|()| encoder.flush()).expect("a Vec takes every write");
        let mut checksum = Crc::new();
        checksum.update(&plain);
        // Taken before the encoder is dropped, which would append a last block.
        Self { plain, deflated: std::mem::take(encoder.get_mut()).into(), checksum }
    }
}

/// The content encoding of one response.
#[derive(Debug)]
pub(crate) enum Encoding {
    Plain,
    /// With the checksum of the pieces so far.
    Gzip(Crc),
}

impl Encoding {
    /// Gzip if the `Accept-Encoding` header names it with a weight above zero.
    pub(crate) fn accepted(header: &str) -> Self {
        let is_zero = |weight: &str| weight.split_once('=').is_some_and(|(_, q)| q.trim().parse() == Ok(0.0_f32));
        let accepts = header.split(',').any(|coding| {
            let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
            name.trim().eq_ignore_ascii_case("gzip") && !is_zero(weight)
        });
        if accepts { Self::Gzip(Crc::new()) } else { Self::Plain }
    }

    /// The start of the body, up to the end of its first piece.
    pub(crate) fn begin(&mut self, piece: &Piece) -> Bytes {
        match self {
            Self::Plain => self.append(piece),
            Self::Gzip(_) => [&HEADER[..], &self.append(piece)].concat().into(),
        }
    }

    pub(crate) fn append(&mut self, piece: &Piece) -> Bytes {
        let Self::Gzip(checksum) = self else { return piece.plain.clone() };
        checksum.combine(&piece.checksum);
        piece.deflated.clone()
    }

    /// The trailer that ends the body.
    pub(crate) fn finish(self) -> Option<Bytes> {
        let Self::Gzip(checksum) = self else { return None };
        Some([&LAST_BLOCK[..], &checksum.sum().to_le_bytes(), &checksum.amount().to_le_bytes()].concat().into())
    }
}

#[cfg(test)]
mod tests {
    use flate2::write::GzDecoder;

    use super::*;

    #[test]
    fn any_choice_of_pieces_is_a_stream_that_can_be_read_piece_by_piece() {
        let text = |count: usize| (0..count).map(|n| format!("{{\"n\":{}}}", n * n)).collect::<String>();
        let pieces = [1, 100, 50_000, 100].map(|count| Piece::new(text(count).into()));
        for chosen in [&[0][..], &[0, 1, 2, 3], &[2, 2], &[3, 1]] {
            let (mut encoding, mut decoder) = (Encoding::accepted("gzip"), GzDecoder::new(Vec::new()));
            for (place, piece) in chosen.iter().map(|n| &pieces[*n]).enumerate() {
                let bytes = if place == 0 { encoding.begin(piece) } else { encoding.append(piece) };
                decoder.write_all(&bytes).and_then(|()| decoder.flush()).expect("is gzip");
                assert!(std::mem::take(decoder.get_mut()) == piece.plain, "piece {place} of {chosen:?}");
            }
            decoder.write_all(&encoding.finish().expect("has a trailer")).expect("is gzip");
            assert_eq!(decoder.finish().expect("the checksum is right"), b"");
        }
    }

    #[test]
    fn only_a_client_that_asks_for_gzip_gets_it() {
        for header in ["gzip", "gzip, deflate, br, zstd", "br;q=1, GZIP ; q=0.5"] {
            assert!(matches!(Encoding::accepted(header), Encoding::Gzip(_)), "{header}");
        }
        for header in ["", "identity", "br", "gzip;q=0", "br, gzip; q=0.000"] {
            assert!(matches!(Encoding::accepted(header), Encoding::Plain), "{header}");
        }
    }
}
