//! The effects of a leader's decision about slots. They are returned as data, so that deciding
//! touches nothing else.

use sunstar_base::{AlignedBuf, GroupId, Time};
use sunstar_wire::movement::{Message, Order};

/// The effects of one decision of a group's leader about its slots.
#[derive(Debug, Default)]
pub(crate) struct MigrationEffects {
    /// Messages for other groups' leaders.
    pub messages: Vec<MessageToGroupLeader>,
    /// The encoded slot migration commands to propose, each with whether it may be logged even if the disk is full.
    pub control_frames: Vec<(AlignedBuf, bool)>,
    /// Groups whose leader does not answer, so that other nodes are to be asked who leads them.
    pub leader_queries: Vec<GroupId>,
    /// When the leader must run its next slot migration step, even if no event occurs before.
    pub wake_at: Option<Time>,
    /// Whether the leader must run a step as soon as possible, because it may have pieces to send.
    pub has_more_to_send: bool,
}

#[derive(Debug)]
pub(crate) struct MessageToGroupLeader {
    /// The group whose leader gets the message.
    pub to: GroupId,
    /// The encoded message.
    pub frame: AlignedBuf,
    /// Whether this resends an unanswered message. A retry takes every known route to the leader, direct or relayed.
    pub is_retry: bool,
}

impl MigrationEffects {
    pub(super) fn send(&mut self, group: GroupId, message: &Message<'_>) {
        self.send_or_resend(group, message, false);
    }

    /// Sends a message to the leader of `to`. A retry is sent over all paths, direct and relayed.
    pub(super) fn send_or_resend(&mut self, to: GroupId, message: &Message<'_>, is_retry: bool) {
        let mut frame = Vec::new();
        message.encode(&mut frame);
        let frame = AlignedBuf::copy_of(&frame);
        self.messages.push(MessageToGroupLeader { to, frame, is_retry });
    }

    pub(super) fn propose(&mut self, order: &Order<'_>) {
        self.queue_control_command(order, false);
    }

    /// Queues a control command for the group's log. If `uses_reserve`, it is logged even on a full disk.
    pub(super) fn queue_control_command(&mut self, order: &Order<'_>, uses_reserve: bool) {
        self.control_frames.push((AlignedBuf::copy_of(&order.to_frame()), uses_reserve));
    }

    pub(super) fn query_leader(&mut self, group: GroupId) {
        if !self.leader_queries.contains(&group) {
            self.leader_queries.push(group);
        }
    }

    /// Schedules the leader's next slot migration step no later than `at`.
    pub(super) fn schedule_step(&mut self, at: Time) {
        self.wake_at = Some(self.wake_at.map_or(at, |known| known.min(at)));
    }

    pub(crate) fn total_frame_bytes(&self) -> usize {
        let messages = self.messages.iter().map(|message| message.frame.len());
        messages.chain(self.control_frames.iter().map(|(frame, _)| frame.len())).sum()
    }
}
