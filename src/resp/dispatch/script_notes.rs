//! Passes what groups say of this core's scripts on to the statistics, `MONITOR` and `ACL LOG`.

use sunstar_acl::{Event, Reason};
use sunstar_base::decimal::read as integer;
use sunstar_commands::Command;
use sunstar_commands::script_notes::Note;

use crate::gateway::Gateway;

/// The most bytes of capacity that are kept for the next notes.
const KEPT_MAX: usize = 4 << 10;

impl Gateway {
    /// Passes the notes on. It runs before the scripts are answered, so that their clients' next commands see the effect.
    pub(super) fn take_script_notes(&mut self) {
        let mut notes = std::mem::take(&mut self.cx.script_notes);
        notes.append(self.cx.calls.core.script_notes());
        for note in Note::read_all(&notes) {
            match note {
                Note::Called { name, calls, failed } => {
                    if let Some(called) = Command::listed_as(name) {
                        self.cx.stats.statistics.done_within(called, calls, failed);
                    }
                }
                Note::Denied { client, user, reason, object } => {
                    let mut reasons = [Reason::Key, Reason::Channel].into_iter();
                    let reason = reasons.find(|it| it.name().as_bytes() == reason);
                    let (reason, context) = (reason.unwrap_or(Reason::Command), "lua");
                    let event = Event { reason, context, object: object.into(), user: user.into() };
                    let id = integer(client).unwrap_or(0).cast_unsigned();
                    let state = self.cx.connections.iter().find(|state| state.client.id == id);
                    let line =
                        state.map_or_else(|| format!("id={id}"), |it| it.describe(self.cx.now));
                    self.access.log_refusal(event, &line, self.cx.now);
                }
                Note::Ran { database, call } => {
                    self.monitors.show_scripted(&self.cx, database, call);
                }
            }
        }
        notes.clear();
        notes.shrink_to(KEPT_MAX);
        self.cx.script_notes = notes;
    }
}
