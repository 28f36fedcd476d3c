//! Forwards the events that groups report about this core's scripts to the statistics, `MONITOR` and `ACL LOG`.

use sunstar_acl::{DenialEvent, DenialReason};
use sunstar_base::decimal::read as integer;
use sunstar_commands::Command;
use sunstar_commands::script_notes::ScriptNote;

use crate::gateway::Gateway;

/// The maximum capacity in bytes that the event buffer retains.
const EVENT_BUFFER_BYTES_MAX: usize = 4 << 10;

impl Gateway {
    /// Forwards the pending script events. It runs before the scripts are answered, so that later commands see the effect.
    pub(super) fn process_script_events(&mut self) {
        let mut events = std::mem::take(&mut self.cx.script_events);
        events.append(self.cx.calls.client.script_notes());
        for script_event in ScriptNote::read_all(&events) {
            match script_event {
                ScriptNote::CommandStats { name, calls, failed_calls } => {
                    if let Some(command) = Command::by_full_name(name) {
                        self.cx.stats.statistics.record_nested_calls(command, calls, failed_calls);
                    }
                }
                ScriptNote::Denied { client, user, reason, object } => {
                    let mut reasons = [DenialReason::Key, DenialReason::Channel].into_iter();
                    let reason = reasons.find(|it| it.name().as_bytes() == reason);
                    let (reason, context) = (reason.unwrap_or(DenialReason::Command), "lua");
                    let event =
                        DenialEvent { reason, context, object: object.into(), user: user.into() };
                    let id = integer(client).unwrap_or(0).cast_unsigned();
                    let state = self.cx.connections.iter().find(|state| state.client.id == id);
                    let line = state
                        .map_or_else(|| format!("id={id}"), |it| it.client_list_line(self.cx.now));
                    self.acl.log_refusal(event, &line, self.cx.now);
                }
                ScriptNote::MonitoredCommand { database, call } => {
                    self.monitors.show_script_call(&self.cx, database, call);
                }
            }
        }
        events.clear();
        events.shrink_to(EVENT_BUFFER_BYTES_MAX);
        self.cx.script_events = events;
    }
}
