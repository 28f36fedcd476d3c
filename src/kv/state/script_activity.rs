//! Collects scripts' command counts, `MONITOR` lines, ACL denials and publishers for the reply frame. Not replicated.

use sunstar_commands::Command;
use sunstar_commands::script_notes::{CommandPlace, ScriptEvent};

/// The approximate size limit of the script events in one frame, excluding the command counts.
const EVENT_BYTES_MAX: usize = 1 << 20;

/// Each command that was called, how often, and how often it has failed.
type CommandCounts = Vec<(&'static Command, u32, u32)>;

#[derive(Default)]
pub(crate) struct ScriptActivity {
    /// The per-command call counts of finished scripts, and those of the running script, which may yet be rerun.
    command_counts: CommandCounts,
    running_script_counts: CommandCounts,
    /// The encoded `MONITOR` lines and ACL denials. Those from `running_script_events_start` on belong to the running script.
    monitor_and_acl_events: Vec<u8>,
    running_script_events_start: usize,
    /// The commands that have published messages, in their order.
    pub(crate) publishers: Vec<CommandPlace>,
    pub(crate) last_script_aborted_at: ScriptAbortTime,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ScriptAbortTime {
    #[default]
    Never,
    /// A script has just been stopped. This becomes `At` once the state machine is told the current time.
    JustNow,
    /// A script was stopped at this log time, in milliseconds.
    At(u64),
}

impl ScriptActivity {
    #[inline]
    pub(crate) fn count_command(&mut self, command: &'static Command, has_failed: bool) {
        add_command_count(&mut self.running_script_counts, (command, 1, has_failed.into()));
    }

    pub(crate) const fn remaining_bytes(&self) -> usize {
        EVENT_BYTES_MAX.saturating_sub(self.monitor_and_acl_events.len())
    }

    pub(crate) fn push(&mut self, note: ScriptEvent<'_>) {
        if self.remaining_bytes() > 0 {
            note.encode_into(&mut self.monitor_and_acl_events);
        }
    }

    /// Keeps a finished script's statistics, `MONITOR` lines and ACL denials if `counts`, which is false if it will rerun.
    pub(crate) fn end_script(&mut self, counts: bool) {
        for count in self.running_script_counts.drain(..).filter(|_| counts) {
            add_command_count(&mut self.command_counts, count);
        }
        if counts {
            self.running_script_events_start = self.monitor_and_acl_events.len();
        }
        self.monitor_and_acl_events.truncate(self.running_script_events_start);
    }

    /// Clears the collected counts and events, first encoding them into `activity` if given.
    #[inline]
    pub(crate) fn drain_counts_and_events(&mut self, activity: Option<&mut Vec<u8>>) {
        if let Some(activity) = activity {
            for &(command, calls, failed_calls) in &self.command_counts {
                let name = command.name.as_bytes();
                ScriptEvent::CommandStats { name, calls, failed_calls }.encode_into(activity);
            }
            activity.extend_from_slice(&self.monitor_and_acl_events);
        }
        self.command_counts.clear();
        (self.monitor_and_acl_events, self.running_script_events_start) = (Vec::new(), 0);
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
