//! Failure detection: core 0 keeps a connection to core 0 of each other node, and tells the other cores the result.
//!
//! - A node that loses another closes that node's connection too, so both ends learn of it.
//! - A restarted process needs a new connection, so it is always reported down between two runs.
//! - Pings name the nodes that were replaced, which spreads an administrator's decision.

use sunstar_base::{CoreId, Incarnation, NodeId, Time, WallTime};
use sunstar_wire::frame::{Frame, FrameKind};
use sunstar_wire::handshake::{PeerHelloReply, Ping};

use super::{PeerNodeStatus, Peering, SocketRole};
use crate::clock_offset::ClockOffset;
use crate::detector::{Action, silence_max};
use crate::incarnations::IncarnationRecord;
use crate::output::{DialPurpose, Output, PeerCloseReason, PeerEvent, ReachedNode, RespAddresses};
use crate::registry::{IncarnationFile, NoSpace};

impl<S: Copy + Ord> Peering<S> {
    /// Handles an event about a peer, sent by another core.
    pub fn handle_event(&mut self, now: Time, event: PeerEvent) {
        match event {
            PeerEvent::Up(reached, resp_addresses) => {
                let ReachedNode { node, incarnation, core_count, .. } = reached;
                let peer = PeerNodeStatus {
                    up: true,
                    came_up_at: now,
                    down_since: now,
                    incarnation,
                    core_count,
                    resp_addresses,
                    down_count: self.nodes.get(&node).map_or(0, |before| before.down_count),
                    ..PeerNodeStatus::default()
                };
                if self.nodes.insert(node, peer).is_some_and(|before| before.is_unmonitored) {
                    // An unmonitored node may have restarted unnoticed, so report it down first.
                    self.outputs.push_back(Output::NodeDown(node));
                }
                self.mark_used(now, node);
                self.outputs.push_back(Output::NodeUp(reached));
            }
            PeerEvent::Down(node) => {
                if let Some(peer) = self.nodes.get_mut(&node) {
                    (peer.up, peer.is_unmonitored, peer.round_trip) = (false, false, None);
                    (peer.down_since, peer.down_count) = (now, peer.down_count + 1);
                }
                self.digests.cancel_request(node);
                self.mark_used(now, node);
                self.drop_links(now, node);
                self.outputs.push_back(Output::NodeDown(node));
            }
            PeerEvent::DialAt(node, address) => {
                self.map_corrections.set_dialled_address(node, address);
            }
            PeerEvent::MonitoringStopped(node) => {
                if let Some(peer) = self.nodes.get_mut(&node) {
                    (peer.is_unmonitored, peer.clock_offset, peer.round_trip) = (true, None, None);
                }
                self.digests.cancel_request(node);
            }
            PeerEvent::MonitoringUnneeded(_) | PeerEvent::MonitoringNeeded(_)
                if self.settings.core != CoreId(0) => {}
            PeerEvent::MonitoringUnneeded(node) => self.stop_monitoring_if_unneeded(now, node),
            PeerEvent::MonitoringNeeded(node) => self.resume_monitoring(now, node),
            // Close the replaced node's inbound connections, so that a new handshake checks its data directory ID.
            PeerEvent::IncarnationReplaced(node) => {
                let is_from_node = |role: SocketRole| role.inbound_node() == Some(node);
                self.close_if(now, is_from_node, || PeerCloseReason::Superseded);
            }
        }
    }

    /// On core 0: accepts `incarnation` in place of the node's earlier one.
    ///
    /// # Errors
    /// If that cannot be stored. The earlier incarnation then stays.
    pub fn replace_incarnation(
        &mut self,
        (now, wall): (Time, WallTime),
        node: NodeId,
        incarnation: Incarnation,
        store: &mut dyn IncarnationFile,
    ) -> Result<(), NoSpace> {
        if self.incarnation_store.replace(wall.0 / 1_000_000, node, incarnation, store)? {
            self.handle_node_replaced(now, node);
        }
        Ok(())
    }

