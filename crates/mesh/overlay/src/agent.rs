//! The agent string of the identify protocol: the program's name and a random id of its incarnation.
//!
//! libp2p cannot distinguish a restarted peer from one that opens a second connection. With the id,
//! `Peer::set_incarnation` finds the connections to the previous incarnation.

const SEPARATOR: &str = ";run=";

/// Longer names are cut to this many characters.
const MAX_NAME: usize = 64;

/// `name;run=1f`.
pub(crate) fn join(name: &str, incarnation: u64) -> String {
    let name: String = name.chars().take(MAX_NAME).collect();
    format!("{name}{SEPARATOR}{incarnation:x}")
}

/// Splits an agent string into name and incarnation. Other libp2p programs send no incarnation.
pub(crate) fn split(agent: &str) -> (&str, Option<u64>) {
    let parsed = agent.rsplit_once(SEPARATOR).map(|(name, id)| (name, u64::from_str_radix(id, 16)));
    if let Some((name, Ok(id))) = parsed { (name, Some(id)) } else { (agent, None) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip() {
        for name in ["sinew/1.2.3", "", "a;run=b", "ä"] {
            assert_eq!(split(&join(name, u64::MAX)), (name, Some(u64::MAX)));
        }
        assert_eq!(join(&"x".repeat(100), 0).len(), MAX_NAME + SEPARATOR.len() + 1);
    }

    #[test]
    fn other_programs_have_no_incarnation() {
        for agent in ["", "rust-libp2p/0.57", "a;run=", "a;run=xyz", "a;run=11112222333344445"] {
            assert_eq!(split(agent), (agent, None));
        }
    }
}
