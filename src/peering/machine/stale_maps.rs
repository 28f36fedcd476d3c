//! Reaches the nodes that this node's map lacks, or lists at a former address.
//!
//! Maps spread over links, and change only while the shard master has a majority. Both may need just those nodes.
//!
//! - A caller that has joined or moved in a newer map is refused, and called back for that map. The call is an ordinary
//!   handshake, so its certificate is checked, and it answers only a member whose data directory it accepts.
//! - A caller that has moved before any map says so is admitted. While it does not answer at its address in the map,
//!   every other attempt goes to the address that it has announced. So a copy of a running node is never dialled.

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::limits::NODES_MAX;
use sunstar_base::{NodeId, Time, is_majority};
use sunstar_wire::handshake::{PeerHello, PeerHelloReply};

use super::Peering;
use crate::output::{DialPurpose, Output, PeerCloseReason, PeerEvent};

/// What a core knows of other nodes beyond its map.
#[derive(Debug, Default)]
pub(super) struct MapCorrections {
    /// On core 0: the nodes that are being asked for their maps.
    pub(super) queried_nodes: VecSet<NodeId>,
    /// On core 0: the address in each node's last handshake, if it was not the map's.
    announced_addresses: VecMap<NodeId, String>,
    /// The announced addresses that are dialled in place of the map's. Core 0 sets them for all cores.
    dialled_addresses: VecMap<NodeId, String>,
}

impl MapCorrections {
    pub(super) fn set_dialled_address(&mut self, node: NodeId, address: Option<String>) {
        match address {
            Some(address) => self.dialled_addresses.insert(node, address),
            None => self.dialled_addresses.remove(&node),
        };
    }

    pub(super) fn forget_addresses(&mut self, node: NodeId) {
        self.announced_addresses.remove(&node);
        self.dialled_addresses.remove(&node);
    }
}

impl<S: Copy + Ord> Peering<S> {
    /// Returns the address that the certificate of the sender of `hello` must name; `None` if it is refused anyway.
    pub fn address_to_verify(&self, hello: &PeerHello) -> Option<&str> {
        let listed = self.map.node(hello.node)?;
        (!self.local_node().has_missed_arrival(hello)).then_some(&listed.peer_address)
    }

    pub(super) fn address_to_dial(&self, node: NodeId) -> Option<&String> {
        let listed = &self.map.node(node)?.peer_address;
        Some(self.map_corrections.dialled_addresses.get(&node).unwrap_or(listed))
    }

    /// Asks the sender of `hello` for its newer map, unless the shard master can send that.
    pub(super) fn query_map(&mut self, hello: &PeerHello) {
        let Some(address) = hello.address.clone() else { return };
        // After `recover-quorum`, a node that this one has seen removed can have a higher epoch.
        let met = self.incarnations().known(hello.node).map(|it| it.incarnation);
        let is_retired = self.map.node(hello.node).is_none() && met == Some(hello.incarnation);
        let is_member = self.map.node(self.settings.node).is_some();
        if is_retired || !is_member || self.reaches_shard_master() {
            return;
        }
        let queried = &mut self.map_corrections.queried_nodes;
        if queried.len() < NODES_MAX && queried.insert(hello.node) {
            self.outputs.push_back(Output::Dial(DialPurpose::MapQuery(hello.node), address));
        }
    }

    /// Passes on the map in the reply to [`Self::query_map`]. Returns why the connection ends.
    pub(super) fn finish_map_query(
        &mut self,
        node: NodeId,
        reply: PeerHelloReply,
    ) -> PeerCloseReason {
        if let Some(refusal) = reply.refusal {
            return PeerCloseReason::RefusedByPeer(refusal);
        }
        let is_from_node = (reply.cluster, reply.node) == (self.settings.cluster, node);
        if let Some((epoch, bytes)) = reply.map.filter(|_| is_from_node) {
            self.outputs.push_back(Output::MapReceived(epoch, bytes));
        }
        PeerCloseReason::InquiryAnswered
    }

    /// Records the address in an admitted node's handshake.
    pub(super) fn record_announced_address(&mut self, hello: &PeerHello) {
        let listed = self.map.node(hello.node).map(|it| &it.peer_address);
        let announced = &mut self.map_corrections.announced_addresses;
        match hello.address.as_ref().filter(|&address| Some(address) != listed) {
            Some(address) => announced.insert(hello.node, address.clone()),
            None => announced.remove(&hello.node),
        };
    }

    /// Chooses where `node` is dialled next, after the failure detector's connection has ended or failed.
    pub(super) fn choose_next_address(&mut self, now: Time, node: NodeId, was_up: bool) {
        let MapCorrections { announced_addresses, dialled_addresses, .. } = &self.map_corrections;
        if dialled_addresses.contains_key(&node) {
            self.broadcast_event(now, PeerEvent::DialAt(node, None));
        } else if !was_up && let Some(address) = announced_addresses.get(&node).cloned() {
            self.broadcast_event(now, PeerEvent::DialAt(node, Some(address)));
        }
    }

    fn reaches_shard_master(&self) -> bool {
        let is_up = |it| it == self.settings.node || self.nodes.get(&it).is_some_and(|it| it.up);
        is_majority(&self.map.meta.members, is_up)
    }
}
