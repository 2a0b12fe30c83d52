//! Answers the one request that libp2p sends through netlink: the list of the host's addresses.

use std::net::Ipv4Addr;

/// Source: netlink(7) and rtnetlink(7).
pub(super) fn addresses(request: &[u8], own: Ipv4Addr) -> Vec<u8> {
    let sequence = &request[8..12];
    let message = |kind: u16, body: &[u8]| {
        let length = (16 + body.len() as u32).to_ne_bytes();
        let flags = (libc::NLM_F_MULTI as u16).to_ne_bytes();
        [&length[..], &kind.to_ne_bytes(), &flags, sequence, &[0; 4], body].concat()
    };

    let address = |interface: u32, address: Ipv4Addr, prefix: u8| {
        let head = [libc::AF_INET as u8, prefix, 0, 0];
        let attribute = [8_u16.to_ne_bytes(), libc::IFA_ADDRESS.to_ne_bytes()].concat();
        message(libc::RTM_NEWADDR, &[&head[..], &interface.to_ne_bytes(), &attribute, &address.octets()].concat())
    };

    [address(1, Ipv4Addr::LOCALHOST, 8), address(2, own, 24), message(libc::NLMSG_DONE as u16, &[0; 4])].concat()
}
