//! What a step of a movement comes to, before it is done: so that who decides touches nothing else.

use sunstar_base::{AlignedBuf, GroupId, Time};
use sunstar_wire::movement::{Message, Order};

/// What is to be done for one group.
#[derive(Debug, Default)]
pub(crate) struct Doings {
    /// For other groups' leaders.
    pub messages: Vec<Saying>,
    /// For the group's own log: frames; whether each has its place there though the disk is full.
    pub orders: Vec<(AlignedBuf, bool)>,
    /// Groups whose leader does not answer.
    pub inquiries: Vec<GroupId>,
    /// When there is more to do, even if nothing happens until then.
    pub wake_at: Option<Time>,
}

/// Something to be said to the leader of another group.
#[derive(Debug)]
pub(crate) struct Saying {
    /// Whose leader is told.
    pub to: GroupId,
    /// What it is told.
    pub frame: AlignedBuf,
    /// Whether it was said before and not answered: then it goes by all ways that there are.
    pub again: bool,
}

impl Doings {
    /// Says something to the leader of `group`.
    pub(super) fn say(&mut self, group: GroupId, message: &Message<'_>) {
        self.say_again(group, message, false);
    }

    /// The same; `again`: it was said before and not answered.
    pub(super) fn say_again(&mut self, to: GroupId, message: &Message<'_>, again: bool) {
        let mut frame = Vec::new();
        message.encode(&mut frame);
        self.messages.push(Saying { to, frame: AlignedBuf::copy_of(&frame), again });
    }

    /// Has the group's log say something.
    pub(super) fn order(&mut self, order: &Order<'_>) {
        self.order_if(order, false);
    }

    /// The same; `promised`: a slot that nobody serves waits for it, for which there is room however full the disk is.
    pub(super) fn order_if(&mut self, order: &Order<'_>, promised: bool) {
        let mut frame = Vec::new();
        order.encode(&mut frame);
        self.orders.push((AlignedBuf::copy_of(&frame), promised));
    }

    /// Asks where a group is.
    pub(super) fn inquire(&mut self, group: GroupId) {
        if !self.inquiries.contains(&group) {
            self.inquiries.push(group);
        }
    }

    /// There is more to do at `at`.
    pub(super) fn wake(&mut self, at: Time) {
        self.wake_at = Some(self.wake_at.map_or(at, |known| known.min(at)));
    }

    /// Bytes of all that is to be said.
    pub(crate) fn bytes(&self) -> usize {
        let messages = self.messages.iter().map(|saying| saying.frame.len());
        messages.chain(self.orders.iter().map(|(frame, _)| frame.len())).sum()
    }
}
