//! Local connections, for a client that runs inside a node: no handshake and no byte stream.
//!
//! Frames are passed by reference, because their channels keep them for retries. Sessions, retries and routing are
//! those of any connection.

use sunstar_base::{ConnectionId, GroupId, NodeId, PeerCore, SessionOwner, Slot, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::client::{LocalReply, OwnedReply, RequestBuilder};
use sunstar_wire::frame::trusted_frames;

use super::{BadFrame, Core};
use crate::core::batch::ForwardedReads;
use crate::core::link::{FrameRef, LinkPurpose};
use crate::core::relay::RelayRoute;

#[doc(hidden)]
impl Core {
    /// Marks future sessions as owned by the gateway `owner`, so that groups close its sessions from before a restart.
    pub const fn set_owner(&mut self, owner: SessionOwner) {
        self.shared.session_owner = Some(owner);
    }

    /// Limits the connections to each other node to two, for the `gateway` of a node with `smp` cores. Call it before
    /// the first connection.
    pub fn limit_links(&mut self, gateway: PeerCore, smp: u16) {
        self.shared.relay_route = Some(RelayRoute::for_gateway(gateway, smp));
    }

    /// Like `handle_connected`, for a connection to the client's own `node`, which has `smp` cores.
    pub fn handle_connected_locally(
        &mut self,
        connection: ConnectionId,
        (node, smp): (NodeId, u16),
        now: Time,
    ) {
        self.shared.advance_clock(now);
        let Some(link) = self.shared.links.get_mut(&connection) else { return };
        link.last_received_at = self.shared.now;
        link.zero_copy_frames = Some(Vec::new());
        // Record the group's core as the other end, since the node forwards an in-process connection's frames to it.
        let end = PeerCore { node, core: ShardMap::core_of_group(link.group, smp) };
        if self.on_link_ready(connection, end, smp).is_err() {
            self.abort_link(connection);
        }
    }

    /// Fetches the map from the client's own node, because other nodes have left or moved. Otherwise the next command
    /// would wait at each of their old addresses in turn.
    pub fn refresh_map(&mut self) {
        self.map_fetch.restart(&mut self.shared);
    }

    /// Tells the client which node leads each group and which nodes are up, as the local node sees it. For a group with
    /// several leaders, `leader_of` returns the local node if it is one of them.
    pub fn see_leaders(
        &mut self,
        leader_of: &dyn Fn(GroupId) -> Option<NodeId>,
        is_up: &dyn Fn(NodeId) -> bool,
    ) {
        self.notify_channels(|it, shared| {
            it.on_local_leader_hint(leader_of(it.group), is_up, shared)
        });
    }

    /// Passes each outgoing frame to `receive`, in order. Replaces `unsent` and `handle_sent` on local connections.
    pub fn lend_frames(&mut self, connection: ConnectionId, mut receive: impl FnMut(&[u8])) {
        let Some(link) = self.shared.links.get_mut(&connection) else { return };
        let mut sent = 0;
        let frame_refs = link.zero_copy_frames.iter_mut().flat_map(|it| it.drain(..));
        for FrameRef { channel_index, request_id, output_offset } in frame_refs {
            trusted_frames(&link.output[sent..output_offset])
                .for_each(|frame| receive(frame.bytes));
            sent = output_offset;
            if let Some(frame) = self.channels[channel_index].in_flight_frame(request_id) {
                receive(frame);
            }
        }
        trusted_frames(&link.output[sent..]).for_each(|frame| receive(frame.bytes));
        link.output.clear();
    }

    /// Returns the groups' script notifications (`schema/scripts.md`) to drain. The first call enables collection.
    #[inline]
    pub fn script_notes(&mut self) -> &mut Vec<u8> {
        self.script_notes.get_or_insert_default()
    }

    /// Whether a frame for `group` can take reads of `slots`, none of which is known to have left it.
    pub fn can_forward(
        &self,
        group: GroupId,
        mut slots: impl ExactSizeIterator<Item = Slot>,
        bytes: usize,
    ) -> bool {
        let (options, channel) = (&self.shared.options, self.channel_of_group(group));
        channel.is_some()
            && slots.len() <= options.frame_commands_max
            && bytes <= options.frame_bytes_max
            && slots.all(|slot| self.redirects.channel_for_slot(slot).or(channel) == channel)
    }

    /// Records that a forwarded read of `slot` was sent on to `target`, so that its retry goes straight there.
    pub fn follow_redirect(&mut self, slot: Slot, target: GroupId) {
        let channels = self.channel_for_slot(slot).zip(self.channel_of_group(target));
        if let Some((source, target)) = channels.filter(|(source, target)| source != target) {
            self.record_redirect(slot, source, target);
        }
    }

    /// Returns the frame for the leader of `group` to which the caller must add `reads`, and its tag.
    ///
    /// # Panics
    /// Unless [`Self::can_forward`] holds.
    pub fn frame_for_forwarding(
        &mut self,
        group: GroupId,
        reads: ForwardedReads,
        now: Time,
    ) -> (u64, &mut RequestBuilder) {
        self.shared.advance_clock(now);
        let position = self.channel_of_group(group).expect("the caller has asked");
        self.mark_channel_dirty(position);
        self.channels[position].frame_for_forwarding(reads, &mut self.shared)
    }

    /// Takes the reply to a frame of [`Self::frame_for_forwarding`], with its tag.
    #[inline]
    pub fn take_forwarded_reply(&mut self) -> Option<(u64, OwnedReply)> {
        self.shared.forwarded_replies.pop_front()
    }

    /// Returns the frames for `VOUCHER_CONNECTION` to drain. The first call enables vouchers.
    #[inline]
    pub fn voucher_requests(&mut self) -> &mut Vec<u8> {
        self.shared.voucher_requests.get_or_insert_default()
    }

    /// Handles a reply on `VOUCHER_CONNECTION`.
    pub fn handle_voucher_reply(&mut self, reply: &LocalReply, now: Time) {
        self.shared.advance_clock(now);
        let (request, group, voucher) = match reply {
            &LocalReply::Voucher { request, group, voucher } => (request, group, Some(voucher)),
            LocalReply::Answers(refusal) => {
                let head = refusal.view().head;
                (head.request, head.group, None)
            }
            LocalReply::Map(_) => return,
        };
        if let Some(&position) = self.channel_by_group.get(&group) {
            self.channels[position].on_voucher(request, voucher, self.shared.now);
            self.mark_channel_dirty(position);
        }
    }

    /// Handles a reply on a local connection, in place of `handle_bytes`.
    pub fn handle_local_reply(&mut self, connection: ConnectionId, reply: LocalReply, now: Time) {
        self.shared.advance_clock(now);
        let Some(link) = self.shared.links.get_mut(&connection) else { return };
        link.last_received_at = self.shared.now;
        let result = match (link.purpose, reply) {
            (LinkPurpose::MapFetch, LocalReply::Map(view)) => self.on_map(connection, &view),
            (LinkPurpose::Commands(_), LocalReply::Answers(reply)) => {
                let result = self.on_reply(connection, &reply.view());
                self.shared.completions.attach_value_buffer(|| reply.into_values());
                self.advance_transfers();
                result
            }
            (LinkPurpose::Commands(_), LocalReply::Map(view)) => {
                self.update_lane_leaders(connection, &view);
                Ok(())
            }
            (LinkPurpose::MapFetch, LocalReply::Answers(_)) | (_, LocalReply::Voucher { .. }) => {
                Err(BadFrame)
            }
        };
        if result.is_err() {
            self.abort_link(connection);
        }
    }
}
