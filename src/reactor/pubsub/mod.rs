//! Carries Pub/Sub messages between the gateways of all cores and nodes, outside the log.
//!
//! Owns the core's [`Broker`] and each replica's [`Publisher`]. Offers `Effects::pubsub` to the gateway, which has the subscribers.
//!
//! ```text
//!  gateway ──▶ broker ─┬─▶ its gateway
//!                      ├─▶ the node's other brokers ──▶ their gateways
//!                      └─▶ one broker of each other node ──▶ all gateways there, likewise
//! ```
//!
//! Acknowledgements return along the same arrows, with the number of receivers. A publisher waits for them, so it cannot
//! outrun the cluster. Only a gateway knows its subscriptions, so they are in force at once and cost no messages.
//!
//! Nobody waits for a node that is down. Its requests are kept for a while, because it may already have subscribers when
//! the failure detector still calls it down. If they are dropped, it is told so.

pub(crate) mod broker;
pub(crate) mod events;
mod stream;
#[cfg(test)]
mod tests;

use sunstar_base::{ClusterVersion, CoreId, NodeId, PeerCore, Time};
use sunstar_wire::peer::PeerBody;
use sunstar_wire::pubsub::{Audience, Batch, Packet, Request, ToBroker, ToGateway};

use self::broker::{Contact, Party};
use self::stream::RETENTION;
use crate::core::Core;
use crate::effects::{CoreMessage, CoreSend, Effects};

impl Core {
    pub(crate) fn pubsub_from_gateway(&mut self, now: Time, message: ToBroker) {
        match message {
            ToBroker::Served(id, answers) => {
                self.broker.receive(now, Party::Gateway, Packet::Ack(id, answers));
            }
            ToBroker::Submit(ticket, _, batch)
                if self.is_upgrade_pending(now)
                    && matches!(batch.requests().next(), Some(Request::Publish(..))) =>
            {
                self.broker.refuse(now, ticket);
            }
            ToBroker::Submit(ticket, audience, batch) => {
                self.submit(now, Some(ticket), audience, batch);
            }
        }
    }

    pub(crate) fn pubsub_from_core(&mut self, now: Time, from: CoreId, packet: Packet) {
        self.broker.receive(now, Party::Core(from), packet);
    }

    pub(crate) fn pubsub_from_peer(&mut self, now: Time, from: PeerCore, bytes: &[u8]) {
        match Packet::parse(bytes) {
            Ok(packet) => self.broker.receive(now, Party::Peer(from), packet),
            Err(error) => tracing::warn!(%from, %error, "Pub/Sub packet refused"),
        }
    }

    /// At the end of a turn.
    #[inline]
    pub(crate) fn review_pubsub(&mut self, now: Time, effects: &mut Effects) {
        if self.broker.deadline().is_some_and(|due| due <= now) {
            self.flush_pubsub(now, effects);
        }
    }

    fn flush_pubsub(&mut self, now: Time, effects: &mut Effects) {
        let Self { broker, peers, map, .. } = self;
        let understands =
            |node| peers.known_by(node).max(peers.versions.in_force) >= ClusterVersion::THIRD;
        broker.flush(now, |node| match map.node(node) {
            Some(_) if peers.is_up(node) && understands(node) => Contact::Up,
            Some(_) => Contact::Down,
            None => Contact::Removed,
        });
        for (party, packet) in broker.packets.drain(..) {
            match (party, packet) {
                (Party::Gateway, Packet::Batch(id, batch)) => {
                    effects.pubsub.push(ToGateway::Serve(id, batch));
                }
                (Party::Gateway, Packet::Ack(..)) => unreachable!("a gateway submits by ticket"),
                (Party::Core(to), packet) => {
                    let message = CoreMessage::PubSub(Box::new(packet));
                    effects.core_sends.push(CoreSend { to, message });
                }
                (Party::Peer(to), packet) => {
                    peers.send_to_core(to, &PeerBody::PubSub(&packet.encode()));
                }
            }
        }
        effects.pubsub.extend(broker.outcomes.drain(..).map(|(ticket, answers)| {
            answers.map_or(ToGateway::Refused(ticket), |answers| ToGateway::Done(ticket, answers))
        }));
    }

    fn submit(&mut self, now: Time, ticket: Option<u64>, audience: Audience, batch: Batch) {
        let (all, members): (&[_], &[NodeId]) = match audience {
            Audience::Node => (&[], &[]),
            Audience::Group(group) if let Some(info) = self.map.group(group) => {
                (&[], &info.members)
            }
            Audience::Group(_) | Audience::Cluster => (&self.map.nodes, &[]),
        };
        let nodes = all.iter().map(|node| node.id).chain(members.iter().copied());
        self.broker.submit(now, ticket, nodes.filter(|&node| node != self.config.node), batch);
    }

    /// Whether the cluster stays at a version without Pub/Sub. A new cluster has one too, but only for a moment.
    fn is_upgrade_pending(&self, now: Time) -> bool {
        let last_came = || self.map.nodes.iter().filter_map(|it| self.peers.up_since(it.id)).max();
        self.peers.versions.in_force < ClusterVersion::THIRD
            && last_came().is_some_and(|at| now.since(at) >= RETENTION)
    }
}
