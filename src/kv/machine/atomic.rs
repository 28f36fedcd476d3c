//! Atomic batches of native commands.
//!
//! ```text
//!   new to the session? ──▶ executed one after another, with a journal
//!        │ no                  │ all done       │ one fails                       │ beyond the allowance
//!        ▼                     ▼                ▼                                 ▼
//!   what is remembered      committed        undone: it says why, the others   undone: all say so
//!                                            are `Aborted`
//! ```
//!
//! The commands are isolated, because they are in one log entry. No read sees a partial batch, because reads run
//! between entries. They share one slot, hence one group and one outcome when the slot moves: all get `WrongSlot`.
//!
//! The session remembers each by its own number, and all of them in one step: a retry finds all or none.
//! A client that gives up some and asks for the others again breaks the protocol, and gets `Aborted` for
//! what is not remembered.

use sunstar_base::Slot;
use sunstar_store::indexes::LockMode;

use super::batch::{Batch, KEY_LOCKED_OUTCOME};
use crate::api::command::{Answer, Command, LogPosition, Operation, Status};
use crate::commands::native::execute::{Outcome, execute};
use crate::locks::conflicts::is_unlocked;
use crate::state::session::{CachedResult, SequenceState};

impl Batch<'_> {
    /// Executes `commands` atomically, at consecutive log positions from `first`. Duplicates get the session's cached
    /// answers instead. `None` is a command of unknown kind.
    ///
    /// If any status fails [`Status::is_success`], no command had an effect.
    ///
    /// # Panics
    /// If `first` is not in the current log entry, the keys are in more than one slot, or a sequence number occurs twice.
    pub fn apply_atomic(
        &mut self,
        first: LogPosition,
        commands: &[Option<Command<'_>>],
    ) -> Vec<Answer> {
        assert!(first.index == self.log_index, "{first:?} applied in entry {}", self.log_index);
        let places =
            (first.within_entry..).map(|within_entry| LogPosition { within_entry, ..first });
        // Redis commands are not allowed in an atomic batch of native operations; they use `EXEC` for atomicity.
        let known = |command: &Option<Command<'_>>| {
            command.is_some_and(|command| !matches!(command.operation, Operation::Call { .. }))
        };
        let all_known = commands.iter().all(known).then(|| commands.iter().copied().flatten());
        let Some(known) = all_known.map(Iterator::collect::<Vec<_>>) else {
            let rows = places.zip(commands);
            return rows.map(|(place, it)| reject_unsupported(place, known(it))).collect();
        };
        let mut lookups = known.iter().map(|command| self.session.look_up(command.sequence));
        let outcomes = if lookups.all(|lookup| matches!(lookup, SequenceState::New)) {
            self.execute_all(&known)
        } else {
            vec![(Status::Aborted, 0); known.len()]
        };
        self.append_feed_revisions();
        let rows = places.zip(&known).zip(outcomes);
        let mut answers: Vec<_> = rows
            .map(|((place, command), outcome)| self.cache_or_replay_answer(place, command, outcome))
            .collect();
        let locked = answers.last_mut().filter(|it| (it.status, it.number) == KEY_LOCKED_OUTCOME);
        if let Some(last) = locked {
            last.reply = self.encode_locks_to_await(&known);
        }
        answers
    }

    fn execute_all(&mut self, commands: &[Command<'_>]) -> Vec<Outcome> {
        let slots = commands.iter().map(|command| command.operation.slot());
        let Some(slot) = common_slot(slots) else { return Vec::new() };
        if self.defers_later_commands {
            return vec![(Status::WindowExceeded, 0); commands.len()];
        }
        let tables = &self.state.tables;
        if tables.is_closed() {
            return vec![(Status::Restoring, 0); commands.len()];
        }
        let is_free = |it: &Command<'_>| {
            is_unlocked(tables, it.operation.locate_key(), it.operation.key(), LockMode::Exclusive)
        };
        if !tables.serves_slot(slot) || tables.has_locks() && !commands.iter().all(is_free) {
            return vec![(Status::WrongSlot, self.state.tables.owns(slot).into()); commands.len()];
        }
        let (budget, mut outcomes) = (self.memory_budget(), Vec::with_capacity(commands.len()));
        self.state.tables.begin_journal();
        for command in commands {
            let (status, number) = execute(&mut self.state.tables, &command.operation);
            if !status.is_success() {
                self.state.tables.undo_journal();
                let failed = |at| if at == outcomes.len() { status } else { Status::Aborted };
                return (0..commands.len()).map(|at| (failed(at), 0)).collect();
            }
            outcomes.push((status, number));
        }
        self.commit_if_within_budget(budget)
            .map_or_else(|refusal| vec![refusal; commands.len()], |()| outcomes)
    }

    /// Answers a retried command from the session's result cache. For a new command, caches and returns `outcome`.
    fn cache_or_replay_answer(
        &mut self,
        place: LogPosition,
        command: &Command<'_>,
        outcome: Outcome,
    ) -> Answer {
        let refused = |status| Answer::refused(status, place);
        match self.session.look_up(command.sequence) {
            SequenceState::Executed(result) => result.answer(true),
            SequenceState::Forgotten => refused(Status::Forgotten),
            SequenceState::WindowExceeded => refused(Status::WindowExceeded),
            SequenceState::New => {
                let (LogPosition { index, within_entry }, (status, number)) = (place, outcome);
                let result = CachedResult { number, index, within_entry, status };
                self.session_totals.cache_result(self.session, command.sequence, result);
                result.answer(false)
            }
        }
    }
}

/// Rejects one command of an atomic batch that contains an unsupported command. `known`: this command is supported.
const fn reject_unsupported(position: LogPosition, known: bool) -> Answer {
    Answer::refused(if known { Status::Aborted } else { Status::UnknownCommand }, position)
}

/// Returns the common slot of `slots`, or `None` if there are none. Panics if they differ.
fn common_slot(mut slots: impl Iterator<Item = Slot>) -> Option<Slot> {
    let first = slots.next()?;
    let other = slots.find(|&slot| slot != first);
    assert!(other.is_none(), "an atomic batch of slots {first} and {other:?}");
    Some(first)
}
