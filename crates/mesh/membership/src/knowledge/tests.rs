use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use super::answers::STUCK;
use super::*;

const MISSING: u64 = 900;
const HOURS: u64 = 36_000;

fn id(number: u8) -> PeerId {
    PeerId::from_public_key([number; 32])
}

fn daemon() -> Traits {
    Traits { key: KeyStorage::Saved, ..Traits::default() }
}

fn script() -> Traits {
    Traits { key: KeyStorage::Unsaved, has_only_own_clients: true, ..Traits::default() }
}

/// The knowledge of node 0, and its clock.
struct Node {
    knowledge: Knowledge,
    now: Instant,
    probes: Probes,
}

impl Node {
    #[expect(clippy::disallowed_methods, reason = "any start will do")]
    fn new(is_embedded: bool) -> Self {
        let mut knowledge = Knowledge::new(id(0));
        knowledge.start(Duration::from_secs(MISSING), is_embedded);
        Self { knowledge, now: Instant::now(), probes: Probes::default() }
    }

    /// A node that has met the members 1 and up.
    fn among(members: &[Traits], is_embedded: bool) -> Self {
        let mut node = Self::new(is_embedded);
        (1..).zip(members).for_each(|(number, traits)| node.meet(number, traits.clone()));
        node.knowledge.set_standing(Standing::Met);
        node.wait(1, &[]);
        node
    }

    /// The next run, which has reached nobody.
    fn restart(&self, downtime: u64) -> Self {
        let mut next = Self::new(self.knowledge.is_embedded);
        for (peer, memory) in (1..40).filter_map(|number| Some((id(number), self.knowledge.memory_of(&id(number))?))) {
            next.knowledge.remember(peer, &Memory { age: Duration::from_secs(downtime), ..memory }, next.now);
        }
        next.wait(1, &[]);
        next
    }

    fn meet(&mut self, number: u8, traits: Traits) {
        self.knowledge.came_up(id(number), traits, 1, self.now);
        self.knowledge.applied(|_| 1, Requests::default());
        self.knowledge.review(self.probes, self.now);
    }

    fn lose(&mut self, number: u8, services: &[&str]) {
        self.knowledge.failed(id(number), services.iter().map(|name| (*name).to_owned()).collect(), self.now);
        self.knowledge.review(self.probes, self.now);
    }

    fn wait(&mut self, seconds: u64, answering: &[u8]) {
        self.now += Duration::from_secs(seconds);
        answering.iter().for_each(|number| self.knowledge.heard(&id(*number), self.now));
        self.knowledge.review(self.probes, self.now);
    }

    fn is_cut_off(&self) -> bool {
        self.knowledge.is_cut_off()
    }

    fn may_lack(&self, prefix: &str) -> bool {
        self.knowledge.may_lack(|name| name.starts_with(prefix), self.now)
    }

    fn standing(&self) -> Standing {
        self.knowledge.judge(Outlook::default(), self.now)
    }
}

#[test]
fn a_node_that_is_cut_off_does_not_become_complete_by_waiting_or_by_restarting() {
    let mut node = Node::among(&[daemon(), daemon()], false);
    node.lose(1, &["door"]);
    node.lose(2, &[]);
    assert_eq!(node.knowledge.unreachable(Some("door"), node.now), [id(1)]);

    node.wait(HOURS, &[]);
    assert!(node.is_cut_off() && node.may_lack("rooms."));
    assert_eq!(node.knowledge.unreachable(Some("door"), node.now), [], "lookups keep their time limit");

    let mut node = node.restart(HOURS).restart(HOURS);
    node.wait(HOURS, &[]);
    assert!(node.is_cut_off() && node.may_lack("rooms."));
    assert_eq!(node.standing(), Standing::Rejoining);

    node.meet(1, daemon());
    assert_eq!((node.is_cut_off(), node.standing()), (false, Standing::Met));
}

#[test]
fn the_lists_of_a_node_that_is_cut_off_lack_even_members_that_had_no_services() {
    let mut node = Node::among(&[daemon(), daemon()], false);
    node.lose(1, &[]);
    node.wait(HOURS, &[2]);
    assert_eq!(node.knowledge.unlisted(node.now), []);

    node.probes.silent = 1;
    node.wait(1, &[]);
    assert_eq!(node.knowledge.unlisted(node.now), [id(0)]);

    node.probes.silent = 0;
    node.lose(2, &[]);
    node.wait(HOURS, &[]);
    assert_eq!(node.knowledge.unlisted(node.now), [id(2)]);

    node.knowledge.left(&id(2));
    node.wait(0, &[]);
    assert_eq!(node.knowledge.unlisted(node.now), []);
}

#[test]
fn a_node_whose_peers_have_left_or_are_forgotten_works_alone() {
    let mut node = Node::among(&[daemon(), daemon()], false);
    node.knowledge.left(&id(1));
    node.lose(2, &["door"]);
    assert!(node.is_cut_off());

    node.knowledge.left(&id(2));
    node.wait(0, &[]);
    for node in [node.restart(0), node] {
        assert!(!node.is_cut_off() && !node.may_lack(""));
        assert_eq!(node.standing(), Standing::Met);
    }
}

