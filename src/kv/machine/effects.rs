//! What entries and reads leave for the host to take: events, changed keys, served waiters and counts.

use sunstar_base::{Change, WallTime};
use sunstar_store::effects::{Changes, Event};
use sunstar_txn::locks::FREE;

use super::Machine;
use crate::api::lookups::Lookups;
use crate::commands::blocking::{invitations, lost};
use crate::locks::queue;
use crate::state::script_notes::Stop;

impl Machine {
    /// Chooses what is recorded from now on: nothing, or messages and these classes of keyspace events. Each class is the
    /// bit with the ASCII code of its letter in `notify-keyspace-events`.
    #[inline]
    pub fn record_events(&mut self, classes: Option<u128>) {
        self.tables_mut().recorder_mut().set_classes(classes);
    }

    /// Takes the events that were recorded since the last call, in order.
    #[inline]
    pub fn take_events(&mut self) -> Vec<Event> {
        let mut events = std::mem::take(&mut self.pending_effects.events);
        if !self.is_suspended() {
            events.extend(self.tables_mut().recorder_mut().take_events());
        }
        events
    }

    /// The token and the reply of each waiter that the current entry has served, or whose turn at a lock has come.
    pub fn take_served(&mut self) -> Vec<(u64, Vec<u8>)> {
        lost::wake(self.state_mut());
        invitations::send(self.state_mut());
        let mut served = std::mem::take(&mut self.state_mut().served);
        let woken = queue::take_woken(self.tables_mut());
        served.extend(woken.into_iter().map(|token| (token, FREE.to_vec())));
        served
    }

    /// Takes the hits and misses of calls since this was last asked.
    pub fn take_lookups(&self) -> Lookups {
        self.state().lookups.take()
    }

    /// Adds to `notes` what scripts have done since the last time, if somebody wants it (`schema/scripts.md`).
    #[inline]
    pub fn drain_script_notes(&mut self, notes: Option<&mut Vec<u8>>) {
        self.state_mut().script_notes.get_mut().drain(notes);
    }

    /// Notes that suspended work has ended at the log time `now`. If a script was stopped, `SCRIPT KILL` wants to know when.
    pub fn note_resumed(&mut self, now: WallTime) {
        let last_stop = &mut self.state_mut().script_notes.get_mut().last_stop;
        if *last_stop == Stop::JustNow {
            *last_stop = Stop::At(now.0 / 1_000);
        }
    }

    /// How many calls have used keys of several slots since this was last asked. The count is no part of the state.
    #[inline]
    pub fn take_multi_slot_calls(&self) -> u64 {
        if self.is_suspended() { 0 } else { self.state().multi_slot_calls.take() }
    }

    /// How many expired keys were removed since this was last asked. The count depends on where this replica began, and is
    /// no part of the state.
    pub fn take_expired(&mut self) -> u64 {
        self.content.as_mut().map_or(0, |content| content.state.tables.take_expired())
    }

    /// Starts noting which keys change, and returns whether that is new. It has no effect while the machine is suspended,
    /// so call it again then.
    pub fn note_changes(&mut self) -> bool {
        !self.is_suspended() && self.tables_mut().note_changes()
    }

    /// Stops noting which keys change.
    pub fn ignore_changes(&mut self) {
        self.pending_effects.changes.clear();
        if let Some(content) = &mut self.content {
            content.state.tables.ignore_changes();
        }
    }

    /// Takes the changes since the last call, if they are being noted.
    pub fn take_changes(&mut self) -> Vec<Change> {
        let mut all = std::mem::take(&mut self.pending_effects.changes);
        let changes = self.content.as_mut().and_then(|content| content.state.tables.changes_mut());
        all.extend(changes.map(Changes::take).unwrap_or_default());
        all
    }
}
