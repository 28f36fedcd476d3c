//! Links between cores of different nodes: one-way, lossy, and made when first needed.
//!
//! Raft tolerates loss, so a link that is down drops what it is given, and reports that once it is up again. No link
//! is tried while its node is down.
//!
//! A further link to a node reports nothing if it has lost nothing. A report makes all groups of the core send their
//! entries again and give up their forwarded reads, and any move or published message may need a new link.

use sunstar_base::collections::VecSet;
use sunstar_base::{Micros, NodeId, PeerCore, Time};
use sunstar_wire::handshake::PeerHelloReply;

use super::{Peering, SocketRole};
use crate::detector::silence_max;
use crate::dialer::Dialer;
use crate::output::{DialPurpose, InboundLink, Output, PeerCloseReason};

/// The maximum bytes queued during a link's handshake. A single batch may exceed it.
pub(super) const QUEUED_BYTES_MAX: usize = 1 << 20;

/// The interval between checks for unused links, in failure detector timeouts.
const TIMEOUTS_PER_IDLE_LINK_CHECK: u64 = 15;

#[derive(Debug)]
pub(super) struct Link<S> {
    pub(super) dialer: Dialer<S>,
    /// Frames that wait for the handshake.
    queue: Vec<u8>,
    /// Whether anything was sent since the last check for unused links.
    is_recently_used: bool,
    /// Whether messages may have been lost since the link was last up.
    may_have_lost: bool,
}

impl<S: Copy + Ord> Peering<S> {
    /// Returns `bytes` with the socket to send them on, if the link is up. Otherwise queues or drops them.
    pub fn route(&mut self, now: Time, to: PeerCore, bytes: Vec<u8>) -> Option<(S, Vec<u8>)> {
        self.nodes.get(&to.node).filter(|peer| peer.up)?;
        self.mark_used(now, to.node);
        let new_link = || Link {
            dialer: Dialer::default(),
            queue: Vec::new(),
            is_recently_used: true,
            may_have_lost: !self.linked_nodes.contains(&to.node),
        };
        let link = self.links.entry(to).or_insert_with(new_link);
        link.is_recently_used = true;
        if let Some(socket) = link.dialer.ready_socket() {
            return Some((socket, bytes));
        }
        let should_dial = link.dialer.try_start(now);
        let fits = link.queue.is_empty() || link.queue.len() + bytes.len() <= QUEUED_BYTES_MAX;
        if fits && !link.dialer.is_down() {
            link.queue.extend(bytes);
        } else {
            link.may_have_lost = true;
        }
        if should_dial {
            self.dial(now, DialPurpose::Link(to));
        }
        None
    }

    /// Registers an admitted inbound link on this core, and closes any earlier link from the same sender.
    pub fn add_inbound_link(&mut self, now: Time, socket: S, link: InboundLink) {
        let InboundLink { from, is_proven, .. } = link;
        if !is_proven {
            self.proofs.mark_unproven(now, socket);
        }
        tracing::debug!(core = %self.settings.core, %from, "link in");
        let inbound = SocketRole::InboundLink(from);
        self.close_if(now, |role| role == inbound, || PeerCloseReason::Superseded);
        self.socket_roles.insert(socket, inbound);
    }

    /// The number of outgoing links.
    pub fn link_count(&self) -> usize {
        self.links.len()
    }

    pub(super) fn finish_link_handshake(
        &mut self,
        socket: S,
        peer: PeerCore,
        reply: &PeerHelloReply,
    ) -> Result<(), PeerCloseReason> {
        self.check_hello_reply(peer.node, reply)?;
        let known = self.nodes.get(&peer.node);
        if !known.is_some_and(|known| known.up && known.incarnation == reply.incarnation) {
            let reason = "the failure detector has not met this incarnation";
            return Err(PeerCloseReason::Refused(reason.to_owned()));
        }
        tracing::debug!(core = %self.settings.core, %peer, "link out");
        let link = self.links.get_mut(&peer).expect("a link outlives its socket");
        link.dialer.mark_up(socket);
        self.socket_roles.insert(socket, SocketRole::OutboundEstablished(DialPurpose::Link(peer)));
        if std::mem::take(&mut link.may_have_lost) {
            self.linked_nodes.insert(peer.node);
            self.outputs.push_back(Output::LinkReset(peer));
        }
        if !link.queue.is_empty() {
            self.outputs.push_back(Output::Send(socket, std::mem::take(&mut link.queue)));
        }
        Ok(())
    }

    pub(super) fn link_socket_closed(&mut self, now: Time, peer: PeerCore) {
        if let Some(link) = self.links.get_mut(&peer) {
            link.dialer.mark_down(now);
            (link.queue, link.may_have_lost) = (Vec::new(), true);
            self.linked_nodes.remove(&peer.node);
        }
    }

    /// Closes idle connections to other nodes' cores, except to those with this core's number. Slot migrations open
    /// them, and each core would otherwise end up connected to every core of the cluster.
    pub(super) fn close_idle_links(&mut self, now: Time) {
        if now < self.close_idle_links_at {
            return;
        }
        self.close_idle_links_at = now
            + Micros(TIMEOUTS_PER_IDLE_LINK_CHECK * silence_max(self.settings.election_timeout).0);
        let own = self.settings.core;
        let unused = self
            .links
            .take_if(|peer, link| !std::mem::take(&mut link.is_recently_used) && peer.core != own);
        let unused: VecSet<PeerCore> = unused.into_iter().map(|(peer, _)| peer).collect();
        let is_unused = |role: SocketRole| matches!(role.purpose(), Some(DialPurpose::Link(peer)) if unused.contains(&peer));
        self.close_if(now, is_unused, || PeerCloseReason::IdleTimeout);
    }

    /// Closes the connections to a node that is down, and resets their backoff to reconnect at once when it returns.
    pub(super) fn drop_links(&mut self, now: Time, node: NodeId) {
        self.close_if(now, |role| role.is_link_to(node), || PeerCloseReason::NodeDown);
        self.linked_nodes.remove(&node);
        for (_, link) in self.links.iter_mut().filter(|(peer, _)| peer.node == node) {
            link.dialer.reset_backoff();
            link.may_have_lost = true;
        }
    }
}
