//! Tracks and limits the memory buffered by a core's connections.
//!
//! | buffer | per connection | per core | when exceeded |
//! |---|---|---|---|
//! | clients: partial frames | 4 MiB | a quarter of `--memory` divided by the number of cores, but 32 MiB at least | the client that holds most is closed |
//! | clients: unsent replies | 16 MiB; not read past 1 MiB | the same, together | the same |
//! | clients of Redis: commands in flight or queued, unsent replies | one pipelined batch; execution pauses past 1 MiB | the same, together | the same |
//! | clients of Redis: long commands and replies, pipelines that are read ahead | `client-query-buffer-limit` | counted by the gateway: half of `--memory` for all cores | the command is refused, or the pipeline's client is closed |
//! | links to other nodes' cores: unsent data | 64 MiB | 256 MiB | what is over a link's share is dropped: Raft sends it again |
//! | links that are connecting | 1 MiB, or one frame | | dropped |
//! | links from other nodes' cores: partial frames | 16 MiB | | |
//! | frames for another core of this node | 64 MiB divided by the number of cores, 4 MiB at least | | `Overloaded` |
//!
//! Closing a connection costs its client time and nothing else: it reconnects, and its sessions record which commands
//! were executed. The connection that holds most is chosen, so that many small ones do not displace each other, and a
//! client that reads nothing does not block others.
//!
//! The reactor's own bounds are at the top of `reactor/host/memory_usage.rs`.

use std::cell::Cell;
use std::rc::Rc;

use super::role::Role;

/// The lower bound of the per-core limit on bytes buffered for client connections.
const CLIENT_BUFFER_LIMIT_MIN: u64 = 32 << 20;

/// The total unsent bytes allowed on peer links. Above it, each link is limited to an equal share.
const PEER_UNSENT_BYTES_MAX: usize = 256 << 20;

#[derive(Clone, Debug, Default)]
pub(super) struct BufferTotals {
    client_bytes: Rc<Cell<usize>>,
    peer_bytes: Rc<Cell<usize>>,
}

/// The bytes buffered by one connection, included in the core's total until this is dropped.
#[derive(Debug)]
pub(super) struct BufferUsage {
    core_total_bytes: Rc<Cell<usize>>,
    bytes: usize,
}

impl BufferTotals {
    /// Creates the buffered-bytes counter for a new connection. Its role may change, but never from client to peer.
    pub(super) fn track_connection(&self, role: Role) -> BufferUsage {
        let total = if role.is_client() { &self.client_bytes } else { &self.peer_bytes };
        BufferUsage { core_total_bytes: total.clone(), bytes: 0 }
    }

    pub(super) fn client_bytes(&self) -> usize {
        self.client_bytes.get()
    }

    pub(super) fn peer_bytes(&self) -> usize {
        self.peer_bytes.get()
    }

    /// Whether a link with `waiting` unsent bytes is over its share, if the core has `links` links.
    pub(super) fn is_peer_buffer_over_share(&self, waiting: usize, links: usize) -> bool {
        self.peer_bytes() > PEER_UNSENT_BYTES_MAX && waiting > PEER_UNSENT_BYTES_MAX / links.max(1)
    }
}

impl BufferUsage {
    pub(super) fn set(&mut self, bytes: usize) {
        self.core_total_bytes.set(self.core_total_bytes.get() - self.bytes + bytes);
        self.bytes = bytes;
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for BufferUsage {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The most bytes that a core's client connections may hold, given its share of `--memory`.
pub(super) fn client_bytes_max(memory: u64) -> usize {
    usize::try_from((memory / 4).max(CLIENT_BUFFER_LIMIT_MIN)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_counts_toward_the_total_until_dropped() {
        let buffers = BufferTotals::default();
        let mut one = buffers.track_connection(Role::ClientGreeting);
        let mut other = buffers.track_connection(Role::Client);
        one.set(100);
        other.set(50);
        one.set(30);
        assert_eq!((buffers.client_bytes(), buffers.peer_bytes(), one.bytes()), (80, 0, 30));
        drop(one);
        assert_eq!(buffers.client_bytes(), 50);
    }

    #[test]
    fn link_keeps_its_share_when_other_links_are_full() {
        let buffers = BufferTotals::default();
        let mut slow = buffers.track_connection(Role::Peer);
        assert!(!buffers.is_peer_buffer_over_share(PEER_UNSENT_BYTES_MAX, 4));
        slow.set(PEER_UNSENT_BYTES_MAX + 1);
        assert!(buffers.is_peer_buffer_over_share(PEER_UNSENT_BYTES_MAX + 1, 4));
        assert!(!buffers.is_peer_buffer_over_share(PEER_UNSENT_BYTES_MAX / 4, 4));
    }

    #[test]
    fn client_buffer_limit_has_a_minimum() {
        assert_eq!([1 << 20, 4 << 30].map(client_bytes_max), [32 << 20, 1 << 30]);
    }
}
