//! IPv4 and IPv6 on one port.

use std::net::{Ipv6Addr, TcpListener, UdpSocket};

use sinew_link::{Address, BindError, Dialer, Identity, LinkConfig, Listener};

use crate::skip::skip;

const SCHEMES: [&str; 2] = ["quic", "tls"];

/// A port that is free for both TCP and UDP.
fn free_port() -> u16 {
    loop {
        let tcp = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).expect("a port");
        let port = tcp.local_addr().expect("is bound").port();
        if UdpSocket::bind((Ipv6Addr::UNSPECIFIED, port)).is_ok() {
            return port;
        }
    }
}

fn addresses(scheme: &str, hosts: &[&str], port: u16) -> Vec<Address> {
    hosts.iter().map(|host| format!("{scheme}://{host}:{port}").parse().expect("an address")).collect()
}

async fn listen(addresses: &[Address]) -> Result<Vec<Listener>, BindError> {
    Listener::bind_all(addresses, &Identity::generate(), &LinkConfig::default()).await
}

async fn is_reached(listener: &mut Listener, at: &Address) {
    let dialer = Dialer::new(Identity::generate(), LinkConfig::default());
    // A QUIC listener sees the link only after the first write.
    let accepting = async { listener.accept().await.expect("somebody").remote().to_owned() };
    tokio::select! {
        _remote = accepting => {}
        dialled = dialer.dial(at) => { dialled.expect("is reached"); }
    }
}

#[tokio::test]
async fn both_wildcards_share_a_port_in_any_order() {
    if UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        return skip("this host has no IPv6");
    }
    for scheme in SCHEMES {
        for hosts in [["0.0.0.0", "[::]"], ["[::]", "0.0.0.0"], ["[::]", "127.0.0.1"]] {
            let port = free_port();
            let mut listeners = listen(&addresses(scheme, &hosts, port)).await.expect("binds both");
            for (listener, host) in listeners.iter_mut().zip(hosts) {
                let at = if host == "[::]" { "[::1]" } else { "127.0.0.1" };
                is_reached(listener, &addresses(scheme, &[at], port)[0]).await;
            }
        }
    }
}

#[tokio::test]
async fn a_lone_ipv6_wildcard_serves_both_and_does_not_give_way_to_strangers() {
    if UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        return skip("this host has no IPv6");
    }
    for scheme in SCHEMES {
        let port = free_port();
        let wildcard = addresses(scheme, &["[::]"], port);
        let mut listeners = listen(&wildcard).await.expect("binds");
        for at in ["[::1]", "127.0.0.1"] {
            is_reached(&mut listeners[0], &addresses(scheme, &[at], port)[0]).await;
        }
        // Use another port: a QUIC endpoint stays open until its last connection closes.
        let port = free_port();
        let stranger = listen(&addresses(scheme, &["0.0.0.0"], port)).await.expect("binds");
        let wildcard = addresses(scheme, &["[::]"], port);
        assert!(matches!(listen(&wildcard).await, Err(BindError::InUse(_))), "{scheme}");
        drop(stranger);
    }
}
