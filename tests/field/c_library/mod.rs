//! The functions of the C library that the simulator replaces.
//!
//! The linker prefers a function of the program to that of the C library, so the standard library, tokio, quinn and
//! libp2p all call these. On a simulated thread they ask the [kernel](crate::kernel). Other threads, such as those of
//! the test harness, get the real functions.
//!
//! A variadic function is declared with its longest list of arguments. On Linux, integers and pointers are passed in
//! the same way in both cases.
#![allow(unsafe_code, reason = "this module is the C interface")]

/// Defines C functions. Each runs its block if its condition holds, and otherwise calls the C library.
macro_rules! replace {
    ($(fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty, if $condition:expr => $body:block)*) => {$(
        #[unsafe(no_mangle)]
        #[allow(unused_unsafe)]
        unsafe extern "C" fn $name($($argument: $kind),*) -> $result {
            // SAFETY: the caller keeps the contract of the C function, so its pointers are valid.
            unsafe { if $condition { $body } else { real!($name: fn($($kind),*) -> $result)($($argument),*) } }
        }
    )*};
}

/// The C library's own function of this name. Needs an `unsafe` block.
macro_rules! real {
    ($name:ident: fn($($kind:ty),*) -> $result:ty) => {{
        use std::sync::atomic::{AtomicPtr, Ordering};
        static ADDRESS: AtomicPtr<libc::c_void> = AtomicPtr::new(std::ptr::null_mut());

        let mut address = ADDRESS.load(Ordering::Relaxed);
        if address.is_null() {
            address = libc::dlsym(libc::RTLD_NEXT, concat!(stringify!($name), "\0").as_ptr().cast());
            ADDRESS.store(address, Ordering::Relaxed);
        }
        std::mem::transmute::<*mut libc::c_void, unsafe extern "C" fn($($kind),*) -> $result>(address)
    }};
}

mod descriptors;
mod files;
mod machine;
mod sockets;
pub(crate) mod threads;

use crate::kernel::{Errno, Outcome};

/// Returns an outcome as C does: the value, or -1 with the error in `errno`.
fn returned<T: From<i8>>(outcome: Outcome<T>) -> T {
    outcome.unwrap_or_else(|error| {
        set_errno(error);
        T::from(-1)
    })
}

fn set_errno(error: Errno) {
    // SAFETY: every thread has its own `errno`.
    unsafe { *libc::__errno_location() = error };
}
