//! A position in a stream, in the form in which a client holds it: an `ETag`, or the id of an event.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

/// Tells a stream from those that had its name or topics before. The default is that of a stream without predecessors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Incarnation(pub(super) Option<u64>);

impl Incarnation {
    /// The position of one of its messages.
    pub const fn at(self, seq: u64) -> Cursor {
        Cursor { seq, incarnation: self }
    }
}

/// Its text is a sequence number, such as `7`. In a stream that was created again the incarnation follows: `7-12`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    seq: u64,
    incarnation: Incarnation,
}

impl Cursor {
    /// Its sequence number, or `None` if it belongs to another incarnation.
    pub fn seq_in(self, incarnation: Incarnation) -> Option<u64> {
        (self.incarnation == incarnation).then_some(self.seq)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.incarnation.0 {
            Some(incarnation) => write!(f, "{}-{incarnation}", self.seq),
            None => write!(f, "{}", self.seq),
        }
    }
}

impl FromStr for Cursor {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('-') {
            Some((seq, incarnation)) => Ok(Incarnation(Some(incarnation.parse()?)).at(seq.parse()?)),
            None => Ok(Incarnation(None).at(text.parse()?)),
        }
    }
}
