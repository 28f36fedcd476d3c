//! The side effects that the host collects after entries and reads: events, changed keys, served waiters and counts.

use sunstar_base::{Change, WallTime};
use sunstar_store::effects::{KeyChangeLog, PubSubEvent};
use sunstar_txn::locks::FREE;

use super::Machine;
use crate::api::lookups::LookupCounts;
use crate::commands::blocking::{deleted_streams, invitations};
use crate::locks::queue;
use crate::state::script_activity::ScriptStopTime;

impl Machine {
    /// Chooses what is recorded from now on: nothing, or messages and these classes of keyspace events. Each class is the
    /// bit with the ASCII code of its letter in `notify-keyspace-events`.
    #[inline]
    pub fn set_notification_classes(&mut self, classes: Option<u128>) {
        self.tables_mut().events_mut().set_classes(classes);
    }

    /// Takes the keyspace notifications and published messages recorded since the last call, in order.
    #[inline]
    pub fn take_notifications(&mut self) -> Vec<PubSubEvent> {
        let mut events = std::mem::take(&mut self.pending_effects.events);
        if !self.is_suspended() {
            events.extend(self.tables_mut().events_mut().take_events());
        }
        events
    }

    /// Takes the token and reply of each client that the current log entry has unblocked, or whose awaited lock is free.
    pub fn take_wakeups(&mut self) -> Vec<(u64, Vec<u8>)> {
        deleted_streams::wake_stream_readers(self.state_mut());
        invitations::invite_waiters_to_txns(self.state_mut());
        let mut served = std::mem::take(&mut self.state_mut().wakeups);
        let woken = queue::take_wakeup_tokens(self.tables_mut());
        served.extend(woken.into_iter().map(|token| (token, FREE.to_vec())));
        served
    }

    /// Returns and resets the keyspace hit and miss counts.
    pub fn take_lookup_counts(&self) -> LookupCounts {
        self.state().lookups.take()
    }

    /// Moves the records of recent script activity to `activity`, or discards them if it is `None` (`schema/scripts.md`).
    #[inline]
    pub fn drain_script_activity(&mut self, activity: Option<&mut Vec<u8>>) {
        self.state_mut().script_activity.get_mut().drain(activity);
    }

    /// If a script has just been aborted at its limit, records the log time `now` for `SCRIPT KILL` to report.
    pub fn record_script_stop_time(&mut self, now: WallTime) {
        let last_stop = &mut self.state_mut().script_activity.get_mut().last_script_stop;
        if *last_stop == ScriptStopTime::JustNow {
            *last_stop = ScriptStopTime::At(now.0 / 1_000);
        }
    }

    /// Takes the count of multi-slot calls since the last call. The count is not replicated.
    #[inline]
    pub fn take_multi_slot_calls(&self) -> u64 {
        if self.is_suspended() { 0 } else { self.state().multi_slot_call_count.take() }
    }

    /// Takes the count of expired keys removed since the last call. The count is local to this replica.
    pub fn take_expired_count(&mut self) -> u64 {
        self.dataset.as_mut().map_or(0, |content| content.state.tables.take_expired_count())
    }

    /// Starts tracking changed keys, and returns whether tracking was off. Has no effect while the machine is suspended.
    pub fn track_key_changes(&mut self) -> bool {
        !self.is_suspended() && self.tables_mut().track_changes()
    }

    /// Stops tracking changed keys.
    pub fn stop_tracking_changes(&mut self) {
        self.pending_effects.key_changes.clear();
        if let Some(content) = &mut self.dataset {
            content.state.tables.untrack_changes();
        }
    }

    /// Takes the key changes tracked since the last call.
    pub fn take_key_changes(&mut self) -> Vec<Change> {
        let mut all = std::mem::take(&mut self.pending_effects.key_changes);
        let changes =
            self.dataset.as_mut().and_then(|content| content.state.tables.key_changes_mut());
        all.extend(changes.map(KeyChangeLog::take).unwrap_or_default());
        all
    }
}
