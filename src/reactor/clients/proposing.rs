//! Turns the commands that wait at a replica into entries.

use sunstar_base::{Bytes, Time, WallTime};
use sunstar_raft::ProposeError;
use sunstar_wire::client::Outcome;

use crate::core::Core;
use crate::planted::{PlantedBug, is_planted};
use crate::replica::Replica;

impl Replica {
    /// Turns gathered orders and commands into entries, stamped with `wall`; commands may wait for a leader.
    pub(crate) fn propose(&mut self, core: &mut Core, now: Time, wall: WallTime) {
        self.propose_orders(core, now, wall);
        // A group takes commands once it has begun its first epoch. A further lane has no epoch.
        let unborn = self.is_leader() && !self.slots.is_born() && !self.lanes.is_stateless();
        if self.awaits_leader() || unborn {
            return;
        }
        if core.persistence.is_full() && self.is_leader() && !is_planted(PlantedBug::WritesWhenFull)
        {
            return self.refuse_for_want_of_room(core);
        }
        let waits = if self.is_leader() {
            !self.prepare_allowance(core, now)
        } else {
            self.holds_for_lane()
        };
        if waits {
            return;
        }
        while let Some(mut proposal) = self.requests.queue.pop() {
            self.append_allowance(core, now, &mut proposal.payload);
            let payload = Bytes::from(std::mem::take(&mut proposal.payload));
            match self.raft.propose(now, wall, payload, &mut self.output) {
                Ok((term, index)) => {
                    self.requests.proposed.push(term, index, proposal.waiting);
                }
                Err(error) => self.refuse_all(core, &proposal.waiting, outcome_of(error)),
            }
        }
    }
}

fn outcome_of(error: ProposeError) -> Outcome {
    match error {
        ProposeError::NotLeader { .. } => Outcome::NotLeader,
        ProposeError::Overloaded => Outcome::Overloaded,
    }
}
