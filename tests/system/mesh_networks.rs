//! Realms across the networks that people have, joined with an invite and without settings.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use serde_json::Value;
use sinew_system_tests::{Nat, Network};
use sinew_tests::{PATIENCE, Running, Site, User};

/// How soon after its start a node works with all others.
const JOIN_TIME: Duration = Duration::from_secs(15);

const PROXY_PORT: u16 = 3128;

/// Makes a realm whose invite names `at`, and returns its operator.
async fn realm(site: &Site, at: &str) -> Result<User> {
    let operator = User::at(&site.place)?;
    operator.ok(&format!("sinew realm new plant --at {at} --dir secrets")).await?;
    Ok(operator)
}

/// A node with a provider and a subscriber, which are both named after it.
struct Host {
    name: String,
    user: User,
    subscriber: Running,
    _processes: [Running; 2],
}

impl Host {
    async fn start(name: &str, site: &Site, operator: &User) -> Result<Self> {
        Self::start_with("sinew up", name, site, operator).await
    }

    async fn start_with(up: &str, name: &str, site: &Site, operator: &User) -> Result<Self> {
        let user = User::at(&site.place)?;
        user.ok(&format!("sinew realm join {}", operator.path("secrets/join").display())).await?;

        let mut node = user.start(&format!("{up} -q --name {name}"))?;
        node.line().await?.context("the ready line")?;

        let provider = user.start(&format!("sinew serve echo.{name} --echo"))?;
        let mut subscriber = user.start(&format!("sinew sub to.{name} --settle --timeout 20s"))?;
        subscriber.ready().await.with_context(|| format!("the subscriber of {name}"))?;

        Ok(Self { name: name.to_owned(), user, subscriber, _processes: [node, provider] })
    }

    async fn calls(&self, other: &Self) -> Result<()> {
        self.user.until(&format!("sinew call echo.{} {}", other.name, self.name), 0, &self.name).await
    }

    /// A call, a message and the key that `other` has written.
    async fn works_with(&self, other: &Self) -> Result<()> {
        self.calls(other).await?;
        self.user.ok(&format!("sinew pub to.{} {}", other.name, self.name)).await?;
        self.user.expect(&format!("sinew kv get hosts/{} --timeout 15s", other.name), 0, &other.name).await.map(drop)
    }

