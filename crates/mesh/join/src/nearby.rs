//! When the search for nodes by multicast DNS is over. It takes the time as an argument.

use std::time::{Duration, Instant};

/// A wireless network may lose the first query, and libp2p sends the second after 1 s. NATS clients wait for only 2 s.
const LISTEN_TIME: Duration = Duration::from_millis(1_250);

/// How long the search waits for the nodes that have answered. A firewall may let only their multicast through.
const DIAL_TIME: Duration = Duration::from_secs(8);

/// What a node is waiting for before it trusts that it knows its local network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Search {
    /// The search that began with the node, at this time.
    First(Instant),
    /// The node had found nobody, and met its first member at this time.
    Late(Instant),
    Over,
}

/// What the search has found so far.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Found {
    /// A member has finished its own join, or is one that the seeds or the invite name. It knows the other members.
    pub(crate) informed_member: bool,
    /// A node has answered, and has neither become a member nor been ruled out.
    pub(crate) candidate: bool,
}

impl Search {
    pub(crate) fn after(self, found: Found, now: Instant) -> Self {
        let awaits_candidate = |begun| found.candidate && now < begun + DIAL_TIME;
        let goes_on = match self {
            Self::First(begun) => !found.informed_member && (now < begun + LISTEN_TIME || awaits_candidate(begun)),
            // If the network has only just come up, each of the other nodes has been alone too.
            Self::Late(begun) => awaits_candidate(begun),
            Self::Over => false,
        };

        if goes_on { self } else { Self::Over }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOBODY: Found = Found { informed_member: false, candidate: false };
    const CANDIDATE: Found = Found { informed_member: false, candidate: true };
    const BOTH: Found = Found { informed_member: true, candidate: true };

    #[test]
    fn an_informed_member_ends_the_first_search_and_a_candidate_prolongs_it() {
        let begun = Instant::now();
        let search = Search::First(begun);

        assert_eq!(search.after(BOTH, begun), Search::Over);
        assert_eq!(search.after(NOBODY, begun + Duration::from_secs(1)), search);
        assert_eq!(search.after(NOBODY, begun + LISTEN_TIME), Search::Over);
        assert_eq!(search.after(CANDIDATE, begun + LISTEN_TIME), search);
        assert_eq!(search.after(CANDIDATE, begun + DIAL_TIME), Search::Over);
    }

    #[test]
    fn a_late_search_waits_only_for_candidates() {
        let begun = Instant::now();
        let search = Search::Late(begun);

        assert_eq!(search.after(NOBODY, begun), Search::Over);
        assert_eq!(search.after(BOTH, begun), search);
        assert_eq!(search.after(BOTH, begun + DIAL_TIME), Search::Over);
    }
}
