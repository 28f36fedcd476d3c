//! What the tests of the bundled parts share.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use futures_lite::future;
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};

use super::runtime::IoBackend;
use super::timers::sleep;

/// Only a test that hangs waits this long.
pub(super) const PATIENCE: Duration = Duration::from_mins(2);

/// A loopback port that the kernel gives to nobody else. It refuses connections, except while a host listens on it.
pub(super) struct Reserved {
    pub address: SocketAddr,
    _socket: OwnedFd,
}

impl Reserved {
    pub(super) fn new() -> Self {
        Self::at((Ipv4Addr::LOCALHOST, 0).into()).unwrap()
    }

    pub(super) fn at(address: SocketAddr) -> io::Result<Self> {
        let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let socket = net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        net::sockopt::set_socket_reuseaddr(&socket, true)?;
        net::bind(&socket, &address)?;
        Ok(Self { address: net::getsockname(&socket)?.try_into()?, _socket: socket })
    }
}

/// Runs a test in an executor of its own.
pub(super) fn run(test: impl Future<Output = ()>) {
    let watchdog = async {
        sleep(PATIENCE).await;
        panic!("the test hangs");
    };
    IoBackend::Auto.run(future::or(test, watchdog)).unwrap();
}

/// Lets the executor work until the condition holds.
pub(super) async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        sleep(Duration::from_millis(1)).await;
    }
}
