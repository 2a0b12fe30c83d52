//! What a realm consists of: its sites, its hosts, and what their programs do.

use std::fmt;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, IteratorRandom};

use crate::network::{HostId, Link, NatKind, SiteId};

/// The most publishers whose messages one program reads.
const SOURCES: usize = 3;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Site {
    pub(crate) nat: Option<NatKind>,
    pub(crate) distance: Duration,
}

#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub(crate) site: SiteId,
    pub(crate) link: Link,
    pub(crate) has_data_dir: bool,
    /// Whether the node has the listeners of `sinew up`, instead of those of an embedded node.
    pub(crate) is_daemon: bool,
    /// The node of a daemon embeds no client. Its program connects over the network, this long after the start.
    pub(crate) client_after: Option<Duration>,
    pub(crate) is_relay: bool,
    /// In a realm with a store, the other hosts never take a replica.
    pub(crate) offers_replica: bool,
    pub(crate) wall_clock_error_ms: i64,
    /// The hosts whose messages this host's program reads.
    pub(crate) sources: Vec<HostId>,
    /// The host that sends this one five commands a second, with a time to live.
    pub(crate) steered_by: Option<HostId>,
}

#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) is_secured: bool,
    pub(crate) sites: Vec<Site>,
    pub(crate) hosts: Vec<Host>,
    /// Without bootstrap hosts, the nodes find each other by mDNS alone.
    pub(crate) bootstrap: Vec<HostId>,
    /// How many retained values of 4 KiB the first host sets before the other hosts start.
    pub(crate) large_values: usize,
    /// Whether the programs only publish and call, and do nothing that concerns all nodes.
    pub(crate) has_light_traffic: bool,
    /// Whether the programs do nothing but run their nodes, and use the store if there is one.
    pub(crate) is_idle: bool,
    pub(crate) store: Option<Store>,
}

/// Each program declares the same stream, and publishes to it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Store {
    /// No program declares the stream before this time.
    pub(crate) declared_from: Duration,
    /// Whether the nodes have `store.expected = true` when they start after the stream was created.
    pub(crate) is_expected: bool,
    /// Whether a running realm has made the join files, and not `sinew realm new`.
    pub(crate) has_later_invites: bool,
}

impl Host {
    /// A program with an embedded node and a data directory.
    pub(crate) const fn new(site: SiteId, link: Link) -> Self {
        Self {
            site,
            link,
            has_data_dir: true,
            is_daemon: false,
            client_after: None,
            is_relay: false,
            offers_replica: false,
            wall_clock_error_ms: 0,
            sources: Vec::new(),
            steered_by: None,
        }
    }
}

impl Plan {
    /// A secured realm in one local network, whose first host is the bootstrap host. Each program reads the messages of
    /// the next host.
    pub(crate) fn local(count: usize) -> Self {
        let host = |id| Host { sources: vec![(id + 1) % count], ..Host::new(0, Link::CABLE) };

        Self {
            is_secured: true,
            sites: vec![Site { nat: Some(NatKind::HomeRouter), distance: Duration::from_millis(10) }],
            hosts: (0..count).map(host).collect(),
            bootstrap: vec![0],
            large_values: 0,
            has_light_traffic: false,
            is_idle: false,
            store: None,
        }
    }

    /// Like [`Plan::local`], but the first host is a public relay, and each other host is behind a NAT of its own.
    pub(crate) fn behind(nats: &[NatKind]) -> Self {
        let mut plan = Self::local(nats.len() + 1);
        let site = |nat| Site { nat, distance: Duration::from_millis(10) };

        plan.sites = [None].into_iter().chain(nats.iter().copied().map(Some)).map(site).collect();
        plan.hosts.iter_mut().enumerate().for_each(|(id, host)| host.site = id);
        plan.hosts[0].is_daemon = true;
        plan.hosts[0].is_relay = true;
        plan
    }

    pub(crate) fn random(random: &mut SmallRng) -> Self {
        let sizes = [2..=4, 3..=6, 7..=16, 17..=40].choose(random).cloned().expect("is not empty");
        let count = random.random_range(sizes);
        let mut plan =
            if random.random_bool(0.5) { Self::random_local(count, random) } else { Self::random_wide(count, random) };

        let with_data_dir = *[0.0, 0.5, 1.0].choose(random).expect("is not empty");
        for (id, host) in plan.hosts.iter_mut().enumerate() {
            host.has_data_dir = host.is_daemon || random.random_bool(with_data_dir);
            host.wall_clock_error_ms = random.random_range(-2_000..=2_000);
            host.sources = (0..count).filter(|other| *other != id).sample(random, SOURCES);
        }

        // The last host is a robot, which often has a thin link.
        let robot = plan.hosts.last_mut().expect("there are two hosts");
        robot.steered_by = random.random_bool(0.5).then_some(0);
        if random.random_bool(0.3) {
            robot.link = Link::radio(*[128, 256, 512].choose(random).expect("is not empty"));
        }

        if count <= 6 && random.random_bool(0.3) {
            plan.large_values = 400;
        }
        plan
    }

