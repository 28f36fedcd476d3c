//! Checks that the commands with which an on-disk state machine starts exist in its group.
//!
//! After a crash a machine may be ahead of its host's log, so the host alone cannot tell it from another group's. But a
//! machine applies only committed commands, and a read barrier covers all of those. A machine that is still ahead after
//! a barrier is foreign: it would skip the group's next commands, and answer from other data.

use super::pending_work::Backlog;
use super::replica::Replica;
use crate::api::error::Reason;
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::payload::Payload;

impl Replica {
    /// Whether the machine started with commands that the replica has not seen committed yet.
    pub(super) fn is_machine_unconfirmed(&self) -> bool {
        self.applied_count < self.machine_count_at_start
    }

    /// Starts a read barrier for an unconfirmed machine, before new commands make the group's count reach the machine's.
    pub(super) fn request_machine_check(&self, context: &Context, work: &mut Backlog) {
        if !self.is_machine_unconfirmed() || work.reads.bytes() > 0 {
            return;
        }
        // A sole member waits for a call, so that a machine whose log has lost its end can still be salvaged.
        let may_grow = work.commands.has_queued() || self.peers().any(|it| it != context.node());
        let has_leader = self.lanes.iter().any(|lane| lane.raft.leader().is_some());
        if may_grow && has_leader && !self.membership_state.is_removed {
            work.reads.push(NEVER, Box::new(drop));
        }
    }

    pub(super) fn foreign_machine_error(&self) -> Reason {
        Reason::Machine(format!(
            "it has applied {} commands, but its group has only {}. Open the right data, or empty both the machine and \
             the host's copy of the group, and the other members restore them",
            self.machine_count_at_start, self.applied_count
        ))
    }

    /// Whether the machine's state may replace another member's. That cannot wait for a barrier, which may need that
    /// member. So it is enough that the logs have as many commands as the machine, as a leader's must.
    pub(super) fn may_share_machine(&self, context: &mut Context) -> bool {
        if !self.is_machine_unconfirmed() {
            return true;
        }
        let mut logged = self.applied_count;
        for entry in self.unapplied_entries() {
            if let Ok(Payload::Commands(commands)) = Payload::decode(&entry.payload) {
                logged += commands.count() as u64;
            }
        }
        let (group, applied) = (self.id, self.machine_count_at_start);
        if logged < applied {
            context.warn_throttled(format_args!(
                "{group} sends no snapshot: its machine has applied {applied} commands, but its log has only {logged}. \
                 If this lasts, check that the machine's data is this group's"
            ));
        }
        logged >= applied
    }
}
