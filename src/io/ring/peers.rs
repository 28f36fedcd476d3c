//! Connections to other nodes: performs the I/O that `peering` requests.

use std::net::SocketAddr;
use std::rc::Rc;

use sunstar_base::CoreId;
use sunstar_metrics::REMOVED_MESSAGE;
use sunstar_peering::{InboundLink, Output, PeerCloseReason, ReachedNode, RivalCluster};
use sunstar_placement::ShardMap;
use sunstar_reactor::{Input, PeerSend};
use sunstar_wire::frame::{Frame, FrameKind};

use super::core::CoreLoop;
use super::dialling::DialOrigin;
use super::mesh_message::MeshMessage;
use super::role::Role;
use super::socket::DetachedSocket;
use super::sockets::Token;
use crate::data_dir::{PeersFile, record_rival_cluster};

/// The maximum unsent bytes on a peer link. Further messages are dropped.
const UNSENT_BYTES_MAX: usize = 64 << 20;

impl CoreLoop {
    pub(super) fn handle_peering_output(&mut self) {
        while let Some(output) = self.peering.poll() {
            match output {
                Output::Dial(dial, name) => self.dialler.look_up(DialOrigin::Peering(dial), name),
                Output::Send(token, bytes) => self.send(token, bytes),
                Output::Close(token, reason) => {
                    if let (PeerCloseReason::Unproven(_), Some(it)) =
                        (&reason, self.sockets.get(token))
                    {
                        self.auth.acl.borrow_mut().record_unproven_peer(it.address, self.now);
                    }
                    self.close(token, &reason.into());
                }
                Output::Broadcast(update) => {
                    self.mesh.broadcast(|| MeshMessage::PeerUpdate(update.clone()));
                }
                Output::NodeUp(reached) => {
                    let ReachedNode { node, incarnation, is_first_incarnation, core_count } =
                        reached;
                    self.step(Input::NodeUp {
                        node,
                        incarnation,
                        is_first_incarnation,
                        core_count,
                    });
                }
                Output::NodeDown(node) => self.step(Input::NodeDown { node }),
                Output::LinkReset(peer) => self.step(Input::PeerLinkReset { peer }),
                Output::MapReceived(epoch, bytes) => {
                    self.step(Input::MapFromHandshake { epoch, bytes: &bytes });
                }
                Output::RivalClusterFound(rival) => self.handle_rival_cluster(rival),
            }
        }
    }

    /// Stops serving a cluster that was probably bootstrapped by mistake, because another cluster lists this node as a
    /// member. Only the operator may discard data.
    fn handle_rival_cluster(&self, rival: RivalCluster) {
        let RivalCluster { cluster, peer: caller, .. } = rival;
        if rival.may_wipe_data_dir(self.node.is_first_start) {
            let cluster = format!("{:016x}", cluster.0);
            tracing::warn!(cluster, %caller, "the cluster exists already: this node starts over as its member");
            return self.node.stop_for_data_dir_reset();
        }
        let error = record_rival_cluster(&self.node.config.data_dir, cluster, caller);
        tracing::error!("{error}");
        // Exit immediately, because a graceful shutdown would keep acknowledging writes.
        crate::system::exit(1);
    }

    /// Sends bytes to another node's core, queueing them until the link is up. Drops them if the link's buffer is full.
    pub(super) fn send_to_peer(&mut self, PeerSend { to, bytes }: PeerSend) {
        let Some((token, bytes)) = self.peering.route(self.now, to, bytes) else {
            return self.handle_peering_output();
        };
        let waiting = self.sockets.get(token).map_or(0, super::socket::Socket::unsent_bytes);
        let is_full = self.backpressure.pool.is_link_over_share(waiting, self.peering.link_count());
        if waiting + bytes.len() <= UNSENT_BYTES_MAX && !is_full {
            self.send(token, bytes);
        }
    }

    /// Passes a handshake, ping or pong frame to `Peering`. `rest` holds the bytes read after it.
    pub(super) fn handle_peer_frame(&mut self, token: Token, frame: &Frame<'_>, rest: &[u8]) {
        if frame.kind == FrameKind::PeerProof
            && let Some(socket) = self.sockets.get(token)
            && self.auth.acl.borrow().throttles_peer(socket.address.ip(), self.now)
        {
            self.peering.ignore_passwords(token);
        }
        let time = (self.now, self.node.clock.wall_time(self.now));
        let inbound = self.peering.handle_frame(
            time,
            token,
            frame,
            &mut PeersFile(&self.node.config.data_dir),
        );
        if !self.peering.awaits_handshake(token) {
            self.auth.handshakes.remove(token);
        }
        if self.peering.is_outbound_established(token) {
            self.sockets.set_role(token, Role::Peer);
        }
        self.handle_peering_output();
        if let Some(link) = inbound
            && let Some(detached) = self.detach_socket(token, rest)
        {
            if link.core == self.id {
                self.adopt_link(detached, link);
            } else {
                self.mesh.send(link.core, MeshMessage::PeerSocket(detached, link));
            }
        }
    }

    pub(super) fn adopt_link(&mut self, detached: DetachedSocket, link: InboundLink) {
        if let Some(token) = self.sockets.insert(detached, Role::LinkIn(link.from)) {
            self.peering.add_inbound_link(self.now, token, link);
            self.handle_peering_output();
        }
    }

    /// Begins to connect to another node, if an address was found for its `name`.
    pub(super) fn dial(&mut self, caller: DialOrigin, name: &str, address: Option<SocketAddr>) {
        let budget = self.descriptor_budget();
        // A gateway sends a password, which a stranger at a missing node's address must not get.
        let is_unproven =
            matches!(caller, DialOrigin::Gateway(_)) && !self.peering.trusts_client_address(name);
        let address = address.filter(|_| !is_unproven);
        let mut connect = |role: Role| {
            let address = address?;
            let tunnel = self.auth.security.outbound_tls().map(|tls| tls.connect(name)).transpose();
            let tunnel =
                tunnel.inspect_err(|error| tracing::warn!(%error, "cannot connect")).ok()?;
            let token = self.sockets.connect(address, tunnel, role, |socket| {
                let is_admitted =
                    role.port().is_some_and(|port| budget.allows_socket(port, socket));
                if !is_admitted {
                    self.acceptor.warning_limiter.warn_rejected(self.now, address);
                }
                is_admitted
            });
            if token.is_none() {
                self.dialler.mark_unreachable(address);
            }
            token
        };
        match (caller, &mut self.gateway) {
            (DialOrigin::Peering(dial), _) => {
                self.peering.handle_dial(self.now, dial, connect(Role::Calling));
            }
            (DialOrigin::Gateway(connection), Some(listener))
                if listener.transport.is_dialling(connection) =>
            {
                let token = connect(Role::Forward(connection));
                listener.transport.finish_dial(connection, token, self.now);
            }
            (DialOrigin::Gateway(_), _) => {}
        }
        self.handle_peering_output();
    }

    pub(super) fn adopt_shard_map(&mut self, map: Rc<ShardMap>) {
        if self.id == CoreId(0) {
            let (epoch, me) = (map.epoch, self.node.config.node);
            tracing::info!(epoch, nodes = map.nodes.len(), "goes by a new shard map");
            if map.node(me).is_none() && self.peering.map().node(me).is_some() {
                tracing::warn!(epoch, "this node {REMOVED_MESSAGE}");
            }
        }
        self.peering.adopt_shard_map(self.now, map);
        self.handle_peering_output();
    }
}
