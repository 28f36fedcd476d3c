//! Bounds what the kernel holds for clients' sockets. A cgroup is charged for it, and no pool sees it.
//!
//! Left alone, Linux takes 4 MiB of output for a client that reads nothing, and hides for seconds that a slow one reads.
//! It also takes 128 KiB of input from each client that waits for the pool. Neither bound here limits the bytes in
//! flight, so a long link stays full.
//!
//! Failures are ignored: the kernel then keeps its own sizes, as it does for input before Linux 5.15.
//!
//! Source: tcp(7), socket(7), and `tcp_notsent_lowat` in the kernel's `ip-sysctl.rst`.

use std::ffi::c_int;
use std::os::fd::{AsFd, AsRawFd};

use rustix::net::sockopt::{set_socket_recv_buffer_size, socket_recv_buffer_size};

/// The input for which a new connection has room: about what TCP sends in its first round trip. Linux doubles it.
pub(crate) const FIRST_INPUT_BYTES: usize = 8 << 10;

/// The input for which Linux has room by default.
const USUAL_INPUT_BYTES: usize = 64 << 10;

/// The flag of `SO_BUF_LOCK` that keeps a receive buffer from growing.
const RECEIVE_BUFFER_LOCK: usize = 2;

/// Has a socket refuse more output while `bytes` of it are not on their way yet.
pub(crate) fn limit_unsent_output(socket: impl AsFd, bytes: usize) {
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, bytes);
}

/// Gives a listener's connections small receive buffers, which Linux enlarges as the node reads them. Returns whether
/// the kernel can.
pub(crate) fn begin_with_small_input(listener: impl AsFd) -> bool {
    // Setting a size locks it, which is safe only if the lock can be lifted.
    lock_input(&listener, false)
        && set_socket_recv_buffer_size(&listener, FIRST_INPUT_BYTES).is_ok()
        && lock_input(&listener, false)
}

/// Keeps a receive buffer from growing, or lets it. With `needs_usual` it first gets the usual size, if it has less. It never
/// shrinks, because the kernel would drop what the client was invited to send.
pub(crate) fn hold_input(socket: impl AsFd, is_held: bool, needs_usual: bool) {
    if lock_input(&socket, is_held)
        && needs_usual
        && socket_recv_buffer_size(&socket).is_ok_and(|bytes| bytes < 2 * USUAL_INPUT_BYTES)
    {
        _ = set_socket_recv_buffer_size(&socket, USUAL_INPUT_BYTES);
        // Older kernels widen the window only when they enlarge the buffer themselves.
        set_option(&socket, libc::IPPROTO_TCP, libc::TCP_WINDOW_CLAMP, USUAL_INPUT_BYTES);
        lock_input(&socket, is_held);
    }
}

fn lock_input(socket: impl AsFd, is_locked: bool) -> bool {
    let locks = if is_locked { RECEIVE_BUFFER_LOCK } else { 0 };
    set_option(socket, libc::SOL_SOCKET, libc::SO_BUF_LOCK, locks)
}

#[expect(unsafe_code, reason = "no safe wrapper among our libraries sets these options")]
fn set_option(socket: impl AsFd, level: c_int, name: c_int, value: usize) -> bool {
    let value = c_int::try_from(value).unwrap_or(c_int::MAX);
    let length = libc::socklen_t::try_from(size_of::<c_int>()).expect("it is small");
    let descriptor = socket.as_fd().as_raw_fd();
    // SAFETY: `socket` and `value` live through the call, which only reads `length` bytes of `value`.
    unsafe { libc::setsockopt(descriptor, level, name, (&raw const value).cast(), length) == 0 }
}
