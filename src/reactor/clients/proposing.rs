//! Turns the commands that wait at a replica into entries.

use sunstar_base::{Bytes, Time, WallTime};
use sunstar_raft::ProposeError;
use sunstar_wire::client::Outcome;

use crate::core::CoreState;
use crate::messages::requests::Proposal;
use crate::replica::Replica;

impl Replica {
    /// Proposes the queued control entries and client commands with timestamp `wall`. Commands may wait for a leader.
    pub(crate) fn propose(&mut self, core: &mut CoreState, now: Time, wall: WallTime) {
        self.propose_queued_control(core, now, wall);
        let is_leader = self.is_leader();
        // Commands wait until the group has applied its first shard map. A multi-leader group's extra logs have no
        // state to apply one to, so they do not wait.
        let awaits_epoch =
            is_leader && !self.slots.has_adopted_map() && !self.lanes.has_no_state_machine();
        if self.awaits_leader() || awaits_epoch {
            return;
        }
        if core.persistence.is_full() && is_leader {
            return self.reject_for_full_disk(core);
        }
        let waits = if is_leader {
            !self.reserve_for_queued_commands(core, now)
        } else {
            self.commands_await_memory()
        };
        if waits || is_leader && self.slot_migration.holds_writes(now) {
            return;
        }
        while let Some(Proposal { mut payload, waiters }) = self.requests.unproposed.pop() {
            self.slot_migration.record_written(now, payload.len() as u64);
            self.append_allowance(core, now, &mut payload);
            match self.raft.propose(now, wall, Bytes::from(payload), &mut self.raft_output) {
                Ok((term, index)) => self.requests.proposed_entries.push(term, index, waiters),
                Err(error) => self.refuse_waiters(core, &waiters, propose_error_to_outcome(error)),
            }
        }
    }
}

fn propose_error_to_outcome(error: ProposeError) -> Outcome {
    match error {
        ProposeError::NotLeader { .. } => Outcome::NotLeader,
        ProposeError::Overloaded => Outcome::Overloaded,
    }
}