#[test]
fn failures_that_the_realm_has_seen_do_not_add_up() {
    let mut node = Node::among(&[daemon(), daemon()], false);
    for agent in 10..30 {
        node.meet(agent, script());
        node.lose(agent, &[]);
        node.wait(1, &[1, 2]);
        assert!(!node.is_cut_off(), "after the crash of {agent}");
    }
}

#[test]
fn answers_from_before_a_failure_prove_nothing() {
    let mut node = Node::among(&[daemon(), daemon(), daemon(), daemon()], false);
    node.wait(1, &[1, 2, 3, 4]);

    // The detector finds the far side of a partition one member after the other.
    for member in 2..=4 {
        node.lose(member, &[]);
        node.wait(60, &[1]);
    }
    assert!(node.is_cut_off());
}

#[test]
fn a_large_realm_relies_on_the_neighbours_once_the_failures_have_ended() {
    for (failures, is_cut_off) in [(14, false), (15, true)] {
        let mut node = Node::among(&vec![daemon(); 29], false);
        node.probes.is_large = true;
        for member in 1..=failures {
            node.lose(member, &[]);
            node.wait(10, &[28, 29]);
        }
        assert_eq!(node.knowledge.counted_losses().count(), usize::from(failures));

        node.wait(30, &[28, 29]);
        assert_eq!(node.is_cut_off(), is_cut_off);
        assert_eq!(node.knowledge.counted_losses().count(), if is_cut_off { 15 } else { 0 });
    }
}

#[test]
fn scripts_that_start_beside_a_node_do_not_outvote_a_lost_node_with_a_saved_key() {
    let mut node = Node::among(&[daemon()], false);
    node.lose(1, &[]);
    node.meet(10, script());
    node.meet(11, script());
    node.wait(60, &[10, 11]);
    assert!(node.is_cut_off());

    // A replacement with a data directory does.
    node.meet(2, daemon());
    node.wait(1, &[2]);
    assert!(!node.is_cut_off());
}

#[test]
fn a_node_that_joins_a_minority_shares_its_doubt_and_one_that_has_met_its_realm_does_not() {
    let cut_off = Traits { is_cut_off: true, ..daemon() };
    let mut node = Node::among(std::slice::from_ref(&cut_off), true);
    assert!(node.is_cut_off() && node.may_lack("rooms.") && !node.knowledge.lacks_half());

    node.knowledge.updated(&id(1), daemon());
    node.meet(2, cut_off);
    assert!(!node.is_cut_off());
}

#[test]
fn a_member_without_a_saved_key_counts_until_it_has_ended_or_its_time_is_up() {
    for is_embedded in [false, true] {
        let mut node = Node::among(&[script()], is_embedded);
        node.lose(1, &[]);
        node.wait(MISSING - 1, &[]);
        assert!(node.is_cut_off());

        node.wait(1, &[]);
        assert_eq!(node.is_cut_off(), is_embedded);

        node.knowledge.ended(&id(1));
        node.wait(0, &[]);
        assert!(!node.is_cut_off());
    }

    let local = Node::among(&[Traits { is_local: true, ..script() }], true);
    assert!(!local.restart(0).is_cut_off());
}

#[test]
fn presence_doubts_a_member_that_keeps_failing_its_probes() {
    let mut node = Node::among(&[daemon(), daemon(), script()], false);
    for second in [0, 4, 8, 12] {
        assert!(!node.may_lack(""));
        let is_news = node.knowledge.suspected(&id(3), || ["robots.a".to_owned()].into(), node.now);
        assert_eq!(is_news, second == 12);
        node.wait(4, &[1, 2, 3]);
    }
    assert!(node.may_lack("robots.") && !node.may_lack("rooms."));

    node.wait(6, &[1, 2, 3]);
    assert!(!node.may_lack(""));
}

#[test]
fn presence_doubts_every_name_only_for_a_node_that_takes_clients() {
    let mut node = Node::among(&[daemon(), daemon(), daemon(), script(), daemon()], false);
    node.lose(4, &["robots.a"]);
    assert!(node.may_lack("robots.") && !node.may_lack("rooms."));

    node.lose(3, &[]);
    node.wait(MISSING - 1, &[1, 2, 5]);
    assert!(node.may_lack("rooms."));
    assert_eq!(node.knowledge.unreachable(Some("rooms.a"), node.now), []);

    let mut later = Node::among(&[daemon()], false);
    node.knowledge.absent(node.now).for_each(|absent| later.knowledge.reported(absent, later.now));
    assert!(later.may_lack("rooms.") && !later.is_cut_off());

    later.wait(1, &[]);
    node.wait(1, &[]);
    assert!(!node.may_lack("") && !later.may_lack(""));

    node.knowledge.ended(&id(5));
    node.lose(5, &["robots.b"]);
    assert!(node.may_lack("robots.") && !node.may_lack("rooms."));
}

