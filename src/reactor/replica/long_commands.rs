//! Runs long commands in time slices: their group waits, while the rest of the core continues.
//!
//! ```text
//! turn   entry or read ─▶ suspended │ a slice │ a slice │ … ─▶ ends │ nothing begins │ reads or entries, in turns
//!                         ╰───────── the state is with the task ──╯ ╰─ snapshots, exports, images, hashes ─╯
//! ```
//!
//! Raft goes on meanwhile, and so do other groups. Code that needs this group's keys or sessions checks
//! [`Machine::is_suspended`](sunstar_kv::Machine::is_suspended) and waits. It is not starved by one long call after
//! another, because nothing begins in the turn in which one ends.
//!
//! Each core runs only one *heavy* call at a time: one that has run for many slices. So neither the
//! length of a turn nor the memory of half-made results grows with the number of groups.

use sunstar_base::Time;
use sunstar_kv::Machine;
use sunstar_raft as raft;
use sunstar_wire::client::Outcome;

use super::Replica;
use crate::core::CoreState;
use crate::messages::requests::Waiter;
use crate::state::clients::answers::entries::{EntryContext, SuspendedEntry};
use crate::state::clients::suspension::SuspendedWork;
use crate::state::movement::orders::ReplicatedGroupState;

/// The number of time slices after which a command counts as heavy. A core runs only one heavy command at a time.
const HEAVY_COMMAND_TIME_SLICES: u64 = 25;

impl Replica {
    /// Whether an entry or a read may start: no long-running command is suspended, or ended in this event-loop turn.
    pub(crate) fn may_apply_or_read(&self, core: &CoreState) -> bool {
        !self.machine.is_suspended()
            && self.requests.long_command.finished_in_turn != Some(core.long_commands.current_turn)
    }

    /// Starts the replica's share of CPU time: resumes a paused long command, or answers the reads that it delayed.
    pub(crate) fn begin_time_slice(&mut self, core: &mut CoreState, now: Time) {
        self.machine.set_limits(core.outbox.executor.limits);
        self.machine.begin_time_slice();
        if self.machine.is_suspended() {
            self.resume_suspended(core, now);
        } else if self.requests.long_command.serves_reads_before_apply && !self.is_multi_lane() {
            self.answer_reads_first(core, |replica, core| replica.answer_reads(core, now));
        }
    }

    /// After a log entry that took long to apply, calls `answer` to serve the waiting reads before the next entry.
    pub(crate) fn answer_reads_first(
        &mut self,
        core: &mut CoreState,
        answer: impl FnOnce(&mut Self, &mut CoreState),
    ) {
        if self.may_apply_or_read(core)
            && std::mem::take(&mut self.requests.long_command.serves_reads_before_apply)
        {
            answer(self, core);
        }
    }

    /// Applies a command entry and answers its `waiters`. Returns false if the entry was suspended.
    pub(crate) fn apply_commands(
        &mut self,
        core: &mut CoreState,
        entry: &raft::Entry,
        waiters: Vec<Waiter>,
    ) -> bool {
        self.run_entry(core, entry, waiters, None)
    }

    /// Runs a command entry, or its `rest`, for one time slice. Returns false if the entry was suspended.
    fn run_entry(
        &mut self,
        core: &mut CoreState,
        entry: &raft::Entry,
        waiters: Vec<Waiter>,
        rest: Option<SuspendedEntry>,
    ) -> bool {
        let entry_context =
            EntryContext { entry, waiters: &waiters, reply_context: self.reply_context(core) };
        let Self { group, machine, slots, shard_master, .. } = self;
        let CoreState { outbox, map, .. } = core;
        let hosted = ReplicatedGroupState { group: *group, machine, slots, shard_master, map };
        let before = Machine::thread_work();
        let continuation = outbox.executor.apply(hosted, entry_context, rest, &mut outbox.replies);
        let work = Machine::thread_work() - before;
        self.durable.instructions_since_snapshot += work;
        core.log_retention.instructions_since_check += work;
        let Some(continuation) = continuation else { return true };
        self.suspend_work(SuspendedWork::Entry { entry: entry.clone(), waiters, continuation });
        false
    }

    pub(super) fn suspend_work(&mut self, work: SuspendedWork) {
        self.requests.long_command.suspended_work = Some(Box::new(work));
    }

    fn resume_suspended(&mut self, core: &mut CoreState, now: Time) {
        let notices = &mut self.requests.long_command.busy_notice_timer;
        if notices.record_busy(now, core.long_commands.current_turn) {
            core.long_commands.groups_due_busy_notice.push(self.group.base());
        }
        let heavy =
            HEAVY_COMMAND_TIME_SLICES.saturating_mul(core.outbox.executor.limits.time_slice_work);
        let may_resume = |work: &mut Box<SuspendedWork>| {
            let call_work = match &**work {
                SuspendedWork::Entry { continuation, .. } => continuation.executed_instructions(),
                SuspendedWork::Read { continuation, .. } => continuation.instructions_used(),
            };
            core.long_commands.may_resume(self.group, call_work > heavy)
        };
        let suspension = &mut self.requests.long_command;
        let Some(work) = suspension.suspended_work.take_if(may_resume) else { return };
        suspension.serves_reads_before_apply = matches!(*work, SuspendedWork::Entry { .. });
        match *work {
            SuspendedWork::Entry { entry, waiters, continuation: rest } => {
                if self.run_entry(core, &entry, waiters, Some(rest)) {
                    self.end_suspended_entry(core, now, &entry);
                }
            }
            SuspendedWork::Read { round, time, continuation: rest } => {
                self.answer_read_round(core, time, round, Some(rest));
            }
        }
        if !self.machine.is_suspended() {
            self.requests.long_command.finished_in_turn = Some(core.long_commands.current_turn);
            core.long_commands.release_heavy_permit(self.group);
            let time = self.log_time(core, now);
            self.machine.record_script_abort_time(time);
        }
    }

    /// Detaches the clients from a suspended command. An entry keeps running, and its clients get `Unknown`. A read is
    /// abandoned, and its batch is requeued.
    pub(super) fn detach_suspended_clients(&mut self, core: &mut CoreState) {
        match self.requests.long_command.suspended_work.as_deref_mut() {
            Some(SuspendedWork::Entry { waiters, continuation, .. }) => {
                let waiters = std::mem::take(waiters);
                let unanswered = waiters.get(continuation.answered_count()..).unwrap_or_default();
                self.refuse_waiters(core, unanswered, Outcome::Unknown);
            }
            Some(SuspendedWork::Read { .. }) => self.end_suspension(core),
            None => {}
        }
    }

    /// Drops any suspended long-running entry or read, before the state machine is replaced or dropped.
    pub(crate) fn drop_suspended_work(&mut self, core: &mut CoreState) {
        self.detach_suspended_clients(core);
        self.end_suspension(core);
    }

    fn end_suspension(&mut self, core: &mut CoreState) {
        let Some(work) = self.requests.long_command.suspended_work.take() else { return };
        core.long_commands.release_heavy_permit(self.group);
        match *work {
            SuspendedWork::Entry { continuation, .. } => continuation.abandon(&mut self.machine),
            SuspendedWork::Read { round, continuation, .. } => {
                continuation.abandon(&mut self.machine);
                self.requests.reads.put_back(round);
            }
        }
    }
}
