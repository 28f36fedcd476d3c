//! The first frames of a connection, with a node or a client. Format: `schema/handshake.fbs`.

use sunstar_base::{ClusterId, CoreId, GroupId, NodeId, PeerCore, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::frame::{Frame, PROTOCOL_VERSION};
use sunstar_wire::handshake::{
    ClientHello, ClientHelloReply, PeerHello, PeerHelloReply, PeerPurpose,
};

use super::{Peering, Settings, SocketRole};
use crate::handshake::{LocalNode, Refusal};
use crate::output::PeerCloseReason::{InquiryAnswered, NodeRemoved, Refused};
use crate::output::{DialPurpose, InboundLink, Output, PeerCloseReason};
use crate::proof::UNPROVEN_CODE;
use crate::registry::IncarnationFile;

impl<S: Copy + Ord> Peering<S> {
    /// Checks a client's handshake, and returns the core that is to answer and serve it.
    ///
    /// # Errors
    /// If the client is rejected. The text of [`PeerCloseReason::Refused`] is for [`Self::client_hello_reply`].
    pub fn handle_client_hello(&self, frame: &Frame<'_>) -> Result<CoreId, PeerCloseReason> {
        let hello = ClientHello::parse(frame)?;
        self.local_node().check_client(&hello)?;
        Ok(match hello.group {
            GroupId(0) => self.settings.core,
            group => ShardMap::core_of_group(group, self.settings.core_count),
        })
    }

    /// Encodes the handshake reply to a client whose connection is served by `core`.
    pub fn client_hello_reply(&self, core: CoreId, refusal: Option<String>) -> Vec<u8> {
        let Settings { cluster, node, core_count: smp, admin_port, .. } = self.settings;
        let mut bytes = Vec::new();
        ClientHelloReply {
            protocol: PROTOCOL_VERSION,
            cluster,
            node,
            core,
            smp,
            refusal,
            admin_port,
        }
        .encode(&mut bytes);
        bytes
    }

    /// Answers [`Output::Dial`] with a socket that is connecting, or with none if that failed.
    pub fn handle_dial(&mut self, now: Time, dial: DialPurpose, socket: Option<S>) {
        let Some(socket) = socket else { return self.outgoing_closed(now, dial) };
        let purpose = match dial {
            DialPurpose::Link(peer) if let Some(link) = self.links.get_mut(&peer) => {
                link.dialer.mark_connecting(socket);
                PeerPurpose::ReplicaLink
            }
            DialPurpose::Detector(node) if let Some(detector) = self.detectors.get_mut(&node) => {
                detector.mark_connecting(now, socket);
                PeerPurpose::FailureDetector
            }
            DialPurpose::MapQuery(_) => PeerPurpose::FailureDetector,
            _ => return self.outputs.push_back(Output::Close(socket, NodeRemoved)),
        };
        self.socket_roles.insert(socket, SocketRole::AwaitingHandshakeReply(dial));
        self.handshake_deadlines.start_handshake(now, socket);
        let Settings { cluster, node, incarnation, core, core_count: smp, .. } = self.settings;
        let listed_address = self.map.node(node).map(|me| &me.peer_address);
        let hello = PeerHello {
            protocol: PROTOCOL_VERSION,
            cluster,
            node,
            incarnation,
            core,
            smp,
            purpose,
            wanted_node: dial.target().node,
            wanted_core: dial.target().core,
            epoch: self.map.epoch,
            address: self.settings.peer_address.as_ref().or(listed_address).cloned(),
            nonce: None,
        };
        self.outputs.push_back(Output::Send(socket, self.proofs.begin_call(socket, hello)));
    }

    /// Replaces a connection that this core has made. The node counts as down only if the new one fails, so no election
    /// follows. Other sockets are ignored.
    pub fn redial(&mut self, now: Time, socket: S) {
        let role = self.socket_roles.get(&socket);
        let Some(dial) = role.and_then(|role| role.purpose()) else { return };
        self.socket_roles.remove(&socket);
        self.proofs.forget(socket);
        self.outputs.push_back(Output::Close(socket, PeerCloseReason::Superseded));
        match dial {
            DialPurpose::Link(peer) => {
                self.links.get_mut(&peer).expect("a link outlives its socket").dialer.restart();
            }
            DialPurpose::Detector(node) => {
                self.detectors.get_mut(&node).expect("a detector outlives its socket").reconnect();
            }
            // The node's next call causes another query.
            DialPurpose::MapQuery(_) => return self.outgoing_closed(now, dial),
        }
        self.dial(now, dial);
    }

    pub(super) fn dial(&mut self, now: Time, dial: DialPurpose) {
        match self.address_to_dial(dial.target().node).cloned() {
            Some(address) => self.outputs.push_back(Output::Dial(dial, address)),
            None => self.outgoing_closed(now, dial),
        }
    }

    /// Handles another node's hello, or its proof after that.
    pub(super) fn handle_peer_hello(
        &mut self,
        now: Time,
        socket: S,
        frame: &Frame<'_>,
        store: &mut dyn IncarnationFile,
    ) -> Result<Option<InboundLink>, PeerCloseReason> {
        let (hello, is_proven) = if let Some(exchange) = self.proofs.take_challenged(socket) {
            let answer = exchange.handle_proof(&self.proofs.secrets, frame)?;
            let is_proven = answer.is_some();
            self.outputs.extend(answer.map(|bytes| Output::Send(socket, bytes)));
            (exchange.hello, is_proven)
        } else {
            let hello = PeerHello::parse(frame)?;
            // A proof for a hello that names another node would let the caller pose as that one.
            if hello.nonce.is_some() && hello.wanted_node == self.settings.node {
                let challenge = self.proofs.challenge(socket, (hello, frame));
                self.outputs.push_back(Output::Send(socket, challenge));
                return Ok(None);
            }
            (hello, false)
        };
        if !is_proven && self.requires_proofs() {
            return Err(self.refuse_unproven(socket, &hello));
        }
        self.answer_hello(now, socket, &hello, is_proven, store)
    }

    /// Tells a caller without a proof only who answers here, and what it lacks.
    fn refuse_unproven(&mut self, socket: S, hello: &PeerHello) -> PeerCloseReason {
        let Settings { cluster, node, .. } = self.settings;
        let cause = match self.local_node().check_peer(hello) {
            Err(it @ (Refusal::WrongCluster { .. } | Refusal::WrongNode { .. }))
                if hello.cluster != ClusterId(0) =>
            {
                it.to_string()
            }
            _ => format!(
                "{caller} has not proved a password that {node} accepts: start {caller} with this release, and with \
                 an administrator's present password in --password-file",
                caller = hello.node
            ),
        };
        let refusal = Some(format!("{UNPROVEN_CODE} {cause}"));
        let reply = PeerHelloReply {
            protocol: PROTOCOL_VERSION,
            cluster,
            node,
            refusal,
            ..Default::default()
        };
        self.send(socket, |bytes| reply.encode(bytes));
        PeerCloseReason::Unproven(cause)
    }

    fn answer_hello(
        &mut self,
        now: Time,
        socket: S,
        hello: &PeerHello,
        is_proven: bool,
        store: &mut dyn IncarnationFile,
    ) -> Result<Option<InboundLink>, PeerCloseReason> {
        self.check_hello_for_rival(hello);
        let refusal = self.admit_peer(now, hello, store).err();
        let is_inquiry = hello.cluster == ClusterId(0);
        let gets_map = match refusal {
            None => hello.purpose == PeerPurpose::FailureDetector && hello.epoch < self.map.epoch,
            Some(_) if is_inquiry => self.map.node(hello.node).is_some(),
            Some(_) => self.was_removed(hello),
        };
        let Settings { cluster, node, incarnation, core_count: smp, .. } = self.settings;
        let reply = PeerHelloReply {
            protocol: PROTOCOL_VERSION,
            cluster,
            node,
            incarnation,
            smp,
            refusal,
            map: gets_map.then(|| (self.map.epoch, (self.settings.encode_map)(&self.map))),
            has_met: is_inquiry && self.incarnations().known(hello.node).is_some(),
            came_later: is_inquiry && self.settings.founding_config.is_none(),
            resp_address: self.settings.resp_addresses.cluster.clone(),
            plain_address: self.settings.resp_addresses.plain.clone(),
            has_core_ports: self.settings.resp_addresses.has_core_ports,
        };
        self.send(socket, |bytes| reply.encode(bytes));
        if let Some(refusal) = reply.refusal {
            return Err(if is_inquiry { InquiryAnswered } else { Refused(refusal) });
        }
        if hello.purpose == PeerPurpose::FailureDetector {
            self.socket_roles.insert(socket, SocketRole::InboundDetector(hello.node));
            if !is_proven {
                self.proofs.mark_unproven(now, socket);
            }
            self.record_announced_address(hello);
            return Ok(None);
        }
        self.socket_roles.remove(&socket);
        let from = PeerCore { node: hello.node, core: hello.core };
        Ok(Some(InboundLink { from, core: hello.wanted_core, is_proven }))
    }

    /// Checks that an outgoing handshake was accepted, and by the node that was dialled.
    pub(super) fn check_hello_reply(
        &self,
        called: NodeId,
        reply: &PeerHelloReply,
    ) -> Result<(), PeerCloseReason> {
        match &reply.refusal {
            Some(refusal) => Err(PeerCloseReason::RefusedByPeer(refusal.clone())),
            None => Ok(self.local_node().check_reply(called, reply)?),
        }
    }

    pub(super) fn local_node(&self) -> LocalNode<'_> {
        let Settings { cluster, node, core_count: smp, .. } = self.settings;
        LocalNode { cluster, node, smp, shard_map: &self.map }
    }

    fn admit_peer(
        &mut self,
        now: Time,
        hello: &PeerHello,
        store: &mut dyn IncarnationFile,
    ) -> Result<(), String> {
        if let Err(refusal) = self.local_node().check_peer(hello) {
            if matches!(refusal, Refusal::OutdatedMap { .. }) {
                self.query_map(hello);
            }
            return Err(refusal.to_string());
        }
        // Resume monitoring the node, because it may have restarted, possibly with another disk.
        self.mark_used(now, hello.node);
        let admitted = self.incarnation_store.admit(now, hello.node, hello.incarnation, store);
        admitted.map_err(|error| error.to_string())
    }

    /// Whether the connecting node was removed in a shard map that it has not seen. All peers reject it, so it can
    /// learn of its removal only if the rejection includes the map.
    fn was_removed(&self, hello: &PeerHello) -> bool {
        let is_removed =
            hello.cluster == self.settings.cluster && self.map.node(hello.node).is_none();
        is_removed && (1..self.map.epoch).contains(&hello.epoch)
    }
}
