//! Forwards the events that groups report about this core's scripts to the statistics, `MONITOR`, `ACL LOG` and Pub/Sub.

use sunstar_acl::{DenialEvent, DenialReason};
use sunstar_base::decimal::read as integer;
use sunstar_commands::Command;
use sunstar_commands::script_notes::ScriptEvent;

use crate::gateway::Gateway;

/// The maximum capacity in bytes that the event buffer retains.
const EVENT_BUFFER_BYTES_MAX: usize = 4 << 10;

impl Gateway {
    /// Passes reports of what scripts did to the statistics, `MONITOR` and `ACL LOG`. Runs before the scripts' replies
    /// are sent, so that a client's next command finds them there.
    pub(super) fn process_script_events(&mut self) {
        let mut events = std::mem::take(&mut self.cx.script_events);
        events.append(self.cx.calls.client.script_notes());
        for script_event in ScriptEvent::decode_all(&events) {
            match script_event {
                ScriptEvent::CommandStats { name, calls, failed_calls } => {
                    if let Some(command) = Command::by_full_name(name) {
                        self.cx.stats.statistics.record_nested_calls(command, calls, failed_calls);
                    }
                }
                ScriptEvent::DeniedByAcl { client_id, user, reason, denied_name } => {
                    let mut reasons = [DenialReason::Key, DenialReason::Channel].into_iter();
                    let reason = reasons.find(|it| it.name().as_bytes() == reason);
                    let (reason, context) = (reason.unwrap_or(DenialReason::Command), "lua");
                    let object = denied_name.into();
                    let event = DenialEvent { reason, context, object, user: user.into() };
                    let id = integer(client_id).unwrap_or(0).cast_unsigned();
                    let state = self.cx.connections.iter().find(|state| state.client.id == id);
                    let line = state
                        .map_or_else(|| format!("id={id}"), |it| it.client_list_line(self.cx.now));
                    self.acl.log_denial(event, &line, self.cx.now);
                }
                ScriptEvent::CommandForMonitor { database, call } => {
                    self.monitors.show_script_call(&self.cx, database, call);
                }
                ScriptEvent::Published(place) => {
                    self.pubsub.held_replies.add_publisher(place, self.cx.now);
                }
                ScriptEvent::Delivered(last) => {
                    self.pubsub.held_replies.release_up_to(last, &mut self.cx.calls.client);
                }
            }
        }
        events.clear();
        events.shrink_to(EVENT_BUFFER_BYTES_MAX);
        self.cx.script_events = events;
    }
}
