//! Corrects this node's addresses in the shard map, once after each start.
//!
//! The node first asks the shard master for its map, because its own may be old or derived from its settings. The answer
//! also proves that the leader reaches this process. A copy of a running node gets none, and so changes nothing.

use sunstar_base::backoff::Backoff;
use sunstar_base::{Micros, Time};
use sunstar_placement::{NodeInfo, ShardMap};

use crate::effects::AdminOutcome;
use crate::messages::master::{NodePlacement, PlacementOperation};

/// The ID of the requests. No driver counts this far.
pub(crate) const ADDRESS_TICKET: u64 = 1 << 59;

const QUERY_BACKOFF: Backoff = Backoff::from_millis(50, 2_000);

/// How often the log says that the map still has other addresses.
const WARNING_INTERVAL: Micros = Micros::from_secs(10);

/// The state of a node that has not yet seen its addresses in the shard master's map.
pub(crate) struct AddressCorrection {
    advertised: NodeInfo,
    began_at: Time,
    next_request_at: Time,
    next_warning_at: Time,
    /// Whether an answer since the last request has shown other addresses.
    is_map_wrong: bool,
    last_refusal: Option<String>,
}

impl AddressCorrection {
    pub(crate) fn new(now: Time, advertised: NodeInfo) -> Self {
        Self {
            advertised,
            began_at: now,
            next_request_at: now,
            next_warning_at: now + WARNING_INTERVAL,
            is_map_wrong: false,
            last_refusal: None,
        }
    }

    pub(crate) const fn deadline(&self) -> Time {
        self.next_request_at
    }

    /// Returns the request to the shard master that is due, if any. `map` is this core's.
    pub(crate) fn take_request(&mut self, now: Time, map: &ShardMap) -> Option<PlacementOperation> {
        if now < self.next_request_at {
            return None;
        }
        self.next_request_at = now + QUERY_BACKOFF.after_failing(now.since(self.began_at));
        self.warn_if_overdue(now, map);
        if !std::mem::take(&mut self.is_map_wrong) {
            return Some(PlacementOperation::Query { epoch: None });
        }
        let NodeInfo { id: node, client_address, peer_address } = self.advertised.clone();
        Some(PlacementOperation::AddNode {
            node,
            client_address,
            peer_address,
            zone: None,
            memory: None,
        })
    }

    /// Handles the answer to a request. Returns whether nothing is left to correct.
    pub(crate) fn handle_answer(&mut self, now: Time, answer: AdminOutcome) -> bool {
        let NodeInfo { id, client_address, peer_address } = &self.advertised;
        let is_outdated = |it: &NodePlacement| {
            it.node == *id
                && (it.client_address != *client_address || it.peer_address != *peer_address)
        };
        match answer {
            AdminOutcome::ShardMaster(Ok(view)) if view.nodes.iter().any(is_outdated) => {
                (self.is_map_wrong, self.next_request_at) = (true, now);
            }
            AdminOutcome::ShardMaster(Ok(_)) => return true,
            AdminOutcome::ShardMaster(Err(refusal)) => self.last_refusal = Some(refusal.message),
            AdminOutcome::Group(_) => unreachable!("only the shard master is asked"),
        }
        false
    }

    fn warn_if_overdue(&mut self, now: Time, map: &ShardMap) {
        let NodeInfo { id, client_address, peer_address } = &self.advertised;
        let Some(listed) = map.node(*id).filter(|it| **it != self.advertised) else { return };
        if self.next_warning_at <= now {
            self.next_warning_at = now + WARNING_INTERVAL;
            tracing::warn!(
                refusal = self.last_refusal.take(),
                "the shard map still lists this node at {}/{}, not at {peer_address}/{client_address}. A majority of \
                 g0 must reach it there, no copy of it may run, and with TLS its certificate must name both hosts",
                listed.peer_address,
                listed.client_address
            );
        }
    }
}
