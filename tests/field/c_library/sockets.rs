//! The calls on sockets. A simulated thread cannot open a real socket, so no packet leaves the process.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::{ptr, slice};

use libc::{c_int, c_uint, c_void, iovec, mmsghdr, msghdr, sockaddr, sockaddr_in, socklen_t};

use super::returned;
use super::threads::is_simulated;
use crate::kernel::{self, Name, Outcome, is_ours};

/// The size of `sockaddr_nl`.
const NETLINK_ADDRESS: socklen_t = 12;

unsafe fn read_name(address: *const sockaddr) -> Option<Name> {
    // SAFETY: the caller passes null, or an address of the family that it names.
    unsafe {
        if address.as_ref()?.sa_family != libc::AF_INET as libc::sa_family_t {
            return Some(Name::Netlink);
        }

        let address = address.cast::<sockaddr_in>().read_unaligned();
        let ip = Ipv4Addr::from(u32::from_be(address.sin_addr.s_addr));
        Some(Name::Ip(SocketAddrV4::new(ip, u16::from_be(address.sin_port))))
    }
}

unsafe fn write_name(name: Name, address: *mut sockaddr, length: *mut socklen_t) {
    if address.is_null() {
        return;
    }

    // SAFETY: the caller has room for an address of its socket's family.
    unsafe {
        match name {
            Name::Netlink => {
                ptr::write_bytes(address.cast::<u8>(), 0, NETLINK_ADDRESS as usize);
                (*address).sa_family = libc::AF_NETLINK as _;
                *length = NETLINK_ADDRESS;
            }
            Name::Ip(name) => {
                address.cast::<sockaddr_in>().write_unaligned(sockaddr_in {
                    sin_family: libc::AF_INET as _,
                    sin_port: name.port().to_be(),
                    sin_addr: libc::in_addr { s_addr: name.ip().to_bits().to_be() },
                    sin_zero: [0; 8],
                });
                *length = size_of::<sockaddr_in>() as _;
            }
        }
    }
}

unsafe fn bytes<'a>(buffer: *const c_void, length: usize) -> &'a [u8] {
    // SAFETY: the caller passes a buffer of this length.
    if length == 0 { &[] } else { unsafe { slice::from_raw_parts(buffer.cast(), length) } }
}

unsafe fn gathered(parts: *const iovec, count: usize) -> Vec<u8> {
    // SAFETY: the caller passes this many valid parts.
    let parts = (0..count).map(|index| unsafe { bytes((*parts.add(index)).iov_base, (*parts.add(index)).iov_len) });
    parts.collect::<Vec<_>>().concat()
}

fn transmit(socket: c_int, data: &[u8], to: Option<Name>) -> isize {
    returned(kernel::with(|kernel| kernel.send(socket, data, to)).map(|sent| sent as isize))
}

/// Returns the number of bytes, and the sender of a datagram.
unsafe fn receive(socket: c_int, buffer: *mut c_void, room: usize, flags: c_int) -> Outcome<(isize, Option<Name>)> {
    let peeks = flags & libc::MSG_PEEK != 0;
    let (data, from) = kernel::with(|kernel| kernel.receive(socket, room, peeks))?;
    let copied = data.len().min(room);

    // SAFETY: the caller passes a buffer with this much room.
    unsafe { ptr::copy_nonoverlapping(data.as_ptr(), buffer.cast(), copied) };

    let length = if flags & libc::MSG_TRUNC != 0 { data.len() } else { copied };
    Ok((length as isize, from))
}

/// Fills only the first part of the message's buffer, since no caller has a second.
unsafe fn receive_message(socket: c_int, message: &mut msghdr, flags: c_int) -> Outcome<isize> {
    // SAFETY: the caller passes a message with valid buffers.
    unsafe {
        let (length, from) = receive(socket, (*message.msg_iov).iov_base, (*message.msg_iov).iov_len, flags)?;
        if let Some(from) = from {
            write_name(from, message.msg_name.cast(), &mut message.msg_namelen);
        }

        message.msg_controllen = 0;
        message.msg_flags = 0;
        Ok(length)
    }
}