    /// What `sinew peers` says of `other`, once its path is one of these.
    async fn path_becomes(&self, other: &Self, paths: &[&str]) -> Result<Value> {
        let begun = Instant::now();
        loop {
            let rows = self.user.run("sinew peers --json").await?.json()?;
            match rows.into_iter().find(|row| row["name"] == other.name) {
                Some(row) if paths.iter().any(|path| row["path"] == *path) => return Ok(row),
                row if begun.elapsed() > PATIENCE => {
                    bail!("{} has none of the paths {paths:?}: {row:?}", self.name)
                }
                _ => tokio::time::sleep(Duration::from_millis(300)).await,
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Public,
    Mapped,
    Home,
    Symmetric,
    Only443,
    OnlyProxy,
}

impl Kind {
    const ALL: [Self; 6] = [Self::Public, Self::Mapped, Self::Home, Self::Symmetric, Self::Only443, Self::OnlyProxy];

    fn site(self, network: &mut Network, proxy: &Site) -> Result<Site> {
        match self {
            Self::Public => network.host(),
            Self::Mapped => Ok(network.mapped_host()?.0),
            Self::Home => Ok(network.hosts_behind(Nat::Punchable, 1)?.remove(0)),
            Self::Symmetric => Ok(network.hosts_behind(Nat::Symmetric, 1)?.remove(0)),
            Self::Only443 => network.confined_host(443, None),
            Self::OnlyProxy => network.confined_host(PROXY_PORT, Some(proxy)),
        }
    }

    /// The best paths that two such networks allow. A link that a busy machine has broken opens again only on demand.
    fn paths(self, other: Self) -> &'static [&'static str] {
        match (self.min(other), self.max(other)) {
            (_, Self::Only443 | Self::OnlyProxy) | (Self::Home | Self::Symmetric, Self::Symmetric) => {
                &["relayed", "none, overlay relayed"]
            }
            (Self::Home, Self::Home) => &["quic", "none, overlay direct"],
            _ => &["quic", "tls", "overlay direct", "none, overlay direct"],
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_pair_of_networks_works_and_is_direct_where_it_can_be() -> Result<()> {
    let mut network = Network::new()?;

    let proxy = network.host()?;
    let proxy_user = User::at(&proxy.place)?;
    std::fs::write(proxy_user.path("conf"), format!("Port {PROXY_PORT}\nConnectPort 443\nLogLevel Critical\n"))?;
    let _proxy = proxy_user.start("tinyproxy -d -c conf")?;

    let site = network.host()?;
    let at = site.address;
    let operator = realm(&site, &format!("{at},wss://{at}")).await?;
    let request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=hub";
    operator.ok(&format!("{request} -addext subjectAltName=IP:{at} -keyout key.pem -out cert.pem")).await?;

    let certificate = operator.path("cert.pem").display().to_string();
    let key = operator.path("key.pem").display().to_string();
    let up = format!("SSL_CERT_FILE={certificate} sinew up");
    let https = "--set protocols.listen=https://0.0.0.0:443";
    let on_443 = format!("{up} {https} --set tls.certificate={certificate} --set tls.key={key}");
    let hub = Host::start_with(&on_443, "hub", &site, &operator).await?;
    hub.user.ok("sinew kv put hosts/hub hub --timeout 15s").await?;

    let mut hosts: Vec<(Kind, Host)> = Vec::new();
    let mut slowest = Duration::ZERO;
    for kind in Kind::ALL.into_iter().chain(Kind::ALL) {
        let site = kind.site(&mut network, &proxy)?;
        let name = format!("{kind:?}-{}", hosts.len()).to_lowercase();
        let up = match kind {
            Kind::OnlyProxy => format!("HTTPS_PROXY=http://{}:{PROXY_PORT} {up}", proxy.address),
            _ => up.clone(),
        };

        let begun = Instant::now();
        let mut new = Host::start_with(&up, &name, &site, &operator).await?;
        new.user.ok(&format!("sinew kv put hosts/{name} {name} --timeout 15s")).await?;

        let pairs = hosts.iter().flat_map(|(_, old)| [new.works_with(old), old.works_with(&new)]);
        try_join_all(pairs).await.with_context(|| format!("after {name} has joined"))?;
        for (_, old) in &mut hosts {
            ensure!(old.subscriber.line().await?.as_ref() == Some(&name), "{} has not heard {name}", old.name);
            new.subscriber.line().await?.with_context(|| format!("a message to {name}"))?;
        }

        println!("{name} works with {} others after {:.1?}", hosts.len(), begun.elapsed());
        slowest = slowest.max(begun.elapsed());
        hosts.push((kind, new));
    }

    for (index, (kind, host)) in hosts.iter().enumerate() {
        for (other_kind, other) in &hosts[..index] {
            host.path_becomes(other, kind.paths(*other_kind)).await?;
        }

        host.calls(&hub).await?;
        host.path_becomes(&hub, if *kind >= Kind::Only443 { &["wss"] } else { &["quic", "tls"] }).await?;
    }

    let (_, host) = hosts.iter().find(|(kind, _)| *kind == Kind::Symmetric).context("a symmetric NAT")?;
    let said = host.user.run("sinew doctor --timeout 2s").await?.stdout;
    ensure!(said.contains("this node's NAT takes a new port") && said.contains("/udp/4500/quic-v1: "), "{said}");
    let said = host.user.run("sinew check --window 10ms --json").await?.stdout;
    ensure!(said.contains("behind a symmetric NAT"), "{said}");

    ensure!(slowest < JOIN_TIME, "a node took {slowest:?} to work with all others");
    Ok(())
}

/// The first node is a cloud machine, and the router of the second node in a home has to change its port.
#[tokio::test(flavor = "multi_thread")]
async fn homes_meet_through_a_cloud_machine_and_go_direct_once_they_can() -> Result<()> {
    let mut network = Network::new()?;
    let (site, public) = network.mapped_host()?;
    let home = network.hosts_behind(Nat::Punchable, 2)?;
    let elsewhere = network.hosts_behind(Nat::Punchable, 1)?.remove(0);
    network.part_routers(&home[0], &elsewhere, true)?;

    let operator = realm(&site, &public.to_string()).await?;
    let (cloud, first) =
        tokio::try_join!(Host::start("cloud", &site, &operator), Host::start("first", &home[0], &operator))?;
    first.calls(&cloud).await?;
    first.path_becomes(&cloud, &["quic", "tls"]).await?;
    first.user.until("sinew peers", 0, &format!("quic://{public}:4400")).await?;

    let second = Host::start("second", &home[1], &operator).await?;
    let far = Host::start("far", &elsewhere, &operator).await?;
    second.calls(&far).await?;
    second.path_becomes(&far, &["relayed"]).await?;

    // libp2p gives up after three attempts of 4 s each.
    tokio::time::sleep(Duration::from_secs(13)).await;
    network.part_routers(&home[0], &elsewhere, false)?;
    second.path_becomes(&far, &["quic"]).await?;
    second.calls(&far).await
}

/// A public server, a cloud machine and two homes, whose hosts drop all packets but those of port 4400.
async fn a_realm_on_one_port(protocol: &str, to_server: &str, between_homes: &str) -> Result<()> {
    let mut network = Network::new()?;
    let kinds = [Kind::Public, Kind::Mapped, Kind::Home, Kind::Home];
    let first = network.host()?;
    let operator = realm(&first, &first.address.to_string()).await?;

    let mut hosts: Vec<Host> = Vec::new();
    for (index, kind) in kinds.into_iter().enumerate() {
        let site = if index == 0 { first.clone() } else { kind.site(&mut network, &first)? };
        network.only_port(&site, protocol, 4400)?;

        let name = format!("host{index}");
        let new = Host::start(&name, &site, &operator).await?;
        new.user.ok(&format!("sinew kv put hosts/{name} {name} --timeout 15s")).await?;
        try_join_all(hosts.iter().flat_map(|old| [new.works_with(old), old.works_with(&new)])).await?;
        hosts.push(new);
    }

    hosts[2].path_becomes(&hosts[0], &[to_server]).await?;
    hosts[2].path_becomes(&hosts[1], &[to_server]).await?;
    hosts[2].path_becomes(&hosts[3], &[between_homes]).await?;
    hosts[2].calls(&hosts[3]).await?;

    // The test of its address may still be running.
    let begun = Instant::now();
    loop {
        let said = hosts[1].user.run("sinew doctor --timeout 1s").await?.stdout;
        if said.contains("must reach port 4400 of") && said.contains("public: others can dial") {
            return Ok(());
        }
        ensure!(begun.elapsed() < PATIENCE, "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secured_realm_needs_only_udp_4400() -> Result<()> {
    a_realm_on_one_port("udp", "quic", "quic").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secured_realm_needs_only_tcp_4400() -> Result<()> {
    a_realm_on_one_port("tcp", "tls", "relayed").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_moves_to_tls_if_its_path_drops_large_datagrams() -> Result<()> {
    let mut network = Network::new()?;
    let sites = network.hosts(2)?;
    let operator = realm(&sites[0], &sites[0].address.to_string()).await?;
    let one = Host::start("one", &sites[0], &operator).await?;
    let other = Host::start("other", &sites[1], &operator).await?;
    one.calls(&other).await?;
    one.path_becomes(&other, &["quic"]).await?;

    network.lose_large_datagrams(&sites[1])?;
    let large = "x".repeat(4_000);
    one.user.until(&format!("sinew call echo.other {large}"), 0, &large).await?;
    one.path_becomes(&other, &["tls"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn bridges_of_containers_neither_hide_a_host_nor_answer_for_it() -> Result<()> {
    let mut network = Network::new()?;
    let sites = network.hosts_behind(Nat::Punchable, 2)?;
    for site in &sites {
        let root = User::at(&site.place)?;
        for bridge in 17..27 {
            root.ok(&format!("ip address add 172.{bridge}.0.1/16 dev lo")).await?;
        }
    }

    let operator = realm(&sites[0], &sites[0].address.to_string()).await?;
    let up = "sinew up --set mesh.mdns=false";
    let one = Host::start_with(up, "one", &sites[0], &operator).await?;
    let other = Host::start_with(up, "other", &sites[1], &operator).await?;
    one.calls(&other).await?;

    let row = one.path_becomes(&other, &["quic", "tls"]).await?;
    ensure!(row["client"][0] == format!("quic://{}:4400", sites[1].address), "{row}");

    one.user.ok(&format!("ip route add prohibit {}", sites[1].address)).await?;
    let said = one.user.run("sinew doctor --timeout 2s").await?.stdout;
    ensure!(said.contains("quic://172.17.0.1:4400: another node answers there"), "{said}");
    Ok(())
}
