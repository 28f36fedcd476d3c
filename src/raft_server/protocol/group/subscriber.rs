//! Tells one caller how the server's view differs from what that caller was last told.

use futures_channel::mpsc;
use sunstar_base::NodeId;

use super::replica::Replica;
use crate::api::events::Event;
use crate::api::members::Members;
use crate::api::status::Phase;

pub(super) struct Subscriber {
    events: mpsc::Sender<Event>,
    phase: Option<Phase>,
    members: Option<(Members, bool)>,
    /// For each lane that it was told of, the leader and that leader's term.
    leaders: Vec<Option<(NodeId, u64)>>,
}

impl Subscriber {
    pub(super) fn new(events: mpsc::Sender<Event>) -> Self {
        Self { events, phase: None, members: None, leaders: Vec::new() }
    }

    pub(super) fn is_gone(&self) -> bool {
        self.events.is_closed()
    }

    /// Returns `None` if the caller's queue is full, so that the rest must be told later.
    pub(super) fn tell(&mut self, replica: Option<&Replica>) -> Option<()> {
        let phase = replica.map_or(Phase::Seeking, Replica::phase);
        if self.phase != Some(phase) {
            self.events.try_send(Event::Phase(phase)).ok()?;
            self.phase = Some(phase);
        }
        let Some(replica) = replica else { return Some(()) };
        let (members, is_changing) = (&replica.newest_roster().members, !replica.is_complete());
        if self.members.as_ref().is_none_or(|told| (&told.0, told.1) != (members, is_changing)) {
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
