//! Watches the IP addresses of this host.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;
use std::{fs, io};

use futures::future::ready;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use tokio::time::sleep;

/// How often the addresses are read from files, while the system does not report them.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) type Addresses = BTreeSet<IpAddr>;

/// All addresses of the host, now and after each change. The stream never ends.
pub(crate) fn watch() -> BoxStream<'static, Addresses> {
    // A hardened service may not use netlink, and any process can be out of descriptors for a moment.
    let attempt = || {
        let reported = stream::iter(reported().ok()).flatten();
        let pause = stream::once(async { sleep(POLL_INTERVAL).await }).filter_map(|()| ready(None));
        reported.chain(stream::once(async { listed() })).chain(pause)
    };
    stream::repeat_with(attempt).flatten().boxed()
}

/// The addresses as netlink reports them, until its socket fails.
///
/// On a point-to-point interface, as of a VPN, if-watch would report the other end.
#[cfg(target_os = "linux")]
fn reported() -> io::Result<impl Stream<Item = Addresses> + Send> {
    use futures::TryStreamExt;
    use rtnetlink::MulticastGroup::{Ipv4Ifaddr, Ipv6Ifaddr};
    use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};

    fn own_end(message: AddressMessage) -> Option<IpAddr> {
        let ends = message.attributes.into_iter().filter_map(|attribute| match attribute {
            AddressAttribute::Local(ip) => Some((true, ip)),
            AddressAttribute::Address(ip) => Some((false, ip)),
            _ => None,
        });
        ends.max().map(|(_, ip)| ip)
    }

    let (connection, handle, changes) = rtnetlink::new_multicast_connection(&[Ipv4Ifaddr, Ipv6Ifaddr])?;

    // Each change leads to a new list, so a notification that the kernel has dropped does no harm.
    let occasions = stream::iter([()]).chain(changes.ready_chunks(1_024).map(drop));
    let lists = occasions.then(move |()| handle.address().get().execute().map_ok(own_end).try_collect::<Vec<_>>());

    let lists = lists.take_until(connection).take_while(|list| ready(list.is_ok()));
    Ok(lists.map(|list| list.into_iter().flatten().flatten().collect()))
}

#[cfg(not(target_os = "linux"))]
use self::reported_by_if_watch as reported;

#[cfg(any(test, not(target_os = "linux")))]
fn reported_by_if_watch() -> io::Result<impl Stream<Item = Addresses> + Send> {
    use if_watch::IfEvent;

    let changes = if_watch::tokio::IfWatcher::new()?.ready_chunks(1_024);
    Ok(changes.scan(Addresses::new(), |addresses, changes| {
        for change in changes {
            match change {
                Ok(IfEvent::Up(net)) => addresses.insert(net.addr()),
                Ok(IfEvent::Down(net)) => addresses.remove(&net.addr()),
                Err(_) => return ready(None),
            };
        }
        ready(Some(addresses.clone()))
    }))
}

/// The addresses in Linux's `/proc`. Without these files, only the loopback address is known.
fn listed() -> Addresses {
    let read = |name| fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap_or_default();
    parse(&read("fib_trie"), &read("if_inet6"))
}

fn parse(routes: &str, ipv6: &str) -> Addresses {
    let mut addresses = Addresses::from([Ipv4Addr::LOCALHOST.into()]);

    // A line with an address is followed by a line for each of its routes.
    let mut current = None;
    for line in routes.lines().map(str::trim) {
        match line.strip_prefix("|-- ") {
            Some(ip) => current = ip.parse::<IpAddr>().ok(),
            None if line == "/32 host LOCAL" => addresses.extend(current),
            None => {}
        }
    }

    let numbers = ipv6.lines().filter_map(|line| u128::from_str_radix(line.split(' ').next()?, 16).ok());
    addresses.extend(numbers.map(|number| IpAddr::from(Ipv6Addr::from_bits(number))));
    addresses
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[tokio::test]
    async fn each_source_names_the_loopback_address() {
        let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
        assert!(pin!(reported().unwrap()).next().await.unwrap().contains(&loopback));
        assert!(pin!(reported_by_if_watch().unwrap()).any(|list| ready(list.contains(&loopback))).await);
    }

    #[test]
    fn the_files_name_only_the_hosts_own_addresses() {
        let routes = "Local:\n  +-- 10.8.0.0/24 2 0 2\n     |-- 10.8.0.5\n        /32 link UNICAST\n     \
                      |-- 10.8.0.6\n        /32 host LOCAL\n     |-- 127.0.0.0\n        /8 host LOCAL\n";
        let found = parse(routes, "fd000000000000000000000000000007 02 40 00 80     eth0\n");

        assert_eq!(found, ["10.8.0.6", "127.0.0.1", "fd00::7"].map(|ip| ip.parse::<IpAddr>().unwrap()).into());
    }
}
