use bytes::BytesMut;

use crate::{Headers, encode_header};

/// A node's resource usage over the last ten seconds. `None` means not reported.
///
/// The encoding of [`State`](super::State) can't be extended, so each figure is sent as a header of the same message.
/// Receivers ignore unknown headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Thousandths of a processor that its process used.
    pub cpu_millis: Option<u64>,
    /// Thousandths of a processor that its threads waited for.
    pub cpu_wait_millis: Option<u64>,
    /// Thousandths of a processor that its process may use.
    pub cpu_limit_millis: Option<u64>,
    /// Utilisation of its runtime's workers, in thousandths.
    pub busy_permille: Option<u64>,
    /// The longest time that a ready task waited for a worker, in microseconds.
    pub wait_us: Option<u64>,
    /// Bytes of memory that its process may use.
    pub memory_limit: Option<u64>,
    /// Log lines that it could not write, since its start.
    pub log_lost: Option<u64>,
}

impl Usage {
    /// The names of the headers, in the order of the fields.
    const KEYS: [&str; 7] = ["cpu", "cpu_wait", "cpu_limit", "busy", "wait", "memory_limit", "log_lost"];

    /// As encoded [`Headers`], about 130 bytes.
    pub fn encode(&self) -> BytesMut {
        let Self { cpu_millis, cpu_wait_millis, cpu_limit_millis, busy_permille, wait_us, memory_limit, log_lost } =
            *self;
        let mut headers = BytesMut::new();
        let figures = [cpu_millis, cpu_wait_millis, cpu_limit_millis, busy_permille, wait_us, memory_limit, log_lost];
        for (key, figure) in Self::KEYS.into_iter().zip(figures) {
            if let Some(figure) = figure {
                encode_header(key, &figure.to_le_bytes(), &mut headers).expect("a few short headers fit");
            }
        }
        headers
    }

    /// Reads the figures from a state message's headers.
    pub fn from_headers(headers: Headers<'_>) -> Self {
        let figure = |key| headers.get(key)?.try_into().ok().map(u64::from_le_bytes);
        let [cpu_millis, cpu_wait_millis, cpu_limit_millis, busy_permille, wait_us, memory_limit, log_lost] =
            Self::KEYS.map(figure);
        Self { cpu_millis, cpu_wait_millis, cpu_limit_millis, busy_permille, wait_us, memory_limit, log_lost }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: Usage = Usage {
        cpu_millis: Some(1_500),
        cpu_wait_millis: Some(40),
        cpu_limit_millis: Some(2_000),
        busy_permille: Some(870),
        wait_us: Some(0),
        memory_limit: Some(1 << 40),
        log_lost: Some(3),
    };

    fn read(bytes: &[u8]) -> Usage {
        Usage::from_headers(Headers::decode(bytes).expect("headers"))
    }

    #[test]
    fn reported_figures_round_trip_and_the_rest_are_none() {
        assert_eq!(read(&ALL.encode()), ALL);
        assert_eq!(read(&[]), Usage::default());
        let some = Usage { wait_us: None, memory_limit: None, ..ALL };
        assert_eq!(read(&some.encode()), some);
    }

    #[test]
    fn unknown_or_malformed_figures_are_ignored() {
        let mut headers = BytesMut::new();
        encode_header("gpu", b"many", &mut headers).expect("fits");
        encode_header("busy", b"very", &mut headers).expect("fits");
        headers.extend_from_slice(&Usage { busy_permille: None, ..ALL }.encode());
        assert_eq!(read(&headers), Usage { busy_permille: None, ..ALL });
    }

    #[test]
    fn the_bytes_stay_as_they_are() {
        let one = Usage { busy_permille: Some(258), ..Usage::default() };
        assert_eq!(one.encode()[..], *b"\x04\x08\x00busy\x02\x01\0\0\0\0\0\0");
    }
}
