//! Connects the broker with its gateway, the other cores and the other nodes.

use sunstar_base::{CoreId, NodeId, PeerCore, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::peer::PeerBody;
use sunstar_wire::pubsub::{Batch, Packet, Recipients, ToBroker, ToGateway};

use super::broker::{Broker, Endpoint, NodeStatus};
use crate::effects::{CoreMessage, CoreSend, Effects};
use crate::peers::Peers;

#[derive(Clone, Copy)]
pub(crate) struct ClusterNodes<'a> {
    pub local_node: NodeId,
    pub shard_map: &'a ShardMap,
}

impl Broker {
    pub(crate) fn handle_gateway(&mut self, nodes: ClusterNodes<'_>, now: Time, message: ToBroker) {
        match message {
            ToBroker::BatchReplies(id, answers) => {
                self.receive(now, Endpoint::Gateway, Packet::Ack(id, answers));
            }
            ToBroker::Submit(ticket, audience, batch) => {
                self.submit_to(nodes, now, Some(ticket), audience, batch);
            }
        }
    }

    pub(crate) fn handle_core_packet(&mut self, now: Time, from: CoreId, packet: Packet) {
        self.receive(now, Endpoint::LocalCore(from), packet);
    }

    pub(crate) fn handle_peer_packet(&mut self, now: Time, from: PeerCore, bytes: &[u8]) {
        match Packet::parse(bytes) {
            Ok(packet) => self.receive(now, Endpoint::Peer(from), packet),
            Err(error) => tracing::warn!(%from, %error, "Pub/Sub packet refused"),
        }
    }

    /// Sends any due Pub/Sub packets and request results. Called at the end of each event-loop iteration.
    #[inline]
    pub(crate) fn flush_if_due(
        &mut self,
        peers: &mut Peers,
        map: &ShardMap,
        now: Time,
        effects: &mut Effects,
    ) {
        if self.deadline().is_some_and(|due| due <= now) {
            self.send_all(peers, map, now, effects);
        }
    }

    fn send_all(&mut self, peers: &mut Peers, map: &ShardMap, now: Time, effects: &mut Effects) {
        self.flush(now, |node| match map.node(node) {
            Some(_) if peers.is_up(node) => NodeStatus::Up,
            Some(_) => NodeStatus::Down,
            None => NodeStatus::Removed,
        });
        for (endpoint, packet) in self.outgoing_packets.drain(..) {
            match (endpoint, packet) {
                (Endpoint::Gateway, Packet::Batch(id, batch)) => {
                    effects.pubsub.push(ToGateway::RequestBatch(id, batch));
                }
                (Endpoint::Gateway, Packet::Ack(..)) => unreachable!("a gateway submits by ticket"),
                (Endpoint::LocalCore(to), packet) => {
                    let message = CoreMessage::PubSub(Box::new(packet));
                    effects.core_sends.push(CoreSend { to, message });
                }
                (Endpoint::Peer(to), packet) => {
                    peers.send_to_core(to, &PeerBody::PubSub(&packet.encode()));
                }
            }
        }
        let results = self.results_for_gateway.drain(..);
        effects
            .pubsub
            .extend(results.map(|(ticket, answers)| ToGateway::BatchDone(ticket, answers)));
    }

    pub(super) fn submit_to(
        &mut self,
        nodes: ClusterNodes<'_>,
        now: Time,
        ticket: Option<u64>,
        audience: Recipients,
        batch: Batch,
    ) {
        let (all, members): (&[_], &[NodeId]) = match audience {
            Recipients::LocalNode => (&[], &[]),
            Recipients::GroupMembers(group) if let Some(info) = nodes.shard_map.group(group) => {
                (&[], &info.members)
            }
            Recipients::GroupMembers(_) | Recipients::Cluster => (&nodes.shard_map.nodes, &[]),
        };
        let all = all.iter().map(|node| node.id).chain(members.iter().copied());
        self.submit(now, ticket, all.filter(|&node| node != nodes.local_node), batch);
    }
}
