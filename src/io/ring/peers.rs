//! Connections with other nodes: carries out what `peering` decides.

use std::net::SocketAddr;
use std::rc::Rc;

use sunstar_base::{CoreId, PeerCore};
use sunstar_metrics::REMOVED;
use sunstar_peering::{Inbound, Output, Reached, Rival};
use sunstar_placement::ShardMap;
use sunstar_reactor::{Input, PeerSend};
use sunstar_wire::frame::Frame;

use super::core::Core;
use super::dialling::Caller;
use super::letter::Letter;
use super::role::Role;
use super::socket::Handed;
use super::sockets::Token;
use crate::data_dir::{PeersFile, note_rival};

/// Bytes that wait for a link, at most; what exceeds it is dropped.
const WAITING_MAX: usize = 64 << 20;

impl Core {
    pub(super) fn pump_peering(&mut self) {
        while let Some(output) = self.peering.poll() {
            match output {
                Output::Dial(dial, name) => self.dialler.look_up(Caller::Peering(dial), name),
                Output::Send(token, bytes) => self.send(token, bytes),
                Output::Close(token, ending) => self.close(token, &ending.into()),
                Output::Broadcast(news) => self.mesh.broadcast(|| Letter::News(news.clone())),
                Output::NodeUp(Reached { node, incarnation, first, smp }) => {
                    self.step(Input::NodeUp { node, incarnation, first, smp });
                }
                Output::NodeDown(node) => self.step(Input::NodeDown { node }),
                Output::LinkReset(peer) => self.step(Input::PeerLinkReset { peer }),
                Output::MapTold(epoch, bytes) => self.step(Input::MapTold { epoch, bytes: &bytes }),
                Output::Rival(rival) => self.yield_to(rival),
            }
        }
    }

    /// Gives up a cluster that was probably founded by mistake. Only the operator can give up data.
    fn yield_to(&self, rival @ Rival { cluster, caller, .. }: Rival) {
        if rival.allows_start_over(self.node.is_first_start) {
            let cluster = format!("{:016x}", cluster.0);
            tracing::warn!(cluster, %caller, "the cluster exists already: this node starts over as its member");
            return self.node.start_over();
        }
        let error = note_rival(&self.node.config.data_dir, cluster, caller);
        tracing::error!("{error}");
        // An orderly stop would go on acknowledging writes.
        std::process::exit(1);
    }

    /// Sends bytes to another node's core, at once or when its link is up. They are dropped if too
    /// much waits.
    pub(super) fn send_to_peer(&mut self, PeerSend { to, bytes }: PeerSend) {
        let Some((token, bytes)) = self.peering.route(self.now, to, bytes) else {
            return self.pump_peering();
        };
        let waiting = self.sockets.get(token).map_or(0, super::socket::Socket::unsent);
        let is_full = self.sockets.buffers.is_link_full(waiting, self.peering.links());
        if waiting + bytes.len() <= WAITING_MAX && !is_full {
            self.send(token, bytes);
        }
    }

    /// Passes a greeting, its answer, a ping or a pong to the peering. `rest` is what was read
    /// after the frame.
    pub(super) fn take_peer_frame(&mut self, token: Token, frame: &Frame<'_>, rest: &[u8]) {
        self.auth.handshakes.end(token);
        let time = (self.now, self.node.clock.wall(self.now));
        let inbound =
            self.peering.frame(time, token, frame, &mut PeersFile(&self.node.config.data_dir));
        if self.peering.is_answered(token) {
            self.sockets.set_role(token, Role::Peer);
        }
        self.pump_peering();
        if let Some(Inbound { from, core }) = inbound
            && let Some(handed) = self.hand_over(token, rest)
        {
            if core == self.id {
                self.adopt_link(handed, from);
            } else {
                self.mesh.send(core, Letter::Link(handed, from));
            }
        }
    }

    pub(super) fn adopt_link(&mut self, handed: Handed, from: PeerCore) {
        if let Some(token) = self.sockets.insert(handed, Role::LinkIn(from)) {
            self.peering.link_in(self.now, token, from);
            self.pump_peering();
        }
    }

    /// Begins to connect to another node, if an address was found for its `name`.
    pub(super) fn call(&mut self, caller: Caller, name: &str, address: Option<SocketAddr>) {
        let budget = self.descriptor_budget();
        let mut connect = |role: Role| {
            let address = address?;
            let tunnel = self.auth.security.outgoing().map(|tls| tls.connect(name)).transpose();
            let tunnel =
                tunnel.inspect_err(|error| tracing::warn!(%error, "cannot connect")).ok()?;
            let token = self.sockets.connect(address, tunnel, role, |socket| {
                let is_admitted = role.port().is_some_and(|port| budget.admits(port, socket));
                if !is_admitted {
                    self.listening.complaints.note_refusal(self.now, address);
                }
                is_admitted
            });
            if token.is_none() {
                self.dialler.failed(address);
            }
            token
        };
        match (caller, &mut self.resp) {
            (Caller::Peering(dial), _) => {
                self.peering.dialled(self.now, dial, connect(Role::Calling));
            }
            (Caller::Gateway(connection), Some(listener))
                if listener.transport.is_dialling(connection) =>
            {
                listener.transport.dialled(
                    connection,
                    connect(Role::Forward(connection)),
                    self.now,
                );
            }
            (Caller::Gateway(_), _) => {}
        }
        self.pump_peering();
    }

    pub(super) fn adopt_map(&mut self, map: Rc<ShardMap>) {
        if self.id == CoreId(0) {
            let (epoch, me) = (map.epoch, self.node.config.node);
            tracing::info!(epoch, nodes = map.nodes.len(), "goes by a new shard map");
            if map.node(me).is_none() && self.peering.map().node(me).is_some() {
                tracing::warn!(epoch, "this node {REMOVED}");
            }
        }
        self.peering.adopt_map(self.now, map);
        self.pump_peering();
    }
}
