//! Collects scripts' command counts, `MONITOR` lines and ACL denials for the reply frame. Not replicated.

use sunstar_commands::Command;
use sunstar_commands::script_notes::ScriptNote;

/// The approximate size limit of the script events in one frame, excluding the command counts.
const EVENT_BYTES_MAX: usize = 1 << 20;

/// Each command that was called, how often, and how often it has failed.
type CommandCounts = Vec<(&'static Command, u32, u32)>;

#[derive(Default)]
pub(crate) struct ScriptActivity {
    /// The per-command call counts of finished scripts, and those of the running script, which may yet be rerun.
    command_counts: CommandCounts,
    current_script_counts: CommandCounts,
    /// The encoded `MONITOR` lines and ACL denials. Those from `finished_events_len` on belong to the running script.
    events: Vec<u8>,
    finished_events_len: usize,
    pub(crate) last_script_stop: ScriptStopTime,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ScriptStopTime {
    #[default]
    Never,
    /// A script has just been stopped, and the host has not supplied the time yet.
    JustNow,
    /// A script was stopped at this log time, in milliseconds.
    At(u64),
}

impl ScriptActivity {
    #[inline]
    pub(crate) fn count_command(&mut self, command: &'static Command, has_failed: bool) {
        add_command_count(&mut self.current_script_counts, (command, 1, has_failed.into()));
    }

    pub(crate) const fn remaining_bytes(&self) -> usize {
        EVENT_BYTES_MAX.saturating_sub(self.events.len())
    }

    pub(crate) fn push(&mut self, note: ScriptNote<'_>) {
        if self.remaining_bytes() > 0 {
            note.write(&mut self.events);
        }
    }

    /// Keeps the script's command counts and `MONITOR` and ACL records if `counts`; otherwise drops them, as it will rerun.
    pub(crate) fn end_script(&mut self, counts: bool) {
        for count in self.current_script_counts.drain(..).filter(|_| counts) {
            add_command_count(&mut self.command_counts, count);
        }
        self.finished_events_len =
            if counts { self.events.len() } else { self.finished_events_len };
        self.events.truncate(self.finished_events_len);
    }

    /// Clears the collected counts and events, first encoding them into `activity` if given.
    #[inline]
    pub(crate) fn drain(&mut self, activity: Option<&mut Vec<u8>>) {
        if let Some(activity) = activity {
            for &(command, calls, failed_calls) in &self.command_counts {
                ScriptNote::CommandStats { name: command.name.as_bytes(), calls, failed_calls }
                    .write(activity);
            }
            activity.extend_from_slice(&self.events);
        }
        self.command_counts.clear();
        (self.events, self.finished_events_len) = (Vec::new(), 0);
    }
}

#[inline]
fn add_command_count(
    counts: &mut CommandCounts,
    (command, calls, failed): (&'static Command, u32, u32),
) {
    match counts.iter_mut().find(|it| it.0.id == command.id) {
        Some(it) => (it.1, it.2) = (it.1.saturating_add(calls), it.2.saturating_add(failed)),
        None => counts.push((command, calls, failed)),
    }
}
