//! A network of namespaces on one host: hosts with addresses of their own on a switch, some of them behind a NAT.
//!
//! The switch is in a namespace too, so that neither the host's firewall nor its addresses matter, and two networks never
//! meet. Everything is named after the process of the test; the next one removes what a killed one left behind.

use std::io::Write;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use anyhow::{Context, Result, bail, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use sinew_tests::{Place, Site};
use tun_tap::{Iface, Mode};

use crate::Line;

const INPUT: &str = "type filter hook input priority 0";

/// What every namespace of a test begins with.
const PREFIX: &str = "sinew-";

/// The wire between everybody, with addresses that count as public: nothing here leads to the real ones.
const PUBLIC: [u8; 3] = [11, 9, 0];

/// What a NAT does with outgoing connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Nat {
    /// Keeps the port for every destination, as home routers do: holes can be punched.
    Punchable,
    /// Takes a random port for each destination: nobody can know it beforehand.
    Symmetric,
}

/// A switch and the hosts on it. All namespaces, and the processes' network with them, are gone when it is dropped.
#[derive(Debug)]
pub struct Network {
    name: String,
    hosts: u8,
    namespaces: Vec<String>,
}

impl Network {
    /// A switch without hosts. Fails without root, and says so.
    pub fn new() -> Result<Self> {
        static COUNT: AtomicU8 = AtomicU8::new(0);
        ensure!(
            rustix::process::geteuid().is_root(),
            "this test makes network namespaces and needs root: run it with `bash .ci/run system`"
        );
        remove_leftovers()?;
        let name = format!("{PREFIX}{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let mut network = Self { name, hosts: 0, namespaces: Vec::new() };
        let switch = network.namespace("switch")?;
        ip(&["-n", &switch, "link", "add", "switch", "type", "bridge"])?;
        ip(&["-n", &switch, "link", "set", "switch", "up"])?;
        Ok(network)
    }

    /// So many hosts on the switch.
    pub fn hosts(&mut self, count: usize) -> Result<Vec<Site>> {
        (0..count).map(|_| self.host()).collect()
    }

    /// A host on the switch.
    pub fn host(&mut self) -> Result<Site> {
        let number = self.number()?;
        let namespace = self.namespace(&number.to_string())?;
        let address = self.plug(&namespace, number)?;
        // `deaf` has the addresses from which nothing comes in, `losing` the share in per cent of what is lost.
        nft(
            &namespace,
            "table inet sinew {
                set deaf { type ipv4_addr; }
                set deaf6 { type ipv6_addr; }
                chain loss { }
                chain input {
                    type filter hook input priority 0;
                    iif lo accept
                    ip saddr @deaf drop
                    ip6 saddr @deaf6 drop
                    jump loss
                }
            }",
        )?;
        Ok(Site { place: Place::Namespace(namespace.into()), address })
    }

    /// Gives a host on the switch another address in place of the one it has.
    pub fn readdress(&mut self, host: &Site) -> Result<Site> {
        let namespace = name_of(host)?;
        let [a, b, c] = PUBLIC;
        let address = Ipv4Addr::new(a, b, c, self.number()?);
        ip(&["-n", namespace, "address", "delete", &format!("{}/24", host.address), "dev", "eth0"])?;
        ip(&["-n", namespace, "address", "add", &format!("{address}/24"), "dev", "eth0"])?;
        Ok(Site { address, ..host.clone() })
    }

