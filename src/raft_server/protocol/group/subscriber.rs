//! Sends a subscriber events for the changes since its last notification.

use futures_channel::mpsc;
use sunstar_base::NodeId;

use super::replica::Replica;
use crate::api::events::Event;
use crate::api::members::Members;
use crate::api::status::Phase;

pub(super) struct GroupEventSubscriber {
    sender: mpsc::Sender<Event>,
    reported_phase: Option<Phase>,
    last_members: Option<(Members, bool)>,
    /// The leader and term last reported for each lane.
    reported_leaders: Vec<Option<(NodeId, u64)>>,
}

impl GroupEventSubscriber {
    pub(super) fn new(sender: mpsc::Sender<Event>) -> Self {
        Self { sender, reported_phase: None, last_members: None, reported_leaders: Vec::new() }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends events for all unreported changes. Returns `None` if the queue is full and the rest must be sent later.
    pub(super) fn notify(&mut self, replica: Option<&Replica>) -> Option<()> {
        let phase = replica.map_or(Phase::Seeking, Replica::phase);
        if self.reported_phase != Some(phase) {
            self.sender.try_send(Event::Phase(phase)).ok()?;
            self.reported_phase = Some(phase);
        }
        let Some(replica) = replica else { return Some(()) };
        let (members, is_changing) =
            (&replica.newest_roster().members, !replica.has_membership_converged());
        if self.last_members.as_ref().is_none_or(|last| (&last.0, last.1) != (members, is_changing))
        {
            self.sender.try_send(Event::Members { members: members.clone(), is_changing }).ok()?;
            self.last_members = Some((members.clone(), is_changing));
        }
        for (at, lane) in replica.lanes.iter().enumerate() {
            let (leader, term) = (lane.raft.leader(), lane.raft.term().0);
            let known = leader.map(|leader| (leader, term));
            if self.reported_leaders.get(at) != Some(&known) {
                self.sender.try_send(Event::Leader { lane: lane.number, leader, term }).ok()?;
                self.reported_leaders.resize(self.reported_leaders.len().max(at + 1), None);
                self.reported_leaders[at] = known;
            }
        }
        Some(())
    }
}
