//! The calls that all simulated descriptors share, and epoll.

use std::slice;

use libc::{c_int, c_long, c_uint, c_ulong, epoll_event};

use super::returned;
use super::threads::is_simulated;
use crate::kernel::{self, is_ours};

replace! {
    fn close(descriptor: c_int) -> c_int, if is_ours(descriptor) => {
        kernel::with(|kernel| kernel.close(descriptor));
        0
    }

    fn fcntl(descriptor: c_int, command: c_int, argument: c_long) -> c_int, if is_ours(descriptor) => {
        match command {
            libc::F_DUPFD | libc::F_DUPFD_CLOEXEC => returned(kernel::with(|kernel| kernel.duplicate(descriptor))),
            libc::F_GETFL => libc::O_RDWR | libc::O_NONBLOCK,
            _ => 0,
        }
    }

    // Simulated descriptors never block.
    fn ioctl(descriptor: c_int, request: c_ulong, argument: c_long) -> c_int, if is_ours(descriptor) => {
        returned(if request == libc::FIONBIO as c_ulong { Ok(0) } else { Err(libc::ENOTTY) })
    }

    fn eventfd(count: c_uint, flags: c_int) -> c_int, if is_simulated() => {
        kernel::with(|kernel| kernel.open_waker())
    }

    fn epoll_create1(flags: c_int) -> c_int, if is_simulated() => {
        kernel::with(|kernel| kernel.open_epoll())
    }

    fn epoll_ctl(epoll: c_int, operation: c_int, descriptor: c_int, event: *mut epoll_event) -> c_int,
    if is_ours(epoll) => {
        let event = (operation != libc::EPOLL_CTL_DEL).then(|| *event);
        kernel::with(|kernel| kernel.watch(descriptor, event));
        0
    }

    fn epoll_wait(epoll: c_int, events: *mut epoll_event, capacity: c_int, timeout_ms: c_int) -> c_int,
    if is_ours(epoll) => {
        let events = slice::from_raw_parts_mut(events, capacity as usize);
        let (count, end_of_turn) = kernel::with(|kernel| kernel.wait(events, timeout_ms));

        // Outside of the kernel, because the waker writes to an eventfd.
        if let Some(waker) = end_of_turn {
            waker.wake();
            kernel::with(|kernel| kernel.turn_has_ended());
        }
        count as c_int
    }
}
