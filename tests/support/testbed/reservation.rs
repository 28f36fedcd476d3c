//! Machine-wide exclusive reservations of names.
//!
//! A reservation is an abstract Unix socket. The kernel gives its name to one socket in each network namespace, and frees
//! it however the process ends.

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Takes `name` until the result is dropped. Returns `None` if somebody holds it.
pub(crate) fn reserve(name: &str) -> Option<UnixDatagram> {
    let address = SocketAddr::from_abstract_name(format!("sunstar-testbed-{name}"));
    match UnixDatagram::bind_addr(&address.expect("a short name")) {
        Err(error) if error.kind() == ErrorKind::AddrInUse => None,
        bound => Some(bound.expect("a free descriptor")),
    }
}

/// Whether this thread ends with a test. The harness names such a thread after its test, as `sunstar-compat` does.
pub(crate) fn is_test_thread() -> bool {
    std::thread::current().name().is_some_and(|name| name != "main")
}
