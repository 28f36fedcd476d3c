//! Long work on a machine, in slices between which its core does other things.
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
use sunstar_meter::{Progress, Task};
use sunstar_store::effects::Changes;

use super::Machine;
use super::summary::{PendingEffects, Summary};
use crate::planted::{PlantedBug, is_planted};
use crate::state::applied::Applied;

/// Work on a machine that has used up a slice. The machine is [suspended](Machine::is_suspended) until it ends.
pub struct Suspended<T>(Task<(Machine, T)>);

/// The result of work on a machine, or the rest of the work.
pub type Sliced<T> = Progress<T, Suspended<T>>;

impl Machine {
    /// Begins a slice: work from now on is suspended after [`Limits::slice_work`](crate::Limits::slice_work).
    pub fn begin_slice(&self) {
        let is_endless = is_planted(PlantedBug::LongCallHoldsCore);
        meter::begin_slice(if is_endless { u64::MAX } else { self.limits.slice_work });
    }

    /// Whether the slice is used up, so that further work should be of a kind that can be suspended.
    #[inline]
    pub fn is_slice_over(&self) -> bool {
        meter::is_slice_over()
    }

    /// The instructions that machines have done on this thread so far. Only differences mean anything.
    #[inline]
    pub fn work_done() -> u64 {
        meter::spent()
    }

    /// Whether a [`Suspended`] has this machine's content.
    #[inline]
    pub const fn is_suspended(&self) -> bool {
        self.summary.is_some()
    }

    /// Has `apply` go on with the current entry. While the work is suspended, the entry does not count as applied.
    pub fn apply_in_slices<T: 'static>(
        &mut self,
        apply: impl FnOnce(&mut Self) -> T + 'static,
    ) -> Sliced<T> {
        self.lend(self.last_whole, apply)
    }

    /// Has `read` look at the machine between two entries. While the work is suspended, no entry can be begun.
    pub fn read_in_slices<T: 'static>(
        &mut self,
        read: impl FnOnce(&Self) -> T + 'static,
    ) -> Sliced<T> {
        self.lend((self.applied, self.state_hash()), |machine| read(machine))
    }

    fn lend<T: 'static>(
        &mut self,
        (applied, state_hash): (Applied, u64),
        work: impl FnOnce(&mut Self) -> T + 'static,
    ) -> Sliced<T> {
        let (ownership, counts) = (self.tables().share_ownership(), self.counts());
        let data = self.data();
        let mut content = self.content.take();
        let tables = &mut content.as_deref_mut().expect("its counts were read").state.tables;
        tables.recorder_mut().move_events(&mut self.pending_effects.events);
        self.pending_effects
            .changes
            .extend(tables.changes_mut().into_iter().flat_map(Changes::take));
        let (metadata, pending_effects) = (self.metadata.clone(), PendingEffects::default());
        let mut twin = Self { content, metadata, pending_effects, summary: None, ..*self };
        (self.applied, self.summary) =
            (applied, Some(Summary { ownership, counts, data, state_hash }));
        let progress = Task::start(move || {
            let result = work(&mut twin);
            (twin, result)
        });
        self.go_on(progress)
    }

    fn go_on<T>(&mut self, progress: Progress<(Self, T), Task<(Self, T)>>) -> Sliced<T> {
        match progress {
            Progress::Done((twin, result)) => {
                self.take_back(twin);
                Progress::Done(result)
            }
            Progress::Suspended(task) => Progress::Suspended(Suspended(task)),
        }
    }

    fn take_back(&mut self, twin: Self) {
        assert!(self.summary.take().is_some(), "{}: the work is another machine's", self.group);
        (self.content, self.applied, self.grant) = (twin.content, twin.applied, twin.grant);
    }
}

impl<T> Suspended<T> {
    /// Goes on for the rest of the slice. `machine` is the one that the work was begun on.
    pub fn resume(self, machine: &mut Machine) -> Sliced<T> {
        machine.go_on(self.0.resume())
    }

    /// The instructions that the suspended call has taken so far.
    pub const fn call_work(&self) -> u64 {
        self.0.used()
    }

    /// Ends the work as soon as it can. `machine` is then good only for being freed.
    pub fn abandon(self, machine: &mut Machine) {
        machine.take_back(self.0.cancel().0);
    }
}