    /// On core 0: sets whether this node's answers to pings say that it refuses writes for lack of RAM.
    pub const fn set_lacks_ram(&mut self, lacks_ram: bool) {
        self.lacks_ram = lacks_ram;
    }

    /// On core 0: returns this node or a monitored one, if it refuses writes for lack of RAM.
    pub fn node_lacking_ram(&self) -> Option<NodeId> {
        if self.lacks_ram {
            return Some(self.settings.node);
        }
        let peer = self.nodes.iter().find(|(_, it)| it.lacks_ram && it.up && !it.is_unmonitored);
        peer.map(|(&node, _)| node)
    }

    pub(super) fn poll_detectors(&mut self, now: Time) {
        let silence_max = silence_max(self.settings.election_timeout);
        let actions =
            self.detectors.iter_mut().map(|(&node, it)| (node, it.poll(now, silence_max)));
        let due: Vec<_> = actions.filter(|(_, action)| *action != Action::Nothing).collect();
        for (node, action) in due {
            match action {
                Action::Nothing => {}
                Action::Connect => self.dial(now, DialPurpose::Detector(node)),
                Action::CloseSocket(socket) => self.close(now, socket, PeerCloseReason::NodeDown),
                Action::Ping(socket, number) => {
                    let replaced = self.incarnations().replacements();
                    let wants_digest = self.digests.should_request_in_ping(node, number);
                    let ping = Ping { number, replaced, wants_digest, ..Ping::default() };
                    self.send(socket, |bytes| ping.encode(bytes));
                }
            }
        }
    }

    pub(super) fn finish_detector_handshake(
        &mut self,
        now: Time,
        socket: S,
        node: NodeId,
        mut reply: PeerHelloReply,
        store: &mut dyn IncarnationFile,
    ) -> Result<(), PeerCloseReason> {
        let PeerHelloReply { incarnation, smp, .. } = reply;
        if let Some((epoch, bytes)) = reply.map.take()
            && self.local_node().check_reply(node, &reply).is_ok()
            && self.incarnations().known(node).is_some_and(|known| known.incarnation == incarnation)
        {
            self.outputs.push_back(Output::MapReceived(epoch, bytes));
        }
        // Check the cluster ID in replies too, not only on incoming connections: a cluster that has removed this node
        // never connects to it.
        if reply.node == node {
            self.check_peer_cluster_id(node, reply.cluster);
        }
        self.check_hello_reply(node, &reply)?;
        let admitted = self.incarnation_store.admit(now, node, incarnation, store);
        admitted.map_err(|error| PeerCloseReason::Refused(error.to_string()))?;
        self.socket_roles
            .insert(socket, SocketRole::OutboundEstablished(DialPurpose::Detector(node)));
        self.detectors.get_mut(&node).expect("a detector outlives its socket").mark_up(now, socket);
        tracing::info!(%node, %incarnation, smp, "node up");
        let is_first_incarnation = self.incarnations().is_unreplaced(node);
        let addresses = RespAddresses {
            cluster: reply.resp_address,
            plain: reply.plain_address,
            has_core_ports: reply.has_core_ports,
        };
        let reached = ReachedNode { node, incarnation, is_first_incarnation, core_count: smp };
        self.broadcast_event(now, PeerEvent::Up(reached, addresses));
        Ok(())
    }

    pub(super) fn handle_ping(
        &mut self,
        now: Time,
        clock: WallTime,
        socket: S,
        from: NodeId,
        frame: &Frame<'_>,
        store: &mut dyn IncarnationFile,
    ) -> Result<(), PeerCloseReason> {
        let Ping { number, replaced, wants_digest, .. } = parse_ping(FrameKind::Ping, frame)?;
        if self.clone_detector.record_ping(from, socket) {
            tracing::error!(
                node = %from,
                "two processes run as this node, on copies of one data directory, and writes can be lost: stop the copy"
            );
        }
        let digest = if wants_digest { self.digests.own_digest.clone() } else { Vec::new() };
        let pong = Ping { number, clock, digest, lacks_ram: self.lacks_ram, ..Ping::default() };
        self.send(socket, |bytes| pong.encode_pong(bytes));
        for replacement in replaced {
            if replacement.node == self.settings.node {
                if replacement.incarnation != self.settings.incarnation {
                    tracing::warn!(%from, incarnation = %replacement.incarnation, "this node was replaced");
                }
            } else if self.nodes.contains_key(&replacement.node)
                && self.incarnation_store.merge(&replacement, store)
            {
                self.handle_node_replaced(now, replacement.node);
            }
        }
        Ok(())
    }

