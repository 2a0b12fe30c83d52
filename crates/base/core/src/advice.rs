use std::fmt;

use crate::interval::Interval;

/// How often a source should publish: the payload of a message on `$demand.TOPIC`.
///
/// Its text is `WINDOW SAMPLES`, followed by `nobody` if no subscriber wants messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Advice {
    /// One message in this many milliseconds is enough. 0 asks for every message.
    pub window_ms: u32,
    /// How many samples a source that batches them should put into one message at most.
    pub samples: u16,
    /// Whether any subscriber wants messages. If not, the source may stop.
    pub is_wanted: bool,
}

impl Advice {
    /// The window for a source that keeps publishing without subscribers.
    const IDLE_MS: u32 = 5_000;

    /// The advice for a topic's shortest interval, with the window scaled by `percent`.
    pub fn new(demand: Interval, percent: u32) -> Self {
        let is_wanted = demand != Interval::PAUSED;
        let millis = if is_wanted { demand.millis() } else { Self::IDLE_MS };
        let samples = match millis {
            0..2_000 => (millis as u16 / 100).clamp(1, 5),
            2_000..Self::IDLE_MS => 10,
            _ => 20,
        };
        Self { window_ms: millis.saturating_mul(percent) / 100, samples, is_wanted }
    }

    /// Reads the text. Ignores unknown words at its end, which later versions may add.
    pub fn parse(payload: &[u8]) -> Option<Self> {
        let mut words = std::str::from_utf8(payload).ok()?.split_ascii_whitespace();
        let (window_ms, samples) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(Self { window_ms, samples, is_wanted: !words.any(|word| word == "nobody") })
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", self.window_ms, self.samples, if self.is_wanted { "" } else { " nobody" })
    }
}