replace! {
    fn socket(family: c_int, kind: c_int, protocol: c_int) -> c_int, if is_simulated() => {
        let kind = kind & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC);
        returned(kernel::with(|kernel| kernel.open_socket(family, kind)))
    }

    fn bind(socket: c_int, address: *const sockaddr, length: socklen_t) -> c_int, if is_ours(socket) => {
        let Some(Name::Ip(address)) = read_name(address) else { return 0 };
        returned(kernel::with(|kernel| kernel.bind(socket, address)).map(|()| 0))
    }

    fn listen(socket: c_int, backlog: c_int) -> c_int, if is_ours(socket) => {
        returned(kernel::with(|kernel| kernel.listen(socket)).map(|()| 0))
    }

    fn accept4(socket: c_int, address: *mut sockaddr, length: *mut socklen_t, flags: c_int) -> c_int,
    if is_ours(socket) => {
        returned(kernel::with(|kernel| kernel.accept(socket)).map(|(accepted, peer)| {
            write_name(Name::Ip(peer), address, length);
            accepted
        }))
    }

    fn connect(socket: c_int, address: *const sockaddr, length: socklen_t) -> c_int, if is_ours(socket) => {
        let Some(Name::Ip(address)) = read_name(address) else { return returned(Err(libc::EAFNOSUPPORT)) };
        returned(kernel::with(|kernel| kernel.connect(socket, address)).map(|()| 0))
    }

    fn shutdown(socket: c_int, how: c_int) -> c_int, if is_ours(socket) => {
        if how == libc::SHUT_RD {
            return 0;
        }
        returned(kernel::with(|kernel| kernel.finish(socket)).map(|()| 0))
    }

    fn getsockname(socket: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int, if is_ours(socket) => {
        let name = kernel::with(|kernel| kernel.local_name(socket));
        returned(name.map(|name| write_name(name, address, length)).map(|()| 0))
    }

    fn getpeername(socket: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int, if is_ours(socket) => {
        let name = kernel::with(|kernel| kernel.peer_name(socket));
        returned(name.map(|name| write_name(name, address, length)).map(|()| 0))
    }

    fn setsockopt(socket: c_int, level: c_int, option: c_int, value: *const c_void, length: socklen_t) -> c_int,
    if is_ours(socket) => {
        let value = bytes(value, length as usize).first_chunk().map_or(1, |first| c_int::from_ne_bytes(*first));
        returned(kernel::with(|kernel| kernel.set_option(socket, (level, option), value)).map(|()| 0))
    }

    fn getsockopt(socket: c_int, level: c_int, option: c_int, value: *mut c_int, length: *mut socklen_t) -> c_int,
    if is_ours(socket) => {
        returned(kernel::with(|kernel| kernel.option(socket, (level, option))).map(|found| {
            value.write_unaligned(found);
            *length = size_of::<c_int>() as _;
            0
        }))
    }

    fn write(socket: c_int, buffer: *const c_void, length: usize) -> isize, if is_ours(socket) => {
        transmit(socket, bytes(buffer, length), None)
    }

    fn writev(socket: c_int, parts: *const iovec, count: c_int) -> isize, if is_ours(socket) => {
        transmit(socket, &gathered(parts, count as usize), None)
    }

    fn send(socket: c_int, buffer: *const c_void, length: usize, flags: c_int) -> isize, if is_ours(socket) => {
        transmit(socket, bytes(buffer, length), None)
    }

    fn sendto(socket: c_int, buffer: *const c_void, length: usize, flags: c_int, to: *const sockaddr, size: socklen_t)
    -> isize, if is_ours(socket) => {
        transmit(socket, bytes(buffer, length), read_name(to))
    }

    fn sendmsg(socket: c_int, message: *const msghdr, flags: c_int) -> isize, if is_ours(socket) => {
        let message = &*message;
        transmit(socket, &gathered(message.msg_iov, message.msg_iovlen as _), read_name(message.msg_name.cast()))
    }

    fn read(socket: c_int, buffer: *mut c_void, room: usize) -> isize, if is_ours(socket) => {
        recv(socket, buffer, room, 0)
    }

    fn recv(socket: c_int, buffer: *mut c_void, room: usize, flags: c_int) -> isize, if is_ours(socket) => {
        returned(receive(socket, buffer, room, flags).map(|(length, _)| length))
    }

    fn recvfrom(socket: c_int, buffer: *mut c_void, room: usize, flags: c_int, from: *mut sockaddr, size: *mut socklen_t)
    -> isize, if is_ours(socket) => {
        returned(receive(socket, buffer, room, flags).map(|(length, sender)| {
            if let Some(sender) = sender {
                write_name(sender, from, size);
            }
            length
        }))
    }

    fn recvmsg(socket: c_int, message: *mut msghdr, flags: c_int) -> isize, if is_ours(socket) => {
        returned(receive_message(socket, &mut *message, flags))
    }

    fn recvmmsg(socket: c_int, messages: *mut mmsghdr, count: c_uint, flags: c_int, timeout: *mut c_void) -> c_int,
    if is_ours(socket) => {
        for (index, message) in slice::from_raw_parts_mut(messages, count as usize).iter_mut().enumerate() {
            match receive_message(socket, &mut message.msg_hdr, flags) {
                Ok(length) => message.msg_len = length as c_uint,
                Err(error) if index == 0 => return returned(Err(error)),
                Err(_) => return index as c_int,
            }
        }
        count as c_int
    }
}
