//! Runs long calls in time slices, yielding to the core's event loop between them.
//!
//! ```text
//! Machine ──keys and sessions──▶ task on a stack of its own ──▶ Done: they come back
//!    │ keeps a summary                │ slice over    ▲
//!    ▼                                ▼               │ resume
//! counts, slots, last whole entry    Suspended ───────┘
//! ```
//!
//! Half of a call must never be seen. So the task owns keys and sessions while it is suspended, and the machine answers
//! only what its summary holds: the last entry that it applied whole with that entry's hash, and the counts and the
//! states of slots from before the work began. Whatever else is asked of it then is a bug of the host's, and panics.

use sunstar_meter as meter;
use sunstar_meter::{Task, TimeSliceResult};
use sunstar_store::effects::KeyChangeLog;

use super::Machine;
use super::summary::{MachineSummary, PendingNotifications};
use crate::state::applied::AppliedEntry;

/// A task that has used up its time slice. Its machine is [suspended](Machine::is_suspended) until the task ends.
pub struct SuspendedTask<T>(Task<(Machine, T)>);

/// The outcome of running a state machine task for one time slice: its result, or the task to resume later.
pub type TaskProgress<T> = TimeSliceResult<T, SuspendedTask<T>>;

impl Machine {
    /// Begins a time slice: commands are suspended after [`Limits::time_slice_work`](crate::Limits::time_slice_work) instructions.
    pub fn begin_time_slice(&self) {
        meter::begin_time_slice(self.limits.time_slice_work);
    }

    /// Returns whether the current time slice is used up. If so, further work should run as a suspendable task.
    #[inline]
    pub fn is_time_slice_over(&self) -> bool {
        meter::is_time_slice_over()
    }

    /// Returns the metered instructions executed on this thread so far. Only differences are meaningful.
    #[inline]
    pub fn thread_work() -> u64 {
        meter::thread_total_work()
    }

    /// Returns whether a suspended task currently owns this machine's keys and sessions.
    #[inline]
    pub const fn is_suspended(&self) -> bool {
        self.cached_summary.is_some()
    }

    /// Runs `apply` on the current log entry as a suspendable task. While suspended, the entry does not count as applied.
    pub fn apply_in_time_slices<T: 'static>(
        &mut self,
        apply: impl FnOnce(&mut Self) -> T + 'static,
    ) -> TaskProgress<T> {
        let (applied, state_hash) = self.last_completed_entry;
        self.start_suspendable_task(applied, state_hash, apply)
    }

    /// Runs `read` between log entries as a suspendable task. While it is suspended, no entry can begin.
    pub fn read_in_time_slices<T: 'static>(
        &mut self,
        read: impl FnOnce(&Self) -> T + 'static,
    ) -> TaskProgress<T> {
        self.start_suspendable_task(self.applied, self.state_hash(), |machine| read(machine))
    }

    fn start_suspendable_task<T: 'static>(
        &mut self,
        applied: AppliedEntry,
        state_hash: u64,
        work: impl FnOnce(&mut Self) -> T + 'static,
    ) -> TaskProgress<T> {
        let (slot_ownership, size_stats) = (self.tables().snapshot_ownership(), self.size_stats());
        let data_size = self.data_size();
        let mut dataset = self.dataset.take();
        let tables = &mut dataset.as_deref_mut().expect("its counts were read").state.tables;
        tables.events_mut().drain_events_into(&mut self.pending_notifications.events);
        let changes = tables.key_changes_mut().into_iter().flat_map(KeyChangeLog::take);
        self.pending_notifications.key_changes.extend(changes);
        let (metadata, pending_notifications) =
            (self.metadata.clone(), PendingNotifications::default());
        let mut worker = Self {
            dataset,
            metadata,
            pending_notifications,
            cached_summary: None,
            last_seen_restore_marker: self.last_seen_restore_marker.clone(),
            ..*self
        };
        (self.applied, self.cached_summary) =
            (applied, Some(MachineSummary { slot_ownership, size_stats, data_size, state_hash }));
        let progress = Task::start(move || {
            let result = work(&mut worker);
            (worker, result)
        });
        self.handle_task_progress(progress)
    }

    fn handle_task_progress<T>(
        &mut self,
        progress: TimeSliceResult<(Self, T), Task<(Self, T)>>,
    ) -> TaskProgress<T> {
        match progress {
            TimeSliceResult::Done((worker, result)) => {
                self.take_dataset_from_worker(worker);
                TimeSliceResult::Done(result)
            }
            TimeSliceResult::Suspended(task) => TimeSliceResult::Suspended(SuspendedTask(task)),
        }
    }

    fn take_dataset_from_worker(&mut self, worker: Self) {
        let was_suspended = self.cached_summary.take().is_some();
        assert!(was_suspended, "{}: the work is another machine's", self.group);
        (self.dataset, self.applied, self.memory_limits) =
            (worker.dataset, worker.applied, worker.memory_limits);
    }
}

impl<T> SuspendedTask<T> {
    /// Resumes the task for the rest of the time slice. `machine` must be the one that started it.
    pub fn resume(self, machine: &mut Machine) -> TaskProgress<T> {
        let progress = machine.handle_task_progress(self.0.resume());
        // Look for the marker between long commands, since health checks may always find one running.
        machine.restore_marker_database();
        progress
    }

    /// Returns the instructions that the suspended call has taken so far.
    pub const fn instructions_used(&self) -> u64 {
        self.0.instructions_used()
    }

    /// Cancels the task as soon as possible. Afterwards `machine` may only be freed.
    pub fn abandon(self, machine: &mut Machine) {
        machine.take_dataset_from_worker(self.0.cancel().0);
    }
}
