//! Which node of a leaf dials the hub. Each candidate shows its standing in its record.
//!
//! Two nodes may dial at once, for example when they start. That does no harm, because the hub admits only one.

use std::fmt;
use std::str::FromStr;

use sinew_wire::PeerId;

/// The most uplinks from a realm to the root of its tree. Their keys must fit into a tag of a node's record.
pub const MAX_DEPTH: usize = 12;

/// What a candidate is doing. Of two nodes that hold the uplink, the one with the greater state keeps it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// It waits for the holder to fail.
    Standby,
    /// It holds the uplink, and has not reached the hub for [`crate::WAIT_TIME`].
    Offline,
    /// It has just taken the uplink.
    Connecting,
    /// It has just lost its connection, and can resume its session.
    Reconnecting,
    /// It is connected.
    Up,
}

impl State {
    const ALL: [Self; 5] = [Self::Standby, Self::Offline, Self::Connecting, Self::Reconnecting, Self::Up];

    /// Its name in records and listings.
    pub const fn as_str(self) -> &'static str {
        ["standby", "offline", "connecting", "reconnecting", "up"][self as usize]
    }

    /// What the node `own` in this state should do, given the other candidates that are up.
    pub fn duty(self, own: PeerId, others: &[(PeerId, Self)]) -> Duty {
        let outranks = |&(node, state): &(PeerId, Self)| state > self || (state == self && node < own);
        match others.iter().map(|(_, state)| *state).max() {
            _ if self == Self::Up || !others.iter().any(outranks) => Duty::Hold,
            Some(Self::Offline) if self == Self::Standby => Duty::Probe,
            _ => Duty::Wait,
        }
    }
}

/// What a candidate should do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duty {
    /// Dial the hub, or stay connected.
    Hold,
    /// Take over if this node reaches the hub and the holder still does not.
    Probe,
    /// Leave it to another node.
    Wait,
}

/// The tag of a candidate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    /// What it is doing.
    pub state: State,
    /// The start of the realm's uplink key, and of those above it as far as they are known.
    pub keys: Vec<u64>,
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.state.as_str())?;
        self.keys.iter().try_for_each(|key| write!(f, " {key:x}"))
    }
}

impl FromStr for Standing {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut words = text.split(' ');
        let state =
            words.next().and_then(|word| State::ALL.into_iter().find(|state| state.as_str() == word)).ok_or(())?;
        Ok(Self { state, keys: words.map_while(|key| u64::from_str_radix(key, 16).ok()).collect() })
    }
}
