//! Turns the commands that wait at a replica into entries.

use sunstar_base::{Bytes, Time, WallTime};
use sunstar_raft::ProposeError;
use sunstar_wire::client::Outcome;

use crate::core::Core;
use crate::planted::{PlantedBug, is_planted};
use crate::replica::Replica;

impl Replica {
    /// Proposes the queued control entries and client commands with timestamp `wall`. Commands may wait for a leader.
    pub(crate) fn propose(&mut self, core: &mut Core, now: Time, wall: WallTime) {
        self.propose_queued_control(core, now, wall);
        let is_leader = self.is_leader();
        // A group accepts commands only once it has adopted a shard map. A secondary lane (extra Raft log) adopts none.
        let awaits_epoch = is_leader && !self.slots.has_adopted_map() && !self.lanes.is_stateless();
        if self.awaits_leader() || awaits_epoch {
            return;
        }
        if core.persistence.is_full() && is_leader && !is_planted(PlantedBug::WritesWhenFull) {
            return self.reject_for_full_disk(core);
        }
        let waits = if is_leader {
            !self.prepare_size_limit(core, now)
        } else {
            self.delays_lane_commands()
        };
        if waits {
            return;
        }
        while let Some(mut proposal) = self.requests.queue.pop() {
            self.append_size_limit(core, now, &mut proposal.payload);
            let payload = Bytes::from(std::mem::take(&mut proposal.payload));
            match self.raft.propose(now, wall, payload, &mut self.output) {
                Ok((term, index)) => self.requests.proposed.push(term, index, proposal.waiters),
                Err(error) => self.refuse_all(core, &proposal.waiters, outcome_of(error)),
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
