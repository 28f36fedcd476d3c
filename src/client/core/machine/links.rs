//! The connection lifecycle (handshake, loss, timeout, idle close) and its effect on channels.

use sunstar_base::{ConnectionId, PeerCore};
use sunstar_wire::retries::Timeout;

use super::{BadFrame, Core};
use crate::core::link::{IDLE_TIMEOUT, LinkPhase, LinkPurpose};
use crate::core::map_fetch::MapFetch;

impl Core {
    /// Handles a completed handshake with the server core `end`, whose node has `smp` cores, and wakes the per-group
    /// channels that waited for this connection.
    pub(super) fn on_link_ready(
        &mut self,
        connection: ConnectionId,
        end: PeerCore,
        smp: u16,
    ) -> Result<(), BadFrame> {
        let link = self.shared.links.get_mut(&connection).expect("found by the caller");
        if !link.finish_handshake(end.node, end.core) {
            return Err(BadFrame);
        }
        let purpose = link.purpose;
        self.connect_refusals = None;
        self.shared.record_core_count(end.node, smp);
        self.shared.record_handshake_rtt(end.node, connection);
        if purpose == LinkPurpose::MapFetch {
            MapFetch::send_request(connection, &mut self.shared);
            return Ok(());
        }
        self.reset_idle_timer(connection);
        self.notify_channels(|channel, shared| channel.on_link_ready(connection, shared));
        Ok(())
    }

    /// Closes a connection whose server is unresponsive or has violated the protocol.
    pub(super) fn abort_link(&mut self, connection: ConnectionId) {
        let Some(link) = self.shared.links.get(&connection) else { return };
        let purpose = link.purpose;
        self.shared.counters.connections_lost += 1;
        self.shared.close_link(connection);
        self.on_link_lost(connection, purpose);
    }

    /// Closes the connections that any channel has found unresponsive.
    pub(super) fn abort_silent_links(&mut self) {
        for connection in std::mem::take(&mut self.shared.unresponsive_links) {
            self.abort_link(connection);
        }
    }

    /// Notifies the users of a lost connection, so that they resend their requests elsewhere.
    pub(super) fn on_link_lost(&mut self, connection: ConnectionId, purpose: LinkPurpose) {
        if purpose == LinkPurpose::MapFetch {
            return self.map_fetch.on_link_closed(connection, &mut self.shared);
        }
        self.pending_closes.retain(|_, on| *on != connection);
        self.notify_channels(|channel, shared| channel.on_link_closed(connection, shared));
    }

    /// Closes connections whose handshake or map request has timed out, and idle connections.
    pub(super) fn expire_links(&mut self) {
        let now = self.shared.now;
        let unused = || self.shared.links.iter().filter(|(_, link)| !link.is_used_by_channel());
        let expired = unused().filter(|(_, link)| link.deadline <= now);
        let expired: Vec<_> = expired.map(|(&id, link)| (id, link.phase, link.purpose)).collect();
        if let Some(time) = unused().map(|(_, link)| link.deadline).filter(|&it| it > now).min() {
            self.shared.schedule_wakeup(time);
        }
        for (connection, phase, purpose) in expired {
            if phase != LinkPhase::Ready || purpose == LinkPurpose::MapFetch {
                Timeout::Connection.count();
                self.abort_link(connection);
            } else if self.channels.iter().any(|channel| channel.awaits_reply_on(connection)) {
                self.reset_idle_timer(connection);
            } else {
                self.shared.close_link(connection);
            }
        }
    }

    /// Keeps the connection open for another idle timeout, even if no channel uses it.
    fn reset_idle_timer(&mut self, connection: ConnectionId) {
        let until = self.shared.now + IDLE_TIMEOUT;
        if let Some(link) = self.shared.links.get_mut(&connection) {
            link.deadline = until;
            self.shared.schedule_wakeup(until);
        }
    }
}