    fn random_local(count: usize, random: &mut SmallRng) -> Self {
        let mut plan = Self::local(count);
        plan.is_secured = random.random_bool(0.7);
        plan.bootstrap = (0..random.random_range(0..=2)).collect();

        for host in &mut plan.hosts {
            host.link = if random.random_bool(0.5) { Link::CABLE } else { Link::WIFI };
            host.is_daemon = random.random_bool(0.3);
        }
        plan
    }

    /// One or two public servers, and the other hosts in homes or on mobile networks.
    fn random_wide(count: usize, random: &mut SmallRng) -> Self {
        let servers = random.random_range(1..=2).min(count - 1);
        let mut plan = Self {
            is_secured: true,
            sites: Vec::new(),
            hosts: Vec::new(),
            bootstrap: (0..servers).collect(),
            large_values: 0,
            has_light_traffic: false,
            is_idle: false,
            store: None,
        };

        while plan.hosts.len() < count {
            let site = plan.sites.len();
            let (nat, hosts) = if site < servers {
                (None, vec![Host { is_daemon: true, is_relay: true, ..Host::new(site, Link::CABLE) }])
            } else if random.random_bool(0.3) {
                (Some(NatKind::Symmetric), vec![Host::new(site, Link::MOBILE)])
            } else {
                let host = Host { is_daemon: site % 2 == 1, ..Host::new(site, Link::WIFI) };
                (Some(NatKind::HomeRouter), vec![host; random.random_range(1..=1 + count / 4)])
            };

            plan.sites.push(Site { nat, distance: Duration::from_millis(random.random_range(2..=40)) });
            plan.hosts.extend(hosts);
        }

        plan.hosts.truncate(count);
        plan
    }

    pub(crate) fn add_store(&mut self, store: Store, replicas: impl IntoIterator<Item = HostId>) {
        self.store = Some(store);

        for host in replicas {
            self.hosts[host].offers_replica = true;
            self.hosts[host].has_data_dir = true;
        }
    }

    /// The hosts that offer a replica.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = HostId> + use<'_> {
        (0..self.hosts.len()).filter(|host| self.hosts[*host].offers_replica)
    }

    /// Whether this host has the address of another node. The invites name no hosts.
    pub(crate) fn names_another_node(&self, host: HostId) -> bool {
        let is_invited_later = self.bootstrap.is_empty() && self.store.is_some_and(|store| store.has_later_invites);
        is_invited_later || self.bootstrap.iter().any(|seed| *seed != host)
    }

    /// Whether no link loses packets or is thin, so that nothing may go wrong without a fault.
    pub(crate) fn has_good_links(&self) -> bool {
        self.hosts.iter().all(|host| host.link.loss == 0.0 && host.link.bits_per_second >= 2_000_000)
    }

    /// An upper bound of the least delay between two hosts, also through a relay.
    pub(crate) fn longest_path(&self) -> Duration {
        let to_the_middle = self.hosts.iter().map(|host| host.link.delay + self.sites[host.site].distance);
        4 * to_the_middle.max().unwrap_or_default()
    }

    /// How long the large values need on the thinnest link.
    pub(crate) fn transfer_time(&self) -> Duration {
        let thinnest = self.hosts.iter().map(|host| host.link.bits_per_second).min().expect("there are hosts");
        Duration::from_secs(self.large_values as u64 * 4_096 * 8 / thinnest)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_secured { "secured" } else { "open" };
        let with_data_dir = self.hosts.iter().filter(|host| host.has_data_dir).count();
        write!(f, "{} {kind} nodes, {with_data_dir} with a data directory", self.hosts.len())?;

        if self.sites.len() > 1 {
            write!(f, ", at {} sites", self.sites.len())?;
        }
        if self.bootstrap.is_empty() {
            write!(f, ", by mDNS")?;
        }
        if let Some(thin) = self.hosts.iter().find(|host| host.link.bits_per_second < 1_000_000) {
            write!(f, ", a link of {} kbit/s", thin.link.bits_per_second / 1_000)?;
        }
        if self.large_values > 0 {
            write!(f, ", {} large values", self.large_values)?;
        }
        if self.store.is_some() {
            write!(f, ", a store on {} of them", self.replicas().count())?;
        }
        Ok(())
    }
}