#[test]
fn a_node_has_met_its_realm_only_if_it_lacks_nothing() {
    for bits in 0..32 {
        let bit = |index: u8| bits & (1 << index) != 0;
        let node = Node::among(&vec![daemon(); usize::from(bit(3))], false);
        let outlook = Outlook {
            lacks_realm: bit(0),
            lacks_nearby_node: bit(1),
            awaits_report: bit(2),
            doubt_until: bit(4).then_some(node.now),
        };

        let lacks_something = bit(0) || bit(1) || bit(2) || (bit(4) && !bit(3));
        assert_eq!(node.knowledge.judge(outlook, node.now) == Standing::Met, !lacks_something, "{outlook:?}");
    }
}

#[test]
fn a_node_that_loses_most_members_before_their_state_arrives_is_still_catching_up() {
    let mut node = Node::among(&[daemon()], false);
    for member in [2, 3] {
        assert_eq!(node.standing(), Standing::Met);
        node.knowledge.came_up(id(member), daemon(), 1, node.now);
        node.lose(member, &[]);
    }
    assert_eq!(node.standing(), Standing::CatchingUp);
    assert_eq!(node.knowledge.unreachable(Some("any"), node.now), [id(2), id(3)]);

    node.wait(UNKNOWN_TIME.as_secs(), &[]);
    assert_eq!(node.standing(), Standing::Met);
    assert_eq!(node.knowledge.unreachable(Some("any"), node.now), []);
}

#[test]
fn state_is_expected_only_while_the_missing_part_keeps_arriving() {
    let Node { mut knowledge, now: start, .. } = Node::among(&[daemon()], false);
    let later = start + STUCK / 2;

    knowledge.came_up(id(2), daemon(), 7, start);
    knowledge.changed(&id(1), later);
    assert!(knowledge.expects_state(later) && !knowledge.expects_state(start + STUCK));

    knowledge.changed(&id(2), later);
    assert!(knowledge.expects_state(start + STUCK));

    assert_eq!(knowledge.applied(|_| 7, Requests::default()), [id(2)]);
    assert!(!knowledge.expects_state(later));
}

#[test]
fn a_member_that_has_fallen_behind_is_unseen_until_its_announced_changes_arrive() {
    let Node { mut knowledge, now, .. } = Node::among(&[daemon()], false);
    assert!(knowledge.fell_behind(id(1), 7) && !knowledge.fell_behind(id(2), 7));

    // A member that keeps changing must not move the goal.
    assert!(!knowledge.fell_behind(id(1), 9));
    knowledge.applied(|_| 6, Requests::default());
    assert_eq!(knowledge.unseen("any", now), [id(1)]);

    knowledge.applied(|_| 7, Requests::default());
    assert_eq!(knowledge.unseen("any", now), []);
}

#[test]
fn a_member_that_is_lost_before_its_state_arrives_may_have_any_name_while_it_is_missing() {
    let mut node = Node::among(&[daemon(), daemon()], false);
    node.knowledge.came_up(id(3), script(), 1, node.now);
    node.lose(3, &[]);

    node.wait(2 * UNKNOWN_TIME.as_secs(), &[1, 2]);
    assert!(node.may_lack("rooms."));

    node.wait(MISSING, &[1, 2]);
    assert!(!node.may_lack("rooms."));
}

#[test]
fn a_member_whose_state_is_overdue_may_have_any_subscription() {
    let Node { mut knowledge, now, .. } = Node::among(&[daemon()], false);
    knowledge.came_up(id(2), daemon(), 5, now);
    assert_eq!(knowledge.lost_subscribers(now).count(), 0);
    assert_eq!(Vec::from_iter(knowledge.lost_subscribers(now + STUCK)), [(id(2), None)]);

    knowledge.applied(|_| 5, Requests::default());
    assert_eq!(knowledge.lost_subscribers(now + STUCK).count(), 0);
}

#[test]
fn a_member_that_returns_has_its_former_subscriptions_until_its_state_arrives() {
    let Node { mut knowledge, now, .. } = Node::among(&[daemon(), daemon()], false);
    let former = Subscriptions::from([("news".to_owned(), None)]);
    knowledge.failed(id(2), Default::default(), now);
    knowledge.had_subscriptions(&id(2), former.clone());

    knowledge.came_up(id(2), daemon(), 5, now);
    assert_eq!(Vec::from_iter(knowledge.lost_subscribers(now)), [(id(2), Some(&former))]);

    knowledge.applied(|_| 5, Requests::default());
    assert_eq!(knowledge.lost_subscribers(now).count(), 0);
}

#[test]
fn a_member_that_fails_right_after_a_restart_counts_for_its_former_names() {
    let mut node = Node::among(&[daemon(), script()], false);
    node.knowledge.restarted(id(2), ["rooms.hall".to_owned()].into(), node.now + STUCK, node.now);
    node.meet(2, script());

    node.knowledge.failed(id(2), Default::default(), node.now);
    assert!(node.may_lack("rooms.") && !node.may_lack("doors."));
}
