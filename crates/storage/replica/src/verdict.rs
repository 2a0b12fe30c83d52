//! Decides which log is the realm's. Every node applies the same rule to the same tags, so none has to ask another.

use crate::network::{LogId, Peer, names};
use crate::notice::{Claim, Notice, Standing};
use crate::seen::Seen;

/// The tags of the other members.
#[derive(Debug, Default)]
pub(crate) struct Tags {
    /// Includes the members that have failed.
    pub(crate) replicas: Vec<(Peer, LogId)>,
    /// Those of the members that are up.
    pub(crate) notices: Vec<(Peer, Notice)>,
}

impl Tags {
    pub(crate) fn notice_of(&self, peer: &Peer) -> Option<&Notice> {
        self.notices.iter().find(|(other, _)| other.node == peer.node).map(|(_, notice)| notice)
    }

    /// One notice for each replica that is up.
    fn present(&self) -> impl Iterator<Item = Notice> {
        self.replicas.iter().filter(|(peer, _)| peer.up).map(|(peer, id)| {
            let sent = self.notice_of(peer).filter(|notice| notice.claim.log == id.log);
            sent.cloned().unwrap_or_else(|| {
                let voters = self.replicas.iter().filter(|(_, other)| other.log == id.log).count() as u8;
                Notice::new(Claim { log: id.log, standing: Standing::Unknown, voters })
            })
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Verdict {
    /// The other replicas of this node's log, or of the realm's if this node has none.
    pub(crate) replicas: Vec<(Peer, LogId)>,
    /// The nodes of the realm's log, if this node's replica belongs to another one.
    pub(crate) beaten_by: Option<String>,
    /// The running nodes with a log that has lost.
    pub(crate) losers: Option<String>,
    /// Where the realm's log was, if none of its replicas is up.
    pub(crate) last_on: Option<String>,
}

/// Also brings `seen` up to date. `own` is the claim of this node's replica.
pub(crate) fn judge(seen: &mut Seen, own: Option<Claim>, tags: &Tags) -> Verdict {
    let own_notice = own.map(|claim| Notice { lost: seen.lost, ..Notice::new(claim) });
    let present: Vec<_> = tags.present().chain(own_notice).collect();
    let is_present = |log| present.iter().any(|notice| notice.claim.log == log);
    // A guest's word does not count, or a laptop could declare the realm's store lost.
    let is_lost =
        |log| present.iter().any(|notice| notice.lost == Some(log) && notice.claim.standing == Standing::Host);
    let best = present.iter().max_by_key(|notice| (!is_lost(notice.claim.log), notice.claim.rank()));
    let is_vacant = best.is_none_or(|best| best.yields || best.claim.standing == Standing::Guest);

    // An outage of the winner makes no other log the realm's.
    let is_awaited = |claim: &Claim| !is_present(claim.log) && !is_lost(claim.log) && seen.lost != Some(claim.log);
    let has_nodes = |claim: &Claim| seen.replicas.iter().any(|(_, id)| id.log == claim.log);
    let remembered = seen.winner.filter(|claim| is_awaited(claim) && has_nodes(claim) && (is_vacant || own.is_some()));

    // What others remember is not kept, so that it ends when they forget it.
    let mut notices = tags.notices.iter().map(|(_, notice)| notice).filter(|_| is_vacant && remembered.is_none());
    let hearsay = notices.find(|notice| notice.last_on.is_some() && is_awaited(&notice.claim));

    seen.winner = remembered.or_else(|| best.map(|best| best.claim).filter(|_| hearsay.is_none()));
    let winner = hearsay.map(|notice| notice.claim).or(seen.winner).map(|claim| claim.log);
    seen.lost.take_if(|lost| Some(*lost) == winner);
    update_replicas(seen, winner, tags);

    let is_up = winner.is_some_and(is_present);
    let nodes = names(seen.replicas.iter().map(|(peer, _)| peer)).or_else(|| hearsay?.last_on.clone());
    let defeated = own.map(|claim| claim.log).filter(|log| Some(*log) != winner);
    let losers = tags.replicas.iter().filter(|(peer, id)| peer.up && Some(id.log) != winner);
    Verdict {
        replicas: match defeated {
            Some(log) => tags.replicas.iter().filter(|(_, id)| id.log == log).cloned().collect(),
            None => seen.replicas.clone(),
        },
        beaten_by: defeated.map(|_| nodes.clone().unwrap_or_default()),
        losers: names(losers.map(|(peer, _)| peer)),
        last_on: nodes.filter(|_| !is_up),
    }
}

/// The last replicas still count after all of them have left the realm.
fn update_replicas(seen: &mut Seen, winner: Option<u64>, tags: &Tags) {
    let lost = seen.lost;
    let counts = |id: &LogId| winner.is_none_or(|log| log == id.log) && lost != Some(id.log);
    let tagged: Vec<_> = tags.replicas.iter().filter(|(_, id)| counts(id)).cloned().collect();

    if tagged.is_empty() {
        seen.replicas.retain(|(_, id)| counts(id));
        seen.replicas.iter_mut().for_each(|(peer, _)| peer.up = false);
    } else {
        seen.replicas = tagged;
    }
}

#[cfg(test)]
mod tests {
    use sinew_wire::PeerId;

    use super::Standing::{Guest, Host};
    use super::*;

    fn notice(log: u64, standing: Standing, voters: u8) -> Notice {
        Notice::new(Claim { log, standing, voters })
    }

    fn tags(notice: &Notice) -> Tags {
        let log = notice.claim.log;
        let peer = Peer { node: PeerId::from_public_key([log as u8; 32]), name: format!("n{log}"), up: true };
        Tags { replicas: vec![(peer.clone(), LogId { log, generation: 1 })], notices: vec![(peer, notice.clone())] }
    }

    fn loses(own: &Notice, other: &Notice) -> bool {
        judge(&mut Seen { lost: own.lost, ..Seen::default() }, Some(own.claim), &tags(other)).beaten_by.is_some()
    }

    #[test]
    fn both_sides_name_the_same_winner() {
        for (winner, loser) in [
            (notice(2, Host, 1), notice(1, Guest, 3)),
            (notice(2, Host, 3), notice(1, Host, 1)),
            (notice(1, Guest, 1), notice(2, Guest, 1)),
            (Notice { lost: Some(1), ..notice(2, Host, 1) }, notice(1, Host, 3)),
            (notice(2, Host, 1), Notice { lost: Some(2), ..notice(1, Guest, 1) }),
        ] {
            assert!(loses(&loser, &winner) && !loses(&winner, &loser), "{winner:?} against {loser:?}");
        }
    }

    #[test]
    fn a_guest_does_not_take_the_place_of_a_store_that_is_down() {
        let mut seen = Seen::default();
        judge(&mut seen, None, &tags(&notice(2, Host, 1)));
        let guest = tags(&notice(1, Guest, 1));
        assert_eq!(judge(&mut seen, None, &guest).last_on.as_deref(), Some("n2"));

        seen.lost = Some(2);
        assert_eq!(judge(&mut seen, None, &guest).replicas, guest.replicas);
    }
}
