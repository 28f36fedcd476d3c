//! Fetches other nodes' parts of the status page, on the failure detector's pings.
//!
//! Nothing is sent unless somebody asks. A digest is opaque here. An older program answers without one.

use std::sync::Arc;

use sunstar_base::collections::VecMap;
use sunstar_base::limits::HANDSHAKE_BODY_MAX;
use sunstar_base::{Micros, NodeId, Time};

use super::Peering;

/// The longest body of an answer to a ping. The digest of a node that leads every possible group fits.
pub(super) const PONG_BODY_MAX: usize = 2 << 20;

/// A digest is reused for this long, plus `KEPT_PER_NODE` for each node: at most 20 are fetched per second on average.
const KEPT: Micros = Micros::from_secs(1);
const KEPT_PER_NODE: Micros = Micros::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct Digests {
    /// What other nodes get.
    pub(super) own: Vec<u8>,
    /// The nodes whose digests are awaited, with the number of the ping that asked, once it is sent.
    awaited: VecMap<NodeId, Option<u64>>,
    /// The last answer of each node, and when it came.
    received: VecMap<NodeId, (Time, Arc<[u8]>)>,
}

impl<S: Copy + Ord> Peering<S> {
    /// On core 0: sets what other nodes get. One that is too long is withheld, because they would hang up.
    pub fn publish_digest(&mut self, digest: Vec<u8>) {
        let fits = digest.len() + HANDSHAKE_BODY_MAX <= PONG_BODY_MAX;
        self.digests.own = if fits { digest } else { Vec::new() };
    }

    /// On core 0: begins to fetch the digests that are missing or old. Dormant nodes are watched for a while.
    pub fn request_digests(&mut self, now: Time) {
        let kept = Micros(KEPT.0 + KEPT_PER_NODE.0 * self.nodes.len() as u64);
        let up = self.nodes.iter().filter(|(_, peer)| peer.up);
        for node in up.map(|(&node, _)| node).collect::<Vec<_>>() {
            self.note_use(now, node);
            if self.digests.received.get(&node).is_none_or(|(at, _)| now.since(*at) >= kept) {
                self.digests.awaited.entry(node).or_default();
            }
        }
    }

    /// Whether a requested digest has yet to arrive.
    pub fn awaits_digests(&self) -> bool {
        !self.digests.awaited.is_empty()
    }

    /// The last digest of `node`, also if it is down now. Empty if it answered without one.
    pub fn digest_of(&self, node: NodeId) -> Option<Arc<[u8]>> {
        self.digests.received.get(&node).map(|(_, digest)| digest.clone())
    }
}

impl Digests {
    /// Whether the ping with this `number` is to ask for a digest.
    pub(super) fn asks(&mut self, node: NodeId, number: u64) -> bool {
        self.awaited.get_mut(&node).is_some_and(|ping| *ping.get_or_insert(number) == number)
    }

    pub(super) fn answered(&mut self, now: Time, node: NodeId, number: u64, digest: Vec<u8>) {
        if self.awaited.get(&node) == Some(&Some(number)) {
            self.awaited.remove(&node);
            self.received.insert(node, (now, digest.into()));
        }
    }

    /// The connection on which the answer would come is gone.
    pub(super) fn cancel(&mut self, node: NodeId) {
        self.awaited.remove(&node);
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.cancel(node);
        self.received.remove(&node);
    }
}
