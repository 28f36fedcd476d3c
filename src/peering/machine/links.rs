//! Links between cores of different nodes: one-way, lossy, and made when first needed.
//!
//! Raft tolerates loss, so a link that is down drops what it is given, and reports that once it is up again. No link
//! is tried while its node is down.

use sunstar_base::collections::VecSet;
use sunstar_base::{Micros, NodeId, PeerCore, Time};
use sunstar_wire::frame::Frame;
use sunstar_wire::handshake::PeerHelloReply;

use super::{Peering, SocketRole};
use crate::detector::silence_max;
use crate::dialer::Dialer;
use crate::output::{DialPurpose, Ending, Output};

/// The maximum bytes queued during a link's handshake. A single batch may exceed it.
pub(super) const QUEUED_BYTES_MAX: usize = 1 << 20;

/// The interval between checks for unused links, in failure detector timeouts.
const SWEEP_INTERVAL_TIMEOUTS: u64 = 15;

#[derive(Debug)]
pub(super) struct Link<S> {
    pub(super) dialer: Dialer<S>,
    /// Frames that wait for the handshake.
    queue: Vec<u8>,
    /// Whether anything was sent since the last check for unused links.
    is_used: bool,
}

impl<S: Copy + Ord> Peering<S> {
    /// Returns `bytes` with the socket to send them on, if the link is up. Otherwise queues or drops them.
    pub fn route(&mut self, now: Time, to: PeerCore, bytes: Vec<u8>) -> Option<(S, Vec<u8>)> {
        self.nodes.get(&to.node).filter(|peer| peer.up)?;
        self.mark_used(now, to.node);
        let new_link = || Link { dialer: Dialer::default(), queue: Vec::new(), is_used: true };
        let link = self.links.entry(to).or_insert_with(new_link);
        link.is_used = true;
        if let Some(socket) = link.dialer.ready_socket() {
            return Some((socket, bytes));
        }
        let should_dial = link.dialer.try_start(now);
        let fits = link.queue.is_empty() || link.queue.len() + bytes.len() <= QUEUED_BYTES_MAX;
        if fits && !link.dialer.is_down() {
            link.queue.extend(bytes);
        }
        if should_dial {
            self.dial(now, DialPurpose::Link(to));
        }
        None
    }

    /// Registers an admitted inbound link on this core, and closes any earlier link from the same sender.
    pub fn add_inbound_link(&mut self, now: Time, socket: S, from: PeerCore) {
        tracing::debug!(core = %self.settings.core, %from, "link in");
        self.close_all(now, |role| role == SocketRole::LinkIn(from), || Ending::Superseded);
        self.socket_roles.insert(socket, SocketRole::LinkIn(from));
    }

    /// The number of outgoing links.
    pub fn link_count(&self) -> usize {
        self.links.len()
    }

    pub(super) fn finish_link_handshake(
        &mut self,
        socket: S,
        peer: PeerCore,
        frame: &Frame<'_>,
    ) -> Result<(), Ending> {
        let reply = PeerHelloReply::parse(frame)?;
        self.check_hello_reply(peer.node, &reply)?;
        let known = self.nodes.get(&peer.node);
        if !known.is_some_and(|known| known.up && known.incarnation == reply.incarnation) {
            let reason = "the failure detector has not met this incarnation";
            return Err(Ending::Refused(reason.to_owned()));
        }
        tracing::debug!(core = %self.settings.core, %peer, "link out");
        let link = self.links.get_mut(&peer).expect("a link outlives its socket");
        link.dialer.mark_up(socket);
        self.socket_roles.insert(socket, SocketRole::Answered(DialPurpose::Link(peer)));
        self.outputs.push_back(Output::LinkReset(peer));
        if !link.queue.is_empty() {
            self.outputs.push_back(Output::Send(socket, std::mem::take(&mut link.queue)));
        }
        Ok(())
    }

    pub(super) fn link_ended(&mut self, now: Time, peer: PeerCore) {
        if let Some(link) = self.links.get_mut(&peer) {
            link.dialer.mark_down(now);
            link.queue = Vec::new();
        }
    }

    /// Closes the unused links to remote cores whose number differs from this core's. Slot moves open such links, and
    /// each core would otherwise end up with one to every core of the cluster.
    pub(super) fn sweep_links(&mut self, now: Time) {
        if now < self.link_sweep_at {
            return;
        }
        self.link_sweep_at =
            now + Micros(SWEEP_INTERVAL_TIMEOUTS * silence_max(self.settings.election_timeout).0);
        let own = self.settings.core;
        let unused =
            self.links.take_if(|peer, link| !std::mem::take(&mut link.is_used) && peer.core != own);
        let unused: VecSet<PeerCore> = unused.into_iter().map(|(peer, _)| peer).collect();
        let is_unused = |role: SocketRole| matches!(role.purpose(), Some(DialPurpose::Link(peer)) if unused.contains(&peer));
        self.close_all(now, is_unused, || Ending::Idle);
    }

    /// Closes the links to a node that is down. They are tried without a pause when it is back.
    pub(super) fn drop_links(&mut self, now: Time, node: NodeId) {
        self.close_all(now, |role| role.is_link_to(node), || Ending::NodeDown);
        for (_, link) in self.links.iter_mut().filter(|(peer, _)| peer.node == node) {
            link.dialer.reset_backoff();
        }
    }
}
