//! Allocates loopback addresses that are unique among all threads and processes that use the testbed.
//!
//! A port that is merely free now may be taken before its node listens, or while that node is down. So ports
//! are reserved, in blocks.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::os::unix::net::UnixDatagram;

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};

use crate::reservation::{is_test_thread, reserve};

/// Returns an address of `127.0.0.1` that is free, and reserved until this test ends, or else this process.
///
/// # Panics
/// If all ports are reserved or in use.
pub fn free_address() -> SocketAddr {
    thread_local! {
        /// What is left of the block that this thread reserved last.
        static UNUSED: RefCell<Range<u16>> = const { RefCell::new(0..0) };
    }
    UNUSED.with_borrow_mut(|unused| {
        loop {
            let mut addresses = unused.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
            match addresses.find(|address| is_free(*address)) {
                Some(address) => return address,
                None => *unused = reserve_block(),
            }
        }
    })
}

fn reserve_block() -> Range<u16> {
    thread_local! {
        static RESERVED: RefCell<Vec<UnixDatagram>> = const { RefCell::new(Vec::new()) };
    }
    let blocks = PORTS.step_by(BLOCK_PORTS.into());
    // Threads begin at different blocks, so that a port is seldom used again soon after its release.
    let first = rustix::thread::gettid().as_raw_pid().unsigned_abs() as usize * 97 % blocks.len();
    for start in blocks.clone().cycle().skip(first).take(blocks.len()) {
        if let Some(reservation) = reserve(&format!("ports-{start}")) {
            if is_test_thread() {
                RESERVED.with_borrow_mut(|reserved| reserved.push(reservation));
            } else {
                // Other threads may use the addresses after this one has ended.
                std::mem::forget(reservation);
            }
            return start..start + BLOCK_PORTS;
        }
    }
    panic!("no ports of {PORTS:?} can be reserved");
}

/// Binds as a server does, but does not listen: a child that another thread is starting holds a copy of the
/// socket for a moment, and a listening copy would keep the node out.
fn is_free(address: SocketAddr) -> bool {
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    let socket = socket.expect("a free descriptor");
    sockopt::set_socket_reuseaddr(&socket, true).and_then(|()| bind(&socket, &address)).is_ok()
}

/// The ports to allocate. They lie below the ephemeral range, so that a restarted node finds its ports free.
const PORTS: Range<u16> = 10_000..32_752;

/// The ports per block: enough for three nodes and their proxies. Each block costs a descriptor.
const BLOCK_PORTS: u16 = 16;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn no_address_is_given_twice_though_nobody_listens() {
        let take = || (0..40).map(|_| free_address()).collect::<Vec<_>>();
        let threads = [(); 4].map(|()| std::thread::spawn(take));
        let all: BTreeSet<_> = threads.into_iter().flat_map(|it| it.join().unwrap()).collect();
        assert_eq!(all.len(), 160);
    }

    #[test]
    fn a_port_that_a_stranger_listens_on_is_skipped() {
        let mut next = free_address();
        next.set_port(next.port() + 1);
        // If the bind fails, another program already listens on the port.
        let _stranger = TcpListener::bind(next);
        assert_ne!(free_address(), next);
    }
}
