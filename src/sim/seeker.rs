//! A process with an empty data directory. It drives [`Bootstrap`] over the simulated network, as `io` does over sockets.

use sunstar_base::collections::VecMap;
use sunstar_base::limits::PEER_FRAME_BODY_MAX;
use sunstar_base::{AlignedBuf, Micros, NodeId, Time};
use sunstar_peering::{Blueprint, Bootstrap, Home};
use sunstar_reactor::map_bytes::decode_map;
use sunstar_wire::frame::{Scan, scan};
use sunstar_wire::handshake::{PeerHello, PeerHelloReply};

use super::network::{Side, Wire};
use super::packet::{Packet, Port};
use super::surroundings::Surroundings;

/// How long the other end may take to send its greeting or its answer.
const ANSWER_TIME: Micros = Micros::from_secs(1);

/// A process that looks for its cluster.
#[derive(Debug)]
pub(super) struct Seeker {
    pub(super) bootstrap: Bootstrap,
    blueprint: Blueprint,
    sockets: VecMap<Wire, Socket>,
}

/// A connection on which one frame is awaited.
#[derive(Debug)]
struct Socket {
    /// The node that was asked, and its address; `None` if the other end has called.
    inquiry: Option<(NodeId, String)>,
    input: AlignedBuf,
    opened_at: Time,
}

impl Seeker {
    pub(super) fn new(bootstrap: Bootstrap, blueprint: Blueprint) -> Self {
        Self { bootstrap, blueprint, sockets: VecMap::new() }
    }

    /// Sends the inquiries that are due from `host`. Returns the node's cluster once that is known.
    pub(super) fn tick(&mut self, out: &mut Surroundings, host: NodeId) -> Option<Home> {
        let silent =
            self.sockets.iter().filter(|(_, it)| out.now.since(it.opened_at) > ANSWER_TIME);
        for wire in silent.map(|(&wire, _)| wire).collect::<Vec<_>>() {
            self.close(out, wire, None);
        }
        for (address, hello) in self.bootstrap.tick(out.now) {
            let (wire, mut bytes) = (out.open(host, &address), Vec::new());
            hello.encode(&mut bytes);
            out.send_bytes(wire, Side::Caller, &bytes);
            self.open(out.now, wire, Some((hello.wanted_node, address)));
        }
        let origin = self.bootstrap.origin().expect("all nodes have the same groups and lanes")?;
        Some(self.bootstrap.home(origin, self.blueprint.clone(), decode_map).expect("a valid map"))
    }

    pub(super) fn receive(
        &mut self,
        out: &mut Surroundings,
        wire: Wire,
        side: Side,
        packet: &Packet,
    ) {
        if matches!(packet, Packet::Call(Port::Peer)) {
            return self.open(out.now, wire, None);
        }
        let Some(socket) = self.sockets.get_mut(&wire) else { return out.close(wire, side) };
        socket.input.extend_from_slice(packet.bytes());
        let reply = match scan(&socket.input, PEER_FRAME_BODY_MAX) {
            Ok(Scan::Frame(frame)) if side == Side::Callee => {
                self.bootstrap.called(out.now, PeerHello::parse(&frame).expect("a greeting"));
                None
            }
            Ok(Scan::Frame(frame)) => Some(PeerHelloReply::parse(&frame).expect("an answer")),
            _ if matches!(packet, Packet::End) => None,
            _ => return,
        };
        self.close(out, wire, reply);
    }

    /// Closes all connections.
    pub(super) fn end(mut self, out: &mut Surroundings) {
        for wire in self.sockets.keys().copied().collect::<Vec<_>>() {
            self.close(out, wire, None);
        }
    }

    fn open(&mut self, opened_at: Time, wire: Wire, inquiry: Option<(NodeId, String)>) {
        self.sockets.insert(wire, Socket { inquiry, input: AlignedBuf::new(), opened_at });
    }

    fn close(&mut self, out: &mut Surroundings, wire: Wire, reply: Option<PeerHelloReply>) {
        let inquiry = self.sockets.remove(&wire).expect("it is open").inquiry;
        out.close(wire, if inquiry.is_some() { Side::Caller } else { Side::Callee });
        if let Some((node, address)) = inquiry {
            self.bootstrap.answered(
                out.now,
                node,
                &address,
                reply.ok_or_else(|| "no answer".to_owned()),
            );
        }
    }
}
