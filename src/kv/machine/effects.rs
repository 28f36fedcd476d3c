//! The side effects that the host collects after entries and reads: events, changed keys, served waiters and counts.

use sunstar_base::{Change, NodeId, Slot, WallTime};
use sunstar_commands::script_notes::CommandPlace;
use sunstar_store::effects::{KeyChangeLog, PubSubEvent};
use sunstar_txn::locks::LOCK_AVAILABLE_REPLY;

use super::Machine;
use crate::api::lookups::LookupCounts;
use crate::api::memory_budget::MemoryBudget;
use crate::calls::keyspace::{CallContext, GroupLogPosition};
use crate::calls::{Keyspace, work};
use crate::commands::blocking::{deleted_streams, feed_readers, invitations, pass_on_reservation};
use crate::commands::dispatch::run_command;
use crate::locks::queue;
use crate::state::script_activity::ScriptAbortTime;

impl Machine {
    /// Sets which notifications are recorded: none for `None`, otherwise Pub/Sub messages and the keyspace events in
    /// the mask `classes`. Bit N enables the `notify-keyspace-events` letter whose ASCII code is N.
    #[inline]
    pub fn set_notification_classes(&mut self, classes: Option<u128>) {
        self.tables_mut().events_mut().set_class_mask(classes);
    }

    /// Takes the keyspace notifications and published messages recorded since the last call, in order.
    #[inline]
    pub fn take_notifications(&mut self) -> Vec<PubSubEvent> {
        let mut events = std::mem::take(&mut self.pending_notifications.events);
        if !self.is_suspended() {
            events.extend(self.tables_mut().events_mut().take_events());
        }
        events
    }

    /// Ends a log entry of commands or orders, and wakes the readers of the feeds that it has changed. That changes the
    /// state, so all replicas must call it for the same entries.
    ///
    /// # Panics
    /// If a change to a key has not entered its feed: a bug of ours.
    pub fn end_entry(&mut self) {
        assert!(!self.tables().has_feed_changes(), "a change has bypassed its feed");
        let Some(feeds) = self.tables_mut().take_changed_feeds() else { return };
        work::start_meter(u64::MAX, work::command_work_limits(self.rules()));
        for feed in feeds {
            self.outside_calls(feed.slot, |space| feed_readers::wake(space, &feed));
        }
    }

    /// Says which node has proposed the current entry, so that its blocked clients need not prove that they are alive.
    #[inline]
    pub fn set_proposer(&mut self, node: Option<NodeId>) {
        self.state_mut().presence.proposer = node;
    }

    /// Reserves the keys whose reservations have just expired for their next waiters, before any command can take them.
    #[inline]
    pub(super) fn pass_on_lapsed_reservations(&mut self) {
        for (lock, value) in self.tables_mut().take_lapsed_reservations() {
            work::start_meter(u64::MAX, work::command_work_limits(self.rules()));
            self.tables_mut().begin_journal();
            self.outside_calls(lock.stored_in_slot, |space| {
                pass_on_reservation(space, &lock, &value);
            });
            self.tables_mut().commit_journal();
        }
    }

    fn outside_calls(&mut self, slot: Slot, work: impl FnOnce(&mut Keyspace<'_>)) {
        let (limits, budget) = (self.limits, MemoryBudget::UNLIMITED);
        let context =
            CallContext { position: GroupLogPosition::default(), limits: &limits, budget };
        work(&mut Keyspace::for_write(self.state_mut(), run_command, slot, context));
    }

    /// Takes the token and reply of each client that the current log entry has unblocked, or whose awaited lock is free.
    pub fn take_wakeups(&mut self) -> Vec<(u64, Vec<u8>)> {
        deleted_streams::wake_stream_readers(self.state_mut());
        invitations::invite_waiters_to_txns(self.state_mut());
        let mut served = std::mem::take(&mut self.state_mut().wakeups);
        let woken = queue::take_wakeup_tokens(self.tables_mut());
        served.extend(woken.into_iter().map(|token| (token, LOCK_AVAILABLE_REPLY.to_vec())));
        served
    }

    /// Returns and resets the keyspace hit and miss counts.
    pub fn take_lookup_counts(&self) -> LookupCounts {
        self.state().lookup_counts.take()
    }

    /// Moves the records of recent script activity to `activity`, or discards them if it is `None` (`schema/scripts.md`).
    #[inline]
    pub fn drain_script_activity(&mut self, activity: Option<&mut Vec<u8>>) {
        self.state_mut().script_activity.get_mut().drain_counts_and_events(activity);
    }

    /// Takes the commands that have published messages since the last call, in their order.
    #[inline]
    pub fn take_publishers(&mut self) -> Vec<CommandPlace> {
        std::mem::take(&mut self.state_mut().script_activity.get_mut().publishers)
    }

    /// If a script was just aborted for exceeding a limit, records `now` as the time, which `SCRIPT KILL` asks for.
    pub fn record_script_abort_time(&mut self, now: WallTime) {
        let last_stop = &mut self.state_mut().script_activity.get_mut().last_script_aborted_at;
        if *last_stop == ScriptAbortTime::JustNow {
            *last_stop = ScriptAbortTime::At(now.0 / 1_000);
        }
    }

    /// Returns and resets the number of commands that used several slots. This statistic is not replicated.
    #[inline]
    pub fn take_multi_slot_call_count(&self) -> u64 {
        if self.is_suspended() { 0 } else { self.state().multi_slot_call_count.take() }
    }

    /// Takes the count of expired keys removed since the last call. The count is local to this replica.
    pub fn take_expired_count(&mut self) -> u64 {
        self.dataset.as_mut().map_or(0, |content| content.state.tables.take_expired_count())
    }

    /// Starts tracking changed keys, and returns whether tracking was off. Has no effect while the machine is suspended.
    pub fn track_key_changes(&mut self) -> bool {
        !self.is_suspended() && self.tables_mut().track_key_changes()
    }

    /// Stops tracking changed keys.
    pub fn stop_tracking_changes(&mut self) {
        self.pending_notifications.key_changes.clear();
        if let Some(content) = &mut self.dataset {
            content.state.tables.stop_tracking_key_changes();
        }
    }

    /// Takes the key changes tracked since the last call.
    pub fn take_key_changes(&mut self) -> Vec<Change> {
        let mut all = std::mem::take(&mut self.pending_notifications.key_changes);
        let changes =
            self.dataset.as_mut().and_then(|content| content.state.tables.key_changes_mut());
        all.extend(changes.map_or_default(KeyChangeLog::take));
        all
    }
}