    pub(super) fn handle_pong(
        &mut self,
        now: Time,
        wall: WallTime,
        node: NodeId,
        frame: &Frame<'_>,
    ) -> Result<(), PeerCloseReason> {
        let pong = parse_ping(FrameKind::Pong, frame)?;
        let detector = self.detectors.get_mut(&node).expect("a detector outlives its socket");
        detector.record_pong(now);
        self.digests.record_reply(now, node, pong.number, pong.digest);
        let Some(peer) = self.nodes.get_mut(&node) else { return Ok(()) };
        peer.lacks_ram = pong.lacks_ram;
        peer.round_trip = Some(detector.round_trip_lower_bound(now, pong.number));
        if let Some(round_trip) = detector.round_trip(now, pong.number) {
            let newer = ClockOffset::from_round_trip(pong.clock, wall, round_trip);
            peer.clock_offset =
                Some(peer.clock_offset.map_or(newer, |known| known.pick_more_precise(newer)));
        }
        Ok(())
    }

    pub(super) fn detector_socket_closed(&mut self, now: Time, node: NodeId) {
        let Some(detector) = self.detectors.get_mut(&node) else { return };
        // A node also counts as up without a connection while it is unmonitored or being redialled.
        let was_up = detector.mark_down(now)
            || self.nodes.get(&node).is_some_and(|peer| peer.up || peer.is_unmonitored);
        self.choose_next_address(now, node, was_up);
        if was_up {
            tracing::info!(%node, "node down");
            let pings = SocketRole::InboundDetector(node);
            self.close_if(now, |role| role == pings, || PeerCloseReason::NodeDown);
            self.broadcast_event(now, PeerEvent::Down(node));
        }
    }

    fn handle_node_replaced(&mut self, now: Time, node: NodeId) {
        let IncarnationRecord { incarnation, generation } =
            self.incarnations().known(node).expect("just stored");
        tracing::warn!(%node, %incarnation, generation, "another incarnation of the node is let in");
        if self.is_unmonitored(node) {
            self.mark_used(now, node);
            self.broadcast_event(now, PeerEvent::Down(node));
        }
        if let Some(detector) = self.detectors.get_mut(&node) {
            detector.reset_backoff();
        }
        self.broadcast_event(now, PeerEvent::IncarnationReplaced(node));
        let Some(peer) = self.nodes.get(&node).filter(|peer| peer.up) else { return };
        if peer.incarnation == incarnation {
            // The node is already up with its new data directory, but was announced as having its original one. Correct
            // that.
            let reached = ReachedNode {
                node,
                incarnation,
                is_first_incarnation: false,
                core_count: peer.core_count,
            };
            self.broadcast_event(now, PeerEvent::Up(reached, peer.resp_addresses.clone()));
        } else {
            let detector = SocketRole::OutboundEstablished(DialPurpose::Detector(node));
            self.close_if(now, |role| role == detector, || PeerCloseReason::Superseded);
        }
    }

    pub(super) fn broadcast_event(&mut self, now: Time, event: PeerEvent) {
        self.outputs.push_back(Output::Broadcast(event.clone()));
        self.handle_event(now, event);
    }
}

fn parse_ping(kind: FrameKind, frame: &Frame<'_>) -> Result<Ping, PeerCloseReason> {
    if frame.kind == kind { Ok(Ping::parse(frame)?) } else { Err(PeerCloseReason::UnexpectedFrame) }
}
