//! Executes the merged entries, a bounded amount per event-loop turn.
//!
//! While it applies entries, a host neither receives nor sends heartbeats. So a turn ends after some bytes of entries,
//! or after some time, which may be in the middle of an entry. Reads and snapshots wait for the end of that entry.
//!
//! Once the state machine is 32 MiB behind, a leader slows its callers down. A follower falls behind, and catches up later.

use sunstar_merge::{Content, Merged};
use sunstar_raft::Configuration;

use super::commands::PendingReply;
use super::pending_work::Backlog;
use super::replica::Replica;
use super::state::applying::PartlyAppliedEntry;
use crate::api::error::Reason;
use crate::api::machine::Position;
use crate::protocol::context::Context;
use crate::protocol::payload::{CommandIter, Payload};

/// The number of idle election timeouts after which an on-disk state machine syncs.
const IDLE_SYNC_ELECTION_TIMEOUTS: u64 = 3;

impl Replica {
    /// Applies entries within this event-loop turn's budget, and answers the reads that become ready.
    pub(super) fn apply_entries(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
    ) -> Result<(), Reason> {
        if self.is_loading_snapshot() {
            return Ok(());
        }
        if self.apply_state.budget_bytes > 0
            && let Some(partial) = self.apply_state.partly_applied_entry.take()
        {
            self.execute(context, partial)?;
            // Stop at this entry boundary. Otherwise a slow machine might always pause mid-entry, starving reads and
            // snapshots.
            self.apply_state.budget_bytes = 0;
        }
        while self.apply_state.budget_bytes > 0
            && let Some(merged) = self.merge.take_merged(self.clock.read(context.now))
        {
            self.apply_entry(context, work, merged)?;
        }
        self.machine.commit()?;
        if !self.apply_state.is_mid_entry() {
            let is_applied = |lane, index| {
                matches!(self.merge.read_index(self.id.with_lane(lane), index), Ok(Some(_)))
            };
            if self.is_machine_unconfirmed() && work.reads.has_ready_read(is_applied) {
                return Err(self.foreign_machine_error());
            }
            work.reads.answer_ready_reads(is_applied);
        }
        Ok(())
    }

    fn apply_entry(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
        Merged { lane, entry, .. }: Merged,
    ) -> Result<(), Reason> {
        self.apply_state.budget_bytes = self.apply_state.budget_bytes.saturating_sub(entry.cost());
        self.snapshots.add_applied_bytes(entry.cost());
        match entry.content {
            Content::Commands(payload) => {
                if self.machine.stored().is_some() {
                    self.snapshots.sync_idle_machine_at =
                        context.after_election_timeouts(IDLE_SYNC_ELECTION_TIMEOUTS);
                }
                let decoded = Payload::decode(&payload)?;
                let mut replies = work.commands.take_replies(context.now, &payload).into_iter();
                match decoded {
                    Payload::MembershipChange(change) => {
                        self.apply_change(context, change, replies.next())?;
                    }
                    Payload::Commands(commands) => {
                        let (remaining_bytes, log_time) =
                            (commands.remaining_bytes(), entry.timestamp);
                        let partial =
                            PartlyAppliedEntry { payload, remaining_bytes, log_time, replies };
                        self.execute(context, partial)?;
                    }
                }
            }
            Content::Configuration(bytes) => {
                let merged = Configuration::decode(&bytes).expect("Raft has checked it");
                self.lanes[lane.lane() as usize].config_at_last_merged_entry = merged;
                self.membership_state.request_recheck();
            }
            Content::Nothing | Content::AddLane(_) | Content::RemoveLane(_) => {}
        }
        Ok(())
    }

    /// Executes the entry's commands, at least one. If this event-loop turn runs out of time, saves the rest for later.
    fn execute(&mut self, context: &Context, mut entry: PartlyAppliedEntry) -> Result<(), Reason> {
        let mut result = Ok(());
        let mut commands = CommandIter::from_payload_tail(&entry.payload, entry.remaining_bytes);
        for command in commands.by_ref() {
            self.applied_count += 1;
            let done = match entry.replies.next() {
                Some(PendingReply::AwaitsOutput(done)) => Some(done),
                Some(mut other) => {
                    other.answer_order_waiter();
                    None
                }
                None => None,
            };
            let position = Position { index: self.applied_count, time: entry.log_time };
            // Assign `result` only on error. Copying this large value after each command would make the CPU wait for
            // the state machine's pending memory writes.
            if let Err(reason) = self.machine.apply(command, position, done) {
                result = Err(reason);
            }
            if result.is_err() || context.is_turn_overdue() {
                self.apply_state.budget_bytes = 0;
                break;
            }
        }
        entry.remaining_bytes = commands.remaining_bytes();
        self.apply_state.partly_applied_entry =
            Some(entry).filter(|entry| entry.remaining_bytes > 0);
        result
    }
}
