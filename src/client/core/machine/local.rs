//! Local connections, for a client that runs inside a node: no handshake and no byte stream.
//!
//! Frames are lent rather than given, because their channels keep them to send them again. Sessions, retries and routing
//! are those of any connection.

use sunstar_base::{ConnectionId, GroupId, NodeId, PeerCore, SessionOwner, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::client::LocalReply;
use sunstar_wire::frame::trusted_frames;

use super::{Core, Distrust};
use crate::core::link::{Loan, Purpose};
use crate::core::relay::Relay;

#[doc(hidden)]
impl Core {
    /// Opens sessions in the name of this gateway, which ends those of its earlier runs.
    pub const fn set_owner(&mut self, owner: SessionOwner) {
        self.shared.owner = Some(owner);
    }

    /// Limits the connections to each other node to two, for the `gateway` of a node with `smp` cores; `None` lifts the limit.
    pub fn limit_links(&mut self, gateway: Option<PeerCore>, smp: u16) {
        let relay = gateway.map(|it| Relay::of(it, smp));
        if std::mem::replace(&mut self.shared.relay, relay) != relay {
            for channel in &mut self.channels {
                channel.leave_surplus_link(&mut self.shared);
            }
        }
    }

    /// In place of `handle_connected`: the address is that of the client's own `node`, which has `smp` cores.
    pub fn handle_connected_locally(
        &mut self,
        connection: ConnectionId,
        (node, smp): (NodeId, u16),
        now: Time,
    ) {
        self.shared.advance(now);
        let Some(link) = self.shared.links.get_mut(&connection) else { return };
        link.heard_at = self.shared.now;
        link.loans = Some(Vec::new());
        // Reactors pass a frame on to its group's core.
        let end = PeerCore { node, core: ShardMap::home_core(link.group, smp) };
        if self.on_ready(connection, end, smp).is_err() {
            self.give_up(connection);
        }
    }

    /// Fetches the map from the client's own node, because other nodes have left or moved. Otherwise the next command
    /// would wait at each of their old addresses in turn.
    pub fn refresh_map(&mut self) {
        self.map.restart(&mut self.shared);
    }

    /// Takes what the client's own node knows: each group's leader, and which nodes are up. Of several leaders, the
    /// node names itself if it is one.
    pub fn see_leaders(
        &mut self,
        leader_of: &dyn Fn(GroupId) -> Option<NodeId>,
        is_up: &dyn Fn(NodeId) -> bool,
    ) {
        for position in 0..self.channels.len() {
            let channel = &mut self.channels[position];
            if channel.see_leader(leader_of(channel.group), is_up, &mut self.shared) {
                self.queue(position);
            }
        }
    }

    /// In place of `unsent` and `handle_sent`: shows `receive` each frame that is to be sent, in order.
    pub fn lend_frames(&mut self, connection: ConnectionId, mut receive: impl FnMut(&[u8])) {
        let Some(link) = self.shared.links.get_mut(&connection) else { return };
        let mut sent = 0;
        for Loan { channel, request, behind } in link.loans.iter_mut().flat_map(|it| it.drain(..)) {
            trusted_frames(&link.output[sent..behind]).for_each(|frame| receive(frame.bytes));
            sent = behind;
            if let Some(frame) = self.channels[channel].frame(request) {
                receive(frame);
            }
        }
        trusted_frames(&link.output[sent..]).for_each(|frame| receive(frame.bytes));
        link.output.clear();
    }

    /// What groups have said of scripts (`schema/scripts.md`), to be emptied. It is kept from the first call on.
    #[inline]
    pub fn script_notes(&mut self) -> &mut Vec<u8> {
        self.script_notes.get_or_insert_default()
    }

    /// In place of `handle_bytes`.
    pub fn handle_local_reply(&mut self, connection: ConnectionId, reply: LocalReply, now: Time) {
        self.shared.advance(now);
        let Some(link) = self.shared.links.get_mut(&connection) else { return };
        link.heard_at = self.shared.now;
        let result = match (link.purpose, reply) {
            (Purpose::Map, LocalReply::Map(view)) => self.on_map(connection, &view),
            (Purpose::Commands(_), LocalReply::Answers(reply)) => {
                let result = self.on_reply(connection, &reply.view());
                self.shared.completions.supply(|| reply.into_values());
                self.advance_transfers();
                result
            }
            (Purpose::Commands(_), LocalReply::Map(view)) => {
                self.on_leaders(connection, &view);
                Ok(())
            }
            (Purpose::Map, LocalReply::Answers(_)) => Err(Distrust),
        };
        if result.is_err() {
            self.give_up(connection);
        }
    }
}
