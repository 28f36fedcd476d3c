//! Connections that come about, break, fall silent or are not needed any more, and the channels on them.

use sunstar_base::{ConnectionId, PeerCore, Time};

use super::{Core, Distrust};
use crate::core::link::{LINGER, Phase, Purpose};
use crate::core::map_fetch::MapFetch;

impl Core {
    /// The connection has reached `end`, on a node of `smp` cores: what waited for it can be sent.
    pub(super) fn on_ready(
        &mut self,
        connection: ConnectionId,
        end: PeerCore,
        smp: u16,
    ) -> Result<(), Distrust> {
        let link = self.shared.links.get_mut(&connection).expect("found by the caller");
        if !link.welcome(end.node, end.core) {
            return Err(Distrust);
        }
        let purpose = link.purpose;
        self.refusals = None;
        self.shared.learn_smp(end.node, smp);
        self.shared.learn_distance(end.node, connection);
        if purpose == Purpose::Map {
            MapFetch::ask(connection, &mut self.shared);
            return Ok(());
        }
        self.keep(connection);
        for position in 0..self.channels.len() {
            if self.channels[position].on_ready(connection, &mut self.shared) {
                self.queue(position);
            }
        }
        Ok(())
    }

    /// Ends a connection whose other end is silent or does not speak as it should.
    pub(super) fn give_up(&mut self, connection: ConnectionId) {
        let Some(link) = self.shared.links.get(&connection) else { return };
        let purpose = link.purpose;
        self.shared.counters.connections_lost += 1;
        self.shared.close(connection);
        self.after_loss(connection, purpose);
    }

    /// Gives up the connections on which channels have waited in vain, for all channels.
    pub(super) fn give_up_silent(&mut self) {
        for connection in std::mem::take(&mut self.shared.silent) {
            self.give_up(connection);
        }
    }

    /// A connection is gone: all that was sent on it must be said again elsewhere.
    pub(super) fn after_loss(&mut self, connection: ConnectionId, purpose: Purpose) {
        if purpose == Purpose::Map {
            return self.map.on_closed(connection, &mut self.shared);
        }
        self.farewells.retain(|_, on| *on != connection);
        for position in 0..self.channels.len() {
            if self.channels[position].on_closed(connection, &mut self.shared) {
                self.queue(position);
            }
        }
    }

    /// Gives up connections that take too long to come about, or to answer with a map, and closes those
    /// that nobody needs any more.
    pub(super) fn expire_links(&mut self) {
        let now = self.shared.now;
        let mut late = Vec::new();
        let mut earliest: Option<Time> = None;
        for (&connection, link) in &self.shared.links {
            if link.is_used() {
                continue;
            }
            if link.deadline <= now {
                late.push((connection, link.phase, link.purpose));
            } else {
                earliest = Some(earliest.map_or(link.deadline, |time| time.min(link.deadline)));
            }
        }
        if let Some(time) = earliest {
            self.shared.wake_before(time);
        }
        for (connection, phase, purpose) in late {
            if phase != Phase::Ready || purpose == Purpose::Map {
                self.give_up(connection);
            } else if self.channels.iter().any(|channel| channel.awaits(connection)) {
                self.keep(connection);
            } else {
                self.shared.close(connection);
            }
        }
    }

    /// The connection is kept for a while, whether a channel uses it or not.
    fn keep(&mut self, connection: ConnectionId) {
        let until = self.shared.now + LINGER;
        if let Some(link) = self.shared.links.get_mut(&connection) {
            link.deadline = until;
            self.shared.wake_before(until);
        }
    }
}