    /// So many hosts in a private network whose router on the switch does network address translation.
    pub fn hosts_behind(&mut self, nat: Nat, count: u8) -> Result<Vec<Site>> {
        let number = self.number()?;
        let router = self.namespace(&format!("{number}-router"))?;
        self.plug(&router, number)?;
        ip(&["-n", &router, "link", "add", "lan", "type", "bridge"])?;
        let gateway = Ipv4Addr::new(192, 168, number, 1);
        let up = |namespace: &str, device: &str, address: Ipv4Addr| {
            ip(&["-n", namespace, "address", "add", &format!("{address}/24"), "dev", device])?;
            ip(&["-n", namespace, "link", "set", device, "up"])
        };
        up(&router, "lan", gateway)?;
        let mut sites = Vec::new();
        for host in 0..count {
            let inside = self.namespace(&format!("{number}-{host}"))?;
            let (port, address) = (format!("port{host}"), Ipv4Addr::new(192, 168, number, 2 + host));
            ip(&["-n", &router, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &inside])?;
            ip(&["-n", &router, "link", "set", &port, "master", "lan", "up"])?;
            up(&inside, "eth0", address)?;
            ip(&["-n", &inside, "route", "add", "default", "via", &gateway.to_string()])?;
            sites.push(Site { place: Place::Namespace(inside.into()), address });
        }
        run(Command::new("ip").args(["netns", "exec", &router, "sysctl", "-q", "-w", "net.ipv4.ip_forward=1"]))?;
        let how = if nat == Nat::Symmetric { "masquerade fully-random" } else { "masquerade" };
        // What comes from outside unasked is dropped before connection tracking remembers it, as routers do: otherwise
        // it would take the port that the host inside is about to use.
        nft(
            &router,
            &format!(
                "table ip sinew {{
                    chain postrouting {{ type nat hook postrouting priority 100; oif eth0 {how}; }}
                    chain input {{ type filter hook input priority 0; iif eth0 drop; }}
                    chain forward {{
                        type filter hook forward priority 0; policy drop;
                        iif lan accept
                        ct state established,related accept
                    }}
                }}"
            ),
        )?;
        Ok(sites)
    }

    /// A host with a private address, to which its router maps all ports of the returned public one, as in a cloud.
    pub fn mapped_host(&mut self) -> Result<(Site, Ipv4Addr)> {
        let site = self.hosts_behind(Nat::Punchable, 1)?.remove(0);
        let rules = format!(
            "add chain ip sinew prerouting {{ type nat hook prerouting priority -100; }}
             add rule ip sinew prerouting iif eth0 dnat to {}
             add rule ip sinew forward ct status dnat accept",
            site.address
        );
        nft(&self.router_of(&site), &rules)?;

        let public = public_address_of(&site);
        Ok((site, public))
    }

    /// A host behind a NAT that lets out only TCP to this port, and only to this host if one is given.
    pub fn confined_host(&mut self, port: u16, to: Option<&Site>) -> Result<Site> {
        let site = self.hosts_behind(Nat::Symmetric, 1)?.remove(0);
        let destination = to.map(|to| format!("ip daddr {}", to.address)).unwrap_or_default();
        let rules = format!(
            "insert rule ip sinew forward iif lan drop
             insert rule ip sinew forward iif lan {destination} tcp dport {port} accept"
        );
        nft(&self.router_of(&site), &rules)?;
        Ok(site)
    }

    /// Cuts or restores the path between the routers of two hosts that are behind NATs.
    pub fn part_routers(&self, one: &Site, other: &Site, parted: bool) -> Result<()> {
        if !parted {
            return nft(&self.router_of(one), "delete table ip parted");
        }

        let other = public_address_of(other);
        let rules = format!(
            "add table ip parted
             add chain ip parted forward {{ type filter hook forward priority -1; }}
             add rule ip parted forward ip saddr {other} drop
             add rule ip parted forward ip daddr {other} drop"
        );
        nft(&self.router_of(one), &rules)
    }

    fn router_of(&self, host: &Site) -> String {
        format!("{}-{}-router", self.name, host.address.octets()[2])
    }

    /// Gives a host on the switch an IPv6 address as well.
    pub fn add_ipv6(&self, host: &Site) -> Result<Ipv6Addr> {
        let address = ipv6_of(host);
        ip(&["-n", name_of(host)?, "address", "add", &format!("{address}/64"), "dev", "eth0", "nodad"])?;
        Ok(address)
    }

    /// From now on this line is between a host and the switch. `seed` decides which packets are lost.
    pub fn put_behind(&self, host: &Site, line: Line, seed: u64) -> Result<()> {
        let (switch, [port, bridge, near, far]) = (self.switch(), devices_of(host));
        let namespace = std::fs::File::open(format!("/run/netns/{switch}"))?;
        // A device belongs to the namespace of the thread that makes it.
        let make = || -> Result<_> {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            let tap = |name| Iface::without_packet_info(name, Mode::Tap).map(Arc::new);
            Ok((tap(&near)?, tap(&far)?))
        };
        let (one, other) = std::thread::scope(|scope| scope.spawn(make).join()).ok().context("no panic")??;
        line.carry(Arc::clone(&one), Arc::clone(&other), seed);
        line.carry(other, one, !seed);
        ip(&["-n", &switch, "link", "add", &bridge, "up", "type", "bridge"])?;
        ip(&["-n", &switch, "link", "set", &far, "master", "switch", "up"])?;
        ip(&["-n", &switch, "link", "set", &near, "master", &bridge, "up"])?;
        ip(&["-n", &switch, "link", "set", &port, "master", &bridge])
    }

    /// The host is on the switch again. What is on its line is lost.
    pub fn remove_line(&self, host: &Site) -> Result<()> {
        let (switch, [port, of_line @ ..]) = (self.switch(), devices_of(host));
        of_line.iter().try_for_each(|device| ip(&["-n", &switch, "link", "delete", device]))?;
        ip(&["-n", &switch, "link", "set", &port, "master", "switch"])
    }

    /// From now on nothing that `from` sends reaches `to`.
    pub fn cut(&self, from: &Site, to: &Site) -> Result<()> {
        nft(name_of(to)?, &format!("add element inet sinew deaf6 {{ {} }}", ipv6_of(from)))?;
        self.cut_ipv4(from, to)
    }

    /// From now on `from` reaches `to` only over IPv6.
    pub fn cut_ipv4(&self, from: &Site, to: &Site) -> Result<()> {
        nft(name_of(to)?, &format!("add element inet sinew deaf {{ {} }}", from.address))
    }

    /// Parts the hosts into two sides that hear nothing of each other.
    pub fn part(&self, left: &[Site], right: &[Site]) -> Result<()> {
        for (one, other) in left.iter().flat_map(|one| right.iter().map(move |other| (one, other))) {
            self.cut(one, other)?;
            self.cut(other, one)?;
        }
        Ok(())
    }

    /// Everybody hears everybody again.
    pub fn heal(&self, hosts: &[Site]) -> Result<()> {
        hosts.iter().try_for_each(|host| nft(name_of(host)?, "flush set inet sinew deaf; flush set inet sinew deaf6"))
    }

    /// From now on so many per cent of the packets that reach these hosts are lost.
    pub fn lose(&self, hosts: &[Site], per_cent: u8) -> Result<()> {
        let rule = format!("add rule inet sinew loss numgen random mod 100 < {per_cent} counter drop");
        hosts.iter().try_for_each(|host| nft(name_of(host)?, &rule))
    }

    /// From now on this host hears other hosts only on one port of `protocol`, and from that port of theirs.
    pub fn only_port(&self, host: &Site, protocol: &str, port: u16) -> Result<()> {
        let open = format!("iif lo accept; {protocol} dport {port} accept; {protocol} sport {port} accept");
        nft(name_of(host)?, &format!("table inet port {{ chain input {{ {INPUT}; policy drop; {open}; }}; }}"))
    }

    /// From now on this host gets no large QUIC packets, except those of handshakes, whose first bit is set.
    pub fn lose_large_datagrams(&self, host: &Site) -> Result<()> {
        nft(
            name_of(host)?,
            &format!("table inet large {{ chain input {{ {INPUT}; udp length > 1000 @th,64,1 0 drop; }}; }}"),
        )
    }

    /// From now on these hosts hear nothing but TCP, as behind many a firewall.
    pub fn only_tcp(&self, hosts: &[Site]) -> Result<()> {
        hosts.iter().try_for_each(|host| nft(name_of(host)?, "insert rule inet sinew loss meta l4proto udp drop"))
    }

    /// From now on what this host sends leaves it at so many megabits per second, and waits at the host until then.
    pub fn slow(&self, host: &Site, megabits: u32) -> Result<()> {
        let (namespace, rate) = (name_of(host)?, format!("{megabits}mbit"));
        let queue = ["qdisc", "add", "dev", "eth0", "root", "tbf", "rate", &rate, "burst", "16kb", "limit", "16mb"];
        run(Command::new("tc").args(["-n", namespace]).args(queue)).map(drop)
    }

    /// Packets that found no room in the queue of a slow host so far.
    pub fn dropped(&self, host: &Site) -> Result<u64> {
        let queue = run(Command::new("tc").args(["-n", name_of(host)?, "-s", "qdisc", "show", "dev", "eth0"]))?;
        let packets = queue.split(['(', ' ', ',']).skip_while(|word| *word != "dropped").nth(1);
        Ok(packets.context("a queue that counts")?.parse()?)
    }

    /// Packets lost at a host so far, on purpose.
    pub fn lost(&self, host: &Site) -> Result<u64> {
        let rules = run(Command::new("ip").args([
            "netns",
            "exec",
            name_of(host)?,
            "nft",
            "list",
            "chain",
            "inet",
            "sinew",
            "loss",
        ]))?;
        let packets = rules.split_whitespace().skip_while(|word| *word != "packets").nth(1);
        packets.map_or(Ok(0), |packets| Ok(packets.parse()?))
    }

    fn switch(&self) -> String {
        format!("{}-switch", self.name)
    }

    fn number(&mut self) -> Result<u8> {
        ensure!(self.hosts < 250, "too many hosts for one network");
        self.hosts += 1;
        Ok(self.hosts)
    }

    fn namespace(&mut self, part: &str) -> Result<String> {
        let name = format!("{}-{part}", self.name);
        ip(&["netns", "add", &name])?;
        self.namespaces.push(name.clone());
        ip(&["-n", &name, "link", "set", "lo", "up"])?;
        Ok(name)
    }

    /// Connects a namespace to the switch. Returns its address there.
    fn plug(&self, namespace: &str, number: u8) -> Result<Ipv4Addr> {
        let (switch, port) = (self.switch(), format!("port{number}"));
        ip(&["-n", &switch, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", namespace])?;
        ip(&["-n", &switch, "link", "set", &port, "master", "switch", "up"])?;
        let [a, b, c] = PUBLIC;
        let address = Ipv4Addr::new(a, b, c, number);
        ip(&["-n", namespace, "address", "add", &format!("{address}/24"), "dev", "eth0"])?;
        ip(&["-n", namespace, "link", "set", "eth0", "up"])?;
        Ok(address)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for name in &self.namespaces {
            // Its devices go with it once the last process in it ended.
            let _ = ip(&["netns", "delete", name]);
        }
    }
}

/// Removes the namespaces of test processes that were killed before they could.
fn remove_leftovers() -> Result<()> {
    let Ok(entries) = std::fs::read_dir("/run/netns") else { return Ok(()) };
    for entry in entries {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let owner = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next()?.parse::<u32>().ok());
        if owner.is_some_and(|pid| !Path::new(&format!("/proc/{pid}")).exists()) {
            ip(&["netns", "delete", &name])?;
        }
    }
    Ok(())
}

