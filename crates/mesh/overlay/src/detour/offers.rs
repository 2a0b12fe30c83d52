//! How the two ends of a relayed link agree on their carrier.
//!
//! One end names the current carrier and offers those that it is connected to, each with its round trip. The other end
//! adds its own round trips, and answers with its choice. So the comparison needs no trial connections, and the two ends
//! cannot come to different results.

use std::io;
use std::time::Duration;

use futures::{AsyncRead, AsyncReadExt, AsyncWrite};
use sinew_wire::PeerId;
use tokio::time::timeout;

use super::header::{Header, SETUP, send};
use crate::rank::Rank;

/// The most carriers in one exchange.
pub(crate) const OFFERS: usize = 9;

/// A carrier of the same rank must shorten the round trip by this much, and by a fifth.
const LEAST_GAIN: Duration = Duration::from_millis(10);

/// What follows [`Header::Compare`]: a byte for `scouts`, the number of carriers, and for each carrier its key and its
/// round trip, as two bytes of milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Offers {
    /// Whether both ends should connect to more carriers, for the next exchange.
    pub(crate) scouts: bool,
    pub(crate) carriers: Vec<(PeerId, Duration)>,
}

impl Offers {
    /// Sends the offers, and returns the choice.
    pub(crate) async fn ask(
        self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        current: PeerId,
    ) -> io::Result<PeerId> {
        let mut choice = [0; 32];
        let asking = async {
            Header::Compare(current).write(&mut stream).await?;
            send(&mut stream, &self.encode()).await?;
            stream.read_exact(&mut choice).await
        };

        timeout(SETUP, asking).await??;
        Ok(PeerId::from_public_key(choice))
    }

    fn encode(&self) -> Vec<u8> {
        let carriers = &self.carriers[..self.carriers.len().min(OFFERS)];
        let mut bytes = vec![u8::from(self.scouts), carriers.len() as u8];
        for (carrier, rtt) in carriers {
            bytes.extend(carrier.public_key());
            bytes.extend(u16::try_from(rtt.as_millis()).unwrap_or(u16::MAX).to_be_bytes());
        }
        bytes
    }

    pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let reading = async {
            let mut start = [0; 2];
            stream.read_exact(&mut start).await?;

            let mut carriers = Vec::new();
            for _ in 0..OFFERS.min(start[1].into()) {
                let mut entry = [0; 34];
                stream.read_exact(&mut entry).await?;

                let [key @ .., high, low] = entry;
                let rtt = Duration::from_millis(u16::from_be_bytes([high, low]).into());
                carriers.push((PeerId::from_public_key(key), rtt));
            }
            Ok(Self { scouts: start[0] != 0, carriers })
        };
        timeout(SETUP, reading).await?
    }
}

pub(crate) async fn answer(mut stream: impl AsyncWrite + Unpin, choice: PeerId) -> io::Result<()> {
    timeout(SETUP, send(&mut stream, choice.public_key())).await?
}

/// A carrier and the round trip to it, or through it. Better ones are ordered first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Candidate {
    pub(crate) rank: Rank,
    pub(crate) rtt: Duration,
    pub(crate) carrier: PeerId,
}

/// Chooses among the carriers that both ends are connected to. The current one stays, unless another is clearly better.
pub(crate) fn choose(current: PeerId, common: &[Candidate]) -> PeerId {
    let Some(best) = common.iter().min() else { return current };

    let is_as_good = |one: &Candidate| one.rank == best.rank && one.rtt < best.rtt + LEAST_GAIN.max(one.rtt / 5);
    if common.iter().any(|one| one.carrier == current && is_as_good(one)) { current } else { best.carrier }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(byte: u8) -> PeerId {
        PeerId::from_public_key([byte; 32])
    }

    /// Whether the traffic moves from the first carrier to the second. Each is a rank and milliseconds.
    fn moves(from: (Rank, u64), to: (Rank, u64)) -> bool {
        let candidate = |byte, (rank, ms)| Candidate { rank, rtt: Duration::from_millis(ms), carrier: peer(byte) };
        choose(peer(1), &[candidate(1, from), candidate(2, to)]) == peer(2)
    }

    #[test]
    fn the_rank_counts_before_the_round_trip() {
        for (better, worse) in [(Rank::Relay, Rank::Public), (Rank::Public, Rank::Local), (Rank::Local, Rank::Hidden)] {
            assert!(moves((worse, 1), (better, 500)));
            assert!(!moves((better, 500), (worse, 1)));
        }
    }

    #[test]
    fn a_small_gain_moves_nothing() {
        let moves = |from, to| moves((Rank::Public, from), (Rank::Public, to));
        assert!(moves(200, 2) && moves(200, 160) && moves(12, 2));
        assert!(!moves(200, 161) && !moves(11, 2) && !moves(2, 200));
    }

    #[test]
    fn a_carrier_that_an_end_does_not_reach_directly_stays_only_if_there_is_no_other() {
        let other = Candidate { rank: Rank::Hidden, rtt: Duration::from_secs(1), carrier: peer(2) };
        assert_eq!(choose(peer(1), &[other]), peer(2));
        assert_eq!(choose(peer(1), &[]), peer(1));
    }

    #[tokio::test]
    async fn offers_are_a_flag_a_count_and_the_carriers() {
        let offers = Offers { scouts: true, carriers: vec![(peer(7), Duration::from_millis(258))] };
        let bytes = offers.encode();
        assert_eq!(bytes, [[1, 1].as_slice(), &[7; 32], &[1, 2]].concat());
        assert_eq!(Offers::read(&mut bytes.as_slice()).await.unwrap(), offers);
        assert!(Offers::read(&mut &bytes[..35]).await.is_err());
    }
}
