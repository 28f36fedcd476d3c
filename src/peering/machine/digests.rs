//! Fetches other nodes' status summaries (digests) for the status page, piggybacked on failure detector pings.
//!
//! Summaries are sent only on request, and are opaque bytes here.

use std::sync::Arc;

use sunstar_base::collections::VecMap;
use sunstar_base::limits::HANDSHAKE_BODY_MAX;
use sunstar_base::{Micros, NodeId, Time};

use super::Peering;

/// The maximum size of a ping reply's body. It fits the status digest of a node that leads every possible group.
pub(super) const PONG_BODY_MAX: usize = 2 << 20;

/// A status digest is cached for this long, plus `EXTRA_CACHE_TTL_PER_NODE` for each node, so that at most 20 are fetched per
/// second on average.
const CACHE_TTL: Micros = Micros::from_secs(1);
const EXTRA_CACHE_TTL_PER_NODE: Micros = Micros::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct StatusDigests {
    /// This node's status digest, which is sent to other nodes on request.
    pub(super) own_digest: Vec<u8>,
    /// The nodes whose status summaries are awaited, each with the number of the requesting ping once that is sent.
    pending_requests: VecMap<NodeId, Option<u64>>,
    /// The last status summary received from each node, with its arrival time.
    received: VecMap<NodeId, (Time, Arc<[u8]>)>,
}

impl<S: Copy + Ord> Peering<S> {
    /// On core 0: sets the health summary that peers fetch. An oversized one is dropped, as they would disconnect.
    pub fn publish_digest(&mut self, digest: Vec<u8>) {
        let fits = digest.len() + HANDSHAKE_BODY_MAX <= PONG_BODY_MAX;
        self.digests.own_digest = if fits { digest } else { Vec::new() };
    }

    /// On core 0: starts fetching the missing or stale status digests. Unmonitored nodes are connected to for a while.
    pub fn request_digests(&mut self, now: Time) {
        let kept = Micros(CACHE_TTL.0 + EXTRA_CACHE_TTL_PER_NODE.0 * self.nodes.len() as u64);
        let up = self.nodes.iter().filter(|(_, peer)| peer.up);
        for node in up.map(|(&node, _)| node).collect::<Vec<_>>() {
            self.mark_used(now, node);
            if self.digests.received.get(&node).is_none_or(|(at, _)| now.since(*at) >= kept) {
                self.digests.pending_requests.entry(node).or_default();
            }
        }
    }

    /// Whether a status summary requested from another node has yet to arrive.
    pub fn awaits_digests(&self) -> bool {
        !self.digests.pending_requests.is_empty()
    }

    /// Returns the last status summary of `node`, even if it is down now. Empty if it answered without one.
    pub fn digest_of(&self, node: NodeId) -> Option<Arc<[u8]>> {
        self.digests.received.get(&node).map(|(_, digest)| digest.clone())
    }
}

impl StatusDigests {
    /// Whether ping `number` should ask `node` for its status summary.
    pub(super) fn should_request_in_ping(&mut self, node: NodeId, number: u64) -> bool {
        let request = self.pending_requests.get_mut(&node);
        request.is_some_and(|ping| *ping.get_or_insert(number) == number)
    }

    pub(super) fn record_reply(&mut self, now: Time, node: NodeId, number: u64, digest: Vec<u8>) {
        if self.pending_requests.get(&node) == Some(&Some(number)) {
            self.pending_requests.remove(&node);
            self.received.insert(node, (now, digest.into()));
        }
    }

    /// Cancels the pending digest request to `node`, whose connection has closed.
    pub(super) fn cancel_request(&mut self, node: NodeId) {
        self.pending_requests.remove(&node);
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.cancel_request(node);
        self.received.remove(&node);
    }
}
