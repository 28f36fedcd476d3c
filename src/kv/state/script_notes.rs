//! Gathers what scripts do, for the replies of their frame. No part of the state.

use sunstar_commands::Command;
use sunstar_commands::script_notes::Note;

/// About the most bytes of notes that are kept for a frame, besides the counts.
const EVENTS_MAX: usize = 1 << 20;

/// Each command that was called, how often, and how often it has failed.
type Counts = Vec<(&'static Command, u32, u32)>;

#[derive(Default)]
pub(crate) struct ScriptNotes {
    /// The counts of the scripts that have ended, and those of the running script, which may yet be undone and run again.
    counts: Counts,
    running: Counts,
    /// The encoded notes. Those from `settled` on are the running script's.
    events: Vec<u8>,
    settled: usize,
    pub(crate) last_stop: Stop,
}

/// When a script was last stopped at its limit.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Stop {
    #[default]
    Never,
    /// A script has just been stopped, and the host has yet to say what time it is.
    JustNow,
    /// A script was stopped at this log time, in milliseconds.
    At(u64),
}

impl ScriptNotes {
    #[inline]
    pub(crate) fn count(&mut self, command: &'static Command, has_failed: bool) {
        add(&mut self.running, (command, 1, has_failed.into()));
    }

    /// The bytes that further events may take.
    pub(crate) const fn room(&self) -> usize {
        EVENTS_MAX.saturating_sub(self.events.len())
    }

    pub(crate) fn push(&mut self, note: Note<'_>) {
        if self.room() > 0 {
            note.write(&mut self.events);
        }
    }

    /// Ends the running script's notes. They are kept if it `counts`, and dropped if it is going to run again.
    pub(crate) fn end_script(&mut self, counts: bool) {
        for count in self.running.drain(..).filter(|_| counts) {
            add(&mut self.counts, count);
        }
        self.settled = if counts { self.events.len() } else { self.settled };
        self.events.truncate(self.settled);
    }

    /// Empties the notes, into `notes` if the host wants them.
    #[inline]
    pub(crate) fn drain(&mut self, notes: Option<&mut Vec<u8>>) {
        if let Some(notes) = notes {
            for &(command, calls, failed) in &self.counts {
                Note::Called { name: command.name.as_bytes(), calls, failed }.write(notes);
            }
            notes.extend_from_slice(&self.events);
        }
        self.counts.clear();
        (self.events, self.settled) = (Vec::new(), 0);
    }
}

#[inline]
fn add(counts: &mut Counts, (command, calls, failed): (&'static Command, u32, u32)) {
    match counts.iter_mut().find(|it| it.0.id == command.id) {
        Some(it) => (it.1, it.2) = (it.1.saturating_add(calls), it.2.saturating_add(failed)),
        None => counts.push((command, calls, failed)),
    }
}
