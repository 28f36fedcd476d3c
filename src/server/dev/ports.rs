//! Chooses ports that remain available when a node restarts.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;

/// Returns the first of `count` consecutive free loopback ports. The search starts at a per-process offset, and skips
/// `reserved` ports, which are chosen but not yet bound.
///
/// The ports lie below the ephemeral range (`ip_local_port_range`, from 32768), so that an outgoing connection cannot
/// take a node's port while the node restarts.
///
/// # Errors
/// If no range of that size is free.
pub(crate) fn find_free_range(count: u16, reserved: &[Range<u16>]) -> io::Result<u16> {
    let span = PORT_MAX - PORT_MIN;
    let start = std::process::id() * SEARCH_STRIDE % u32::from(span);
    let start = u16::try_from(start).expect("below PORT_MAX");
    let candidates =
        (0..span / count).map(|step| PORT_MIN + (start + step * count) % (span - count));
    let is_available = |port| !reserved.iter().any(|it| it.contains(&port)) && is_free(port);
    for first in candidates {
        if (first..first + count).all(is_available) {
            return Ok(first);
        }
    }
    Err(io::Error::other(format!(
        "no {count} adjacent free ports from {PORT_MIN} to {PORT_MAX}: name some with --base-port"
    )))
}

/// Returns whether `port` can be bound. It is not reserved, so a node that loses the race for it reports that its
/// address is in use.
pub(crate) fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// The stride between the ports at which processes start searching. It exceeds the ports that one cluster needs.
const SEARCH_STRIDE: u32 = 16;

const PORT_MIN: u16 = 10_000;

const PORT_MAX: u16 = 32_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_search_skips_ports_in_use() {
        // Another test may take a free port first.
        let (taken, _listener) = loop {
            let port = find_free_range(3, &[]).expect("some are free") + 1;
            if let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
                break (port, listener);
            }
        };
        let other = find_free_range(3, &[]).expect("others are free");
        assert!(!(other..other + 3).contains(&taken), "{other} overlaps {taken}");
    }
}
