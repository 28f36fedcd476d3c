//! Sends a subscriber events for the changes since its last notification.

use futures_channel::mpsc;
use sunstar_base::NodeId;

use super::replica::Replica;
use crate::api::events::Event;
use crate::api::members::Members;
use crate::api::status::Phase;

pub(super) struct GroupEventSubscriber {
    events: mpsc::Sender<Event>,
    phase: Option<Phase>,
    members: Option<(Members, bool)>,
    /// The leader and term last reported for each lane.
    leaders: Vec<Option<(NodeId, u64)>>,
}

impl GroupEventSubscriber {
    pub(super) fn new(events: mpsc::Sender<Event>) -> Self {
        Self { events, phase: None, members: None, leaders: Vec::new() }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.events.is_closed()
    }

    /// Sends events for all unreported changes. Returns `None` if the queue is full and the rest must be sent later.
    pub(super) fn notify(&mut self, replica: Option<&Replica>) -> Option<()> {
        let phase = replica.map_or(Phase::Seeking, Replica::phase);
        if self.phase != Some(phase) {
            self.events.try_send(Event::Phase(phase)).ok()?;
            self.phase = Some(phase);
        }
        let Some(replica) = replica else { return Some(()) };
        let (members, is_changing) =
            (&replica.newest_roster().members, !replica.has_membership_converged());
        if self.members.as_ref().is_none_or(|last| (&last.0, last.1) != (members, is_changing)) {
            self.events.try_send(Event::Members { members: members.clone(), is_changing }).ok()?;
            self.members = Some((members.clone(), is_changing));
        }
        for (at, lane) in replica.lanes.iter().enumerate() {
            let (leader, term) = (lane.raft.leader(), lane.raft.term().0);
            let known = leader.map(|leader| (leader, term));
            if self.leaders.get(at) != Some(&known) {
                self.events.try_send(Event::Leader { lane: lane.number, leader, term }).ok()?;
                self.leaders.resize(self.leaders.len().max(at + 1), None);
                self.leaders[at] = known;
            }
        }
        Some(())
    }
}
