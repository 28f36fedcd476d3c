//! The effects of a leader's decision about slots. They are returned as data, so that deciding
//! touches nothing else.

use sunstar_base::{AlignedBuf, GroupId, Time};
use sunstar_wire::movement::{Message, Order};

/// The effects of one decision of a group's leader about its slots.
#[derive(Debug, Default)]
pub(crate) struct MoveEffects {
    /// Messages for other groups' leaders.
    pub messages: Vec<LeaderMessage>,
    /// Orders for the group's own log, as frames, each with whether it may be logged although the
    /// disk is full.
    pub orders: Vec<(AlignedBuf, bool)>,
    /// Groups whose leader does not answer, so that other nodes are to be asked who leads them.
    pub inquiries: Vec<GroupId>,
    /// When the leader is to decide again, even if nothing happens until then.
    pub wake_at: Option<Time>,
}

/// A message for the leader of another group.
#[derive(Debug)]
pub(crate) struct LeaderMessage {
    /// The group whose leader gets the message.
    pub to: GroupId,
    /// The encoded message.
    pub frame: AlignedBuf,
    /// Whether the message repeats an unanswered one. It then goes by all known paths.
    pub again: bool,
}

impl MoveEffects {
    /// Sends a message to the leader of `group`.
    pub(super) fn send(&mut self, group: GroupId, message: &Message<'_>) {
        self.send_or_resend(group, message, false);
    }

    /// Sends a message to the leader of `to`, by all paths if it is sent `again` for want of an
    /// answer.
    pub(super) fn send_or_resend(&mut self, to: GroupId, message: &Message<'_>, again: bool) {
        let mut frame = Vec::new();
        message.encode(&mut frame);
        self.messages.push(LeaderMessage { to, frame: AlignedBuf::copy_of(&frame), again });
    }

    /// Proposes an order for the group's log.
    pub(super) fn order(&mut self, order: &Order<'_>) {
        self.order_if(order, false);
    }

    /// Proposes an order for the group's log. `promised`: a frozen slot waits for the order, so it
    /// is logged even if the disk is full.
    pub(super) fn order_if(&mut self, order: &Order<'_>, promised: bool) {
        let mut frame = Vec::new();
        order.encode(&mut frame);
        self.orders.push((AlignedBuf::copy_of(&frame), promised));
    }

    /// Asks other nodes for the members and the leader of `group`.
    pub(super) fn inquire(&mut self, group: GroupId) {
        if !self.inquiries.contains(&group) {
            self.inquiries.push(group);
        }
    }

    /// Has the leader decide again no later than `at`.
    pub(super) fn wake(&mut self, at: Time) {
        self.wake_at = Some(self.wake_at.map_or(at, |known| known.min(at)));
    }

    /// Bytes of all messages and orders.
    pub(crate) fn bytes(&self) -> usize {
        let messages = self.messages.iter().map(|saying| saying.frame.len());
        messages.chain(self.orders.iter().map(|(frame, _)| frame.len())).sum()
    }
}
