//! Connects the broker with its gateway, the other cores and the other nodes.

use sunstar_base::{CoreId, NodeId, PeerCore, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::peer::PeerBody;
use sunstar_wire::pubsub::{Batch, Packet, Recipients, Request, ToBroker, ToGateway};

use super::broker::{Broker, Endpoint, NodeStatus};
use super::stream::UNREACHABLE_QUEUE_TTL;
use crate::effects::{CoreMessage, CoreSend, Effects};
use crate::peers::Peers;

#[derive(Clone, Copy)]
pub(crate) struct ClusterNodes<'a> {
    pub local_node: NodeId,
    pub map: &'a ShardMap,
    pub peers: &'a Peers,
}

impl Broker {
    pub(crate) fn handle_gateway(&mut self, nodes: ClusterNodes<'_>, now: Time, message: ToBroker) {
        match message {
            ToBroker::BatchServed(id, answers) => {
                self.receive(now, Endpoint::Gateway, Packet::Ack(id, answers));
            }
            ToBroker::Submit(ticket, _, batch) if nodes.cannot_receive(&batch, now) => {
                self.refuse(now, ticket);
            }
            ToBroker::Submit(ticket, audience, batch) => {
                self.submit_to(nodes, now, Some(ticket), audience, batch);
            }
        }
    }

    pub(crate) fn handle_core_packet(&mut self, now: Time, from: CoreId, packet: Packet) {
        self.receive(now, Endpoint::Core(from), packet);
    }

    pub(crate) fn handle_peer_packet(&mut self, now: Time, from: PeerCore, bytes: &[u8]) {
        match Packet::parse(bytes) {
            Ok(packet) => self.receive(now, Endpoint::Peer(from), packet),
            Err(error) => tracing::warn!(%from, %error, "Pub/Sub packet refused"),
        }
    }

    /// At the end of an event-loop turn: sends the broker's packets and outcomes, if any are due.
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
        let understands =
            |node| peers.supported_version(node).max(peers.versions.in_force).rules().has_pubsub();
        self.flush(now, |node| match map.node(node) {
            Some(_) if peers.is_up(node) && understands(node) => NodeStatus::Up,
            Some(_) => NodeStatus::Down,
            None => NodeStatus::Removed,
        });
        for (endpoint, packet) in self.packets.drain(..) {
            match (endpoint, packet) {
                (Endpoint::Gateway, Packet::Batch(id, batch)) => {
                    effects.pubsub.push(ToGateway::ServeBatch(id, batch));
                }
                (Endpoint::Gateway, Packet::Ack(..)) => unreachable!("a gateway submits by ticket"),
                (Endpoint::Core(to), packet) => {
                    let message = CoreMessage::PubSub(Box::new(packet));
                    effects.core_sends.push(CoreSend { to, message });
                }
                (Endpoint::Peer(to), packet) => {
                    peers.send_to_core(to, &PeerBody::PubSub(&packet.encode()));
                }
            }
        }
        effects.pubsub.extend(self.gateway_results.drain(..).map(|(ticket, answers)| {
            answers
                .map_or(ToGateway::Refused(ticket), |answers| ToGateway::BatchDone(ticket, answers))
        }));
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
            Recipients::Node => (&[], &[]),
            Recipients::Group(group) if let Some(info) = nodes.map.group(group) => {
                (&[], &info.members)
            }
            Recipients::Group(_) | Recipients::Cluster => (&nodes.map.nodes, &[]),
        };
        let all = all.iter().map(|node| node.id).chain(members.iter().copied());
        self.submit(now, ticket, all.filter(|&node| node != nodes.local_node), batch);
    }
}

impl ClusterNodes<'_> {
    fn cannot_receive(self, batch: &Batch, now: Time) -> bool {
        if batch.long_message().is_some() {
            return !self.peers.versions.in_force.rules().has_long_messages();
        }
        self.is_upgrade_pending(now)
            && matches!(batch.requests().next(), Some(Request::Publish(..)))
    }

    /// Whether the cluster stays at a version without Pub/Sub. A new cluster has such a version
    /// too, but only for a moment.
    fn is_upgrade_pending(self, now: Time) -> bool {
        let last_up_at = || self.map.nodes.iter().filter_map(|it| self.peers.up_since(it.id)).max();
        !self.peers.versions.in_force.rules().has_pubsub()
            && last_up_at().is_some_and(|at| now.since(at) >= UNREACHABLE_QUEUE_TTL)
    }
}