/// The address of the router of a host behind a NAT.
fn public_address_of(host: &Site) -> Ipv4Addr {
    let [a, b, c] = PUBLIC;
    Ipv4Addr::new(a, b, c, host.address.octets()[2])
}

/// In a range that counts as public, like [`PUBLIC`].
fn ipv6_of(host: &Site) -> Ipv6Addr {
    Ipv6Addr::new(0x2a11, 9, 0, 0, 0, 0, 0, host.address.octets()[3].into())
}

/// A host's port on the switch, and the bridge and the two ends of its line.
fn devices_of(host: &Site) -> [String; 4] {
    ["port", "line", "near", "far"].map(|kind| format!("{kind}{}", host.address.octets()[3]))
}

fn name_of(site: &Site) -> Result<&str> {
    match &site.place {
        Place::Namespace(name) => Ok(name),
        Place::Host => bail!("{site:?} is in no namespace"),
    }
}

fn ip(arguments: &[&str]) -> Result<()> {
    run(Command::new("ip").args(arguments)).map(drop)
}

/// Runs a script of nftables in a namespace.
fn nft(namespace: &str, script: &str) -> Result<()> {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", namespace, "nft", "-f", "-"]);
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    child.stdin.take().context("stdin is piped")?.write_all(script.as_bytes())?;
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "nft in {namespace}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

pub(crate) fn run(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{command:?}: {}{stdout}{stderr}", output.status);
    Ok(stdout.into_owned())
}
