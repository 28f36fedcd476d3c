//! Shared helpers for the I/O tests.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use futures_lite::future;
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};

use super::runtime::IoBackend;
use super::timers::sleep;

pub(super) const TEST_TIMEOUT: Duration = Duration::from_mins(2);

/// A loopback port reserved for one test. It refuses connections unless a host is listening on it.
pub(super) struct ReservedPort {
    pub address: SocketAddr,
    _socket: OwnedFd,
}

impl ReservedPort {
    pub(super) fn new() -> Self {
        Self::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap()
    }

    pub(super) fn bind(address: SocketAddr) -> io::Result<Self> {
        let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let socket = net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        net::sockopt::set_socket_reuseaddr(&socket, true)?;
        net::bind(&socket, &address)?;
        Ok(Self { address: net::getsockname(&socket)?.try_into()?, _socket: socket })
    }
}

pub(super) fn run_test(test: impl Future<Output = ()>) {
    let watchdog = async {
        sleep(TEST_TIMEOUT).await;
        panic!("the test hangs");
    };
    IoBackend::Auto.run(future::or(test, watchdog)).unwrap();
}

pub(super) async fn wait_until(holds: impl Fn() -> bool) {
    while !holds() {
        sleep(Duration::from_millis(1)).await;
    }
}
