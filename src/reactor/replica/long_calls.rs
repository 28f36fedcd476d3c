//! Calls that take longer than a slice: their group waits, and the rest of the core goes on.
//!
//! ```text
//! turn   entry or read ─▶ suspended │ a slice │ a slice │ … ─▶ ends │ nothing begins │ reads or entries, in turns
//!                         ╰───────── the state is with the task ──╯ ╰─ snapshots, exports, images, hashes ─╯
//! ```
//!
//! Raft goes on meanwhile, and so do other groups. Whatever needs this group's keys or sessions asks
//! [`Machine::is_suspended`](sunstar_kv::Machine::is_suspended) and waits. It is not starved by one long call after
//! another, because nothing begins in the turn in which one ends.
//!
//! Each core runs only one *heavy* call at a time: one that has run for many slices. So neither the
//! length of a turn nor the memory of half-made results grows with the number of groups.

use sunstar_base::{Time, WallTime};
use sunstar_kv::Machine;
use sunstar_raft as raft;
use sunstar_wire::client::Outcome;

use super::Replica;
use crate::core::Core;
use crate::messages::requests::Waiting;
use crate::state::clients::answers::entries::Applying;
use crate::state::clients::answers::rounds::ReadRest;
use crate::state::clients::reads::Round;
use crate::state::clients::suspension::Work;
use crate::state::movement::orders::Hosted;

/// Slices after which a call is heavy.
const HEAVY_SLICES: u64 = 25;

impl Replica {
    /// Whether an entry or a read may begin now.
    pub(crate) fn may_begin(&self, core: &Core) -> bool {
        !self.machine.is_suspended()
            && self.requests.suspension.ended_in != Some(core.long_calls.turn)
    }

    /// Begins a slice, with the work that is suspended, or with the reads that have waited for it.
    pub(crate) fn begin_slice(&mut self, core: &mut Core, now: Time) {
        self.machine.set_limits(core.outbox.answers.limits);
        self.machine.begin_slice();
        if self.machine.is_suspended() {
            self.resume(core, now);
        } else if self.requests.suspension.has_reads_first && !self.is_merged() {
            self.answer_reads_first(core, |replica, core| replica.answer_reads(core, now));
        }
    }

    /// Calls `answer` to answer reads before the next entry, if the last suspended work was an
    /// entry.
    pub(crate) fn answer_reads_first(
        &mut self,
        core: &mut Core,
        answer: impl FnOnce(&mut Self, &mut Core),
    ) {
        if self.may_begin(core) && std::mem::take(&mut self.requests.suspension.has_reads_first) {
            answer(self, core);
        }
    }

    /// Applies a command entry, and answers those `waiting`. Returns whether it is applied, and not suspended.
    pub(crate) fn apply_commands(
        &mut self,
        core: &mut Core,
        entry: &raft::Entry,
        waiting: Vec<Waiting>,
    ) -> bool {
        let applying = Applying { entry, waiting: &waiting, context: self.context(core) };
        let Core { outbox, map, .. } = core;
        let (hosted, before) = (self.hosted(map), Machine::work_done());
        let rest = outbox.answers.apply(hosted, applying, &mut outbox.replies);
        self.count_work(core, before);
        let Some(rest) = rest else { return true };
        self.suspend(Work::Entry { entry: entry.clone(), waiting, rest });
        false
    }

    fn count_work(&mut self, core: &mut Core, before: u64) {
        let work = Machine::work_done() - before;
        self.durable.replay_work += work;
        core.retention.recent_work += work;
    }

    pub(super) fn suspend_read(&mut self, round: Round, time: WallTime, rest: ReadRest) {
        self.suspend(Work::Read { round, time, rest });
    }

    fn suspend(&mut self, work: Work) {
        self.requests.suspension.work = Some(Box::new(work));
    }

    fn resume(&mut self, core: &mut Core, now: Time) {
        if self.requests.suspension.notices.note_busy(now, core.long_calls.turn) {
            core.long_calls.notices_due.push(self.group.base());
        }
        let heavy = HEAVY_SLICES.saturating_mul(core.outbox.answers.limits.slice_work);
        let goes_on = |work: &mut Box<Work>| {
            let call_work = match &**work {
                Work::Entry { rest, .. } => rest.call_work(),
                Work::Read { rest, .. } => rest.call_work(),
            };
            core.long_calls.admits(self.group, call_work > heavy)
        };
        let Some(work) = self.requests.suspension.work.take_if(goes_on) else { return };
        self.requests.suspension.has_reads_first = matches!(*work, Work::Entry { .. });
        match *work {
            Work::Entry { entry, waiting, rest } => {
                let context = self.context(core);
                let applying = Applying { entry: &entry, waiting: &waiting, context };
                let Core { outbox, map, .. } = core;
                let (hosted, before) = (self.hosted(map), Machine::work_done());
                let rest = outbox.answers.resume_entry(hosted, applying, rest, &mut outbox.replies);
                self.count_work(core, before);
                match rest {
                    Some(rest) => self.suspend(Work::Entry { entry, waiting, rest }),
                    None => self.end_suspended_entry(core, now, &entry),
                }
            }
            Work::Read { round, time, rest } => {
                self.answer_round(core, time, round, Some(rest));
            }
        }
        if !self.machine.is_suspended() {
            self.requests.suspension.ended_in = Some(core.long_calls.turn);
            core.long_calls.release(self.group);
            let time = self.log_time(core, now);
            self.machine.note_resumed(time);
        }
    }

    /// Detaches the clients from suspended work. An entry goes on, and its clients get `Unknown`. A
    /// read is abandoned, and its round put back.
    pub(super) fn disown_suspended(&mut self, core: &mut Core) {
        match self.requests.suspension.work.as_deref_mut() {
            Some(Work::Entry { waiting, rest, .. }) => {
                let waiting = std::mem::take(waiting);
                let unanswered = waiting.get(rest.answered()..).unwrap_or_default();
                self.refuse_all(core, unanswered, Outcome::Unknown);
            }
            Some(Work::Read { .. }) => self.end_suspension(core),
            None => {}
        }
    }

    /// Drops any suspended work, before the state is replaced or dropped.
    pub(crate) fn abandon_suspended(&mut self, core: &mut Core) {
        self.disown_suspended(core);
        self.end_suspension(core);
    }

    fn end_suspension(&mut self, core: &mut Core) {
        let Some(work) = self.requests.suspension.work.take() else { return };
        core.long_calls.release(self.group);
        match *work {
            Work::Entry { rest, .. } => rest.abandon(&mut self.machine),
            Work::Read { round, rest, .. } => {
                rest.abandon(&mut self.machine);
                self.requests.reads.put_back(round);
            }
        }
    }

    fn hosted<'a>(&'a mut self, map: &'a sunstar_placement::ShardMap) -> Hosted<'a> {
        let Self { group, machine, slots, shard_master, .. } = self;
        Hosted { group: *group, machine, slots, shard_master, map }
    }
}
