//! A process with an empty data directory. It drives [`Bootstrap`] over the simulated network, as `io` does over sockets.

use sunstar_base::collections::VecMap;
use sunstar_base::limits::PEER_FRAME_BODY_MAX;
use sunstar_base::{AlignedBuf, Micros, NodeId, Time};
use sunstar_peering::{Bootstrap, NewCluster, StartupClusterInfo};
use sunstar_reactor::map_bytes::decode_map;
use sunstar_wire::frame::{FrameScan, scan_frame};
use sunstar_wire::handshake::{PeerHello, PeerHelloReply};

use super::environment::Environment;
use super::network::{Side, WireId};
use super::packet::{Packet, Port};

/// How long to wait for a peer's handshake or discovery response.
const RESPONSE_TIMEOUT: Micros = Micros::from_secs(1);

/// A simulated process with an empty data directory, which queries its peers to find or form its cluster.
#[derive(Debug)]
pub(super) struct Bootstrapper {
    pub(super) bootstrap: Bootstrap,
    new_cluster: NewCluster,
    sockets: VecMap<WireId, BootstrapSocket>,
}

/// A connection of a bootstrapping node, which is waiting for a single message.
#[derive(Debug)]
struct BootstrapSocket {
    /// The queried node and its address; `None` for an inbound connection.
    queried_node: Option<(NodeId, String)>,
    input: AlignedBuf,
    opened_at: Time,
}

impl Bootstrapper {
    pub(super) fn new(bootstrap: Bootstrap, new_cluster: NewCluster) -> Self {
        Self { bootstrap, new_cluster, sockets: VecMap::new() }
    }

    /// Sends the due discovery requests from `host`. Returns the node's cluster once it is known.
    pub(super) fn tick(
        &mut self,
        env: &mut Environment,
        host: NodeId,
    ) -> Option<StartupClusterInfo> {
        let silent =
            self.sockets.iter().filter(|(_, it)| env.now.since(it.opened_at) > RESPONSE_TIMEOUT);
        for wire in silent.map(|(&wire, _)| wire).collect::<Vec<_>>() {
            self.close(env, wire, None);
        }
        for (address, hello) in self.bootstrap.tick(env.now) {
            let (wire, mut bytes) = (env.open_connection(host, &address), Vec::new());
            hello.encode(&mut bytes);
            env.send_bytes(wire, Side::Caller, &bytes);
            self.open(env.now, wire, Some((hello.wanted_node, address)));
        }
        let origin =
            self.bootstrap.decision().expect("all nodes have the same groups and lanes")?;
        let cluster =
            self.bootstrap.cluster_for_start_mode(origin, self.new_cluster.clone(), decode_map);
        Some(cluster.expect("a valid map"))
    }

    pub(super) fn receive(
        &mut self,
        env: &mut Environment,
        wire: WireId,
        side: Side,
        packet: &Packet,
    ) {
        if matches!(packet, Packet::Connect(Port::Peer)) {
            return self.open(env.now, wire, None);
        }
        let Some(socket) = self.sockets.get_mut(&wire) else { return env.close(wire, side) };
        socket.input.extend_from_slice(packet.bytes());
        let reply = match scan_frame(&socket.input, PEER_FRAME_BODY_MAX) {
            Ok(FrameScan::Frame(frame)) if side == Side::Callee => {
                self.bootstrap.handle_hello(env.now, PeerHello::parse(&frame).expect("a greeting"));
                None
            }
            Ok(FrameScan::Frame(frame)) => Some(PeerHelloReply::parse(&frame).expect("an answer")),
            _ if matches!(packet, Packet::Closed) => None,
            _ => return,
        };
        self.close(env, wire, reply);
    }

    pub(super) fn close_all(mut self, env: &mut Environment) {
        for wire in self.sockets.keys().copied().collect::<Vec<_>>() {
            self.close(env, wire, None);
        }
    }

    fn open(&mut self, opened_at: Time, wire: WireId, queried_node: Option<(NodeId, String)>) {
        self.sockets
            .insert(wire, BootstrapSocket { queried_node, input: AlignedBuf::new(), opened_at });
    }

    fn close(&mut self, env: &mut Environment, wire: WireId, reply: Option<PeerHelloReply>) {
        let queried = self.sockets.remove(&wire).expect("it is open").queried_node;
        env.close(wire, if queried.is_some() { Side::Caller } else { Side::Callee });
        if let Some((node, address)) = queried {
            let reply = reply.ok_or_else(|| "no answer".to_owned());
            self.bootstrap.handle_reply(env.now, node, &address, reply);
        }
    }
}
