use sinew_link::Address;

use super::plan::Way;
use super::*;
use crate::path::{Sockets, client_addresses};

const SECOND: Duration = Duration::from_secs(1);
const QUIC: &str = "quic://10.0.0.2:4400";
const TLS: &str = "tls://10.0.0.2:4400";

/// A member, and a clock.
struct Setup {
    remote: Remote,
    now: Instant,
}

impl Setup {
    fn new(rank: Rank) -> Self {
        let clients = client_addresses(&[TLS.to_owned(), QUIC.to_owned()]);
        let mut remote = Remote::default();
        remote.set_member(Some(Approach { rank, clients, ..Approach::default() }));
        Self { remote, now: Instant::now() }
    }

    fn note(&mut self, news: LinkNews) {
        self.remote.note_link(news, 3, &DialConfig::default(), self.now);
    }

    fn open(&mut self, path: Path) {
        self.note(LinkNews::Opened { path, carrier: None, dialled: true });
    }

    fn lose(&mut self, path: Path, after: Duration) {
        self.open(path);
        self.now += after;
        self.note(LinkNews::Lost);
    }

    /// The overlay reaches the member over QUIC at this socket, or else through a relay.
    fn connect(&mut self, at: Option<&str>) -> Option<Way> {
        let sockets = at.map(|at| Sockets { peer: at.parse().unwrap(), accepted_at: None });
        let (is_direct, now) = (at.is_some(), self.now);
        let kind = if is_direct { Path::Overlay } else { Path::Relayed };
        let path =
            BestPath { kind, carrier: None, sockets, is_direct, has_direct_quic: is_direct, since: now, opened: now };
        self.remote.set_path(Some(path));
        sockets.map(Way::Mesh)
    }

    fn occasion(&self, goal: Goal) -> Occasion {
        let now = self.now;
        Occasion {
            goal,
            has_unix_socket: false,
            needs_listener: false,
            is_thin: false,
            is_neighbour: true,
            direct_first: SECOND,
            now,
        }
    }

    fn ways(&mut self, goal: Goal) -> Vec<Way> {
        self.remote.plan_link(&self.occasion(goal)).ways
    }

    fn review(&mut self) -> Option<Goal> {
        self.remote.review_link(true, true, false, self.now)
    }
}

fn listener(text: &str) -> Way {
    Way::Listener(text.parse::<Address>().unwrap())
}

#[test]
fn a_link_needs_no_connection_of_the_overlay() {
    let mut setup = Setup::new(Rank::Local);
    let plan = setup.remote.plan_link(&Occasion { has_unix_socket: true, ..setup.occasion(Goal::Any) });
    assert_eq!(plan, Plan { ways: vec![Way::Unix, listener(QUIC), listener(TLS)], overlay_after: Some(SECOND) });
}

#[test]
fn a_relayed_link_moves_into_a_punched_hole_at_once() {
    let mut setup = Setup::new(Rank::Hidden);
    setup.connect(None);
    setup.open(Path::Relayed);
    setup.now += 4 * SECOND;
    setup.note(LinkNews::Failed);
    assert_eq!(setup.review(), None);

    let hole = setup.connect(Some("203.0.113.7:31000")).unwrap();
    let goal = setup.review().unwrap();
    assert_eq!(setup.ways(goal), [hole, listener(QUIC), listener(TLS)]);
}

#[test]
fn the_overlays_path_is_left_out_where_it_would_be_refused_or_double_a_handshake() {
    let listeners = [listener(QUIC), listener(TLS)];
    let mut setup = Setup::new(Rank::Public);
    let mesh = setup.connect(Some("10.0.0.2:4500")).unwrap();
    assert_eq!(setup.ways(Goal::Any), listeners);

    let better = setup.occasion(Goal::BetterThan(Path::Overlay));
    assert_eq!(setup.remote.plan_link(&better).ways, [listener(QUIC), mesh, listener(TLS)]);
    assert_eq!(setup.remote.plan_link(&Occasion { needs_listener: true, ..better }).ways, listeners);
}

#[test]
fn pauses_between_dials_grow_with_jitter_and_end_with_a_new_path() {
    let mut setup = Setup::new(Rank::Local);
    for nth in 0..12 {
        assert_eq!(setup.remote.link_backoff(setup.now), None);
        setup.note(LinkNews::Failed);
        let pause = setup.remote.link_backoff(setup.now).unwrap() - setup.now;
        let full = Duration::from_millis(250 << nth).min(30 * SECOND);
        assert!(pause >= full / 2 && pause <= full, "{nth}: {pause:?}");
        setup.now += pause;
    }

    setup.note(LinkNews::Failed);
    setup.connect(None);
    assert_eq!(setup.remote.link_backoff(setup.now), None);
}

#[test]
fn a_flapping_path_is_not_dialled_without_end_and_a_good_one_is_at_once() {
    let mut setup = Setup::new(Rank::Local);
    setup.lose(Path::Tls, SECOND);
    assert!(setup.remote.link_backoff(setup.now).is_some());
    setup.lose(Path::Tls, 20 * SECOND);
    assert_eq!(setup.remote.link_backoff(setup.now), None);
}

#[test]
fn links_that_are_cut_short_leave_one_dial_to_the_overlay() {
    let mut setup = Setup::new(Rank::Local);
    setup.note(LinkNews::CutShort);
    assert_eq!(setup.ways(Goal::Any).len(), 2);
    setup.note(LinkNews::CutShort);
    assert_eq!([(); 2].map(|()| setup.ways(Goal::Any).len()), [0, 2]);
}

#[test]
fn quic_links_that_keep_breaking_give_way_to_tls_for_a_growing_time() {
    let mut setup = Setup::new(Rank::Local);
    for age in [3, 3, 60, 3, 3] {
        setup.lose(Path::Quic, age * SECOND);
        assert_eq!(setup.ways(Goal::Any)[0], listener(QUIC));
    }

    for minutes in [1, 2, 4] {
        setup.lose(Path::Quic, 3 * SECOND);
        assert_eq!(setup.ways(Goal::Any), [listener(TLS), listener(QUIC)]);
        setup.open(Path::Tls);
        setup.now += (60 * minutes - 1) * SECOND;
        assert_eq!(setup.review(), None);
        setup.now += SECOND;
        assert_eq!(setup.review(), Some(Goal::BetterThan(Path::Tls)));
    }
}

#[test]
fn behind_a_nat_an_idle_relayed_peer_is_dialled_rarely() {
    let dials_in_an_hour = |is_idle| {
        let mut setup = Setup::new(Rank::Hidden);
        setup.remote.addresses.answered("/ip4/10.0.0.2/tcp/4500".parse().unwrap());
        setup.connect(None);
        (0..3_600).filter(|second| !setup.remote.take_upgrade(is_idle, setup.now + *second * SECOND).is_empty()).count()
    };
    assert_eq!(dials_in_an_hour(true), 6);
    assert!(dials_in_an_hour(false) > 14);
}
