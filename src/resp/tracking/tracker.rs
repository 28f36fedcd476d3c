//! Which clients cache which keys, and the invalidations that they get when those may have changed.
//!
//! ```text
//!   reactors of all cores ──what changes──▶ each core with such clients ──▶ who has read the key, or listens
//!                                                                              >2 invalidate [keys]
//!                                                                              >2 invalidate null: all of them
//! ```
//!
//! **Nothing is lost.** A key is recorded before it is read. It is invalidated after the reply if it changes while the
//! read is in flight, or if this node does not receive its group's changes. All caches are flushed when a group stops
//! reporting changes, when slots move away, or when the changed keys are unknown. A script's reads are known only
//! afterwards, so its connection records all keys that change meanwhile.
//!
//! **Bounds.** Read keys are recorded up to [`READER_TABLE_BYTES_MAX`]. Beyond that, other keys are invalidated and evicted.
//!
//! Without tracking clients nothing is recorded, here or in any state machine.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::collections::VecSet;
use sunstar_base::{Change, ConnectionId, GroupId, Index};
use sunstar_client::{Outcome, Place};
use sunstar_commands::{Command, Flags, Id};

use super::broadcast::invalidate_together;
use super::readers::KeyReaders;
use crate::connection::{
    CommandTrackingInfo, Connection, Pending, ReplyShape, Tracking, WaitPhase,
};
use crate::context::{Context, MessageBody, Output};
use crate::plan::AccessMode;
use crate::protocol::{Args, Verdict, keys};
use crate::stats::TrackingCounts;

/// Roughly the most bytes that one core spends on remembering which client has read which key.
const READER_TABLE_BYTES_MAX: usize = 64 << 20;

/// One core's tracking clients, the keys that they have read, and their pending invalidations.
#[derive(Debug, Default)]
pub(crate) struct KeyTracker {
    clients: BTreeSet<ConnectionId>,
    broadcast_clients: BTreeSet<ConnectionId>,
    /// The tracking clients whose scripts read keys that are not in `readers` yet.
    script_clients: BTreeSet<ConnectionId>,
    readers: KeyReaders,
    /// The cores of the node that have tracking clients.
    tracking_cores: VecSet<u16>,
    /// The groups of which this node learns which keys change.
    groups_reporting_key_changes: VecSet<GroupId>,
    /// The changes that arrived in this event-loop turn. They are held until that turn's replies are written.
    new_key_changes: Vec<Change>,
    /// The key changes whose cache invalidations may be sent to clients now.
    key_changes_to_invalidate: Vec<Change>,
    invalidations: BTreeMap<ConnectionId, BTreeSet<Vec<u8>>>,
    /// Connections that get the invalidations of others, by client ID.
    pub(super) redirect_targets: BTreeMap<u64, ConnectionId>,
}

impl KeyTracker {
    /// Remembers that a client reads a key, and invalidates other keys if the table is full.
    fn add_reader(&mut self, key: &[u8], reader: ConnectionId) {
        self.readers.add(key, reader);
        while let Some((other, readers)) = self.readers.evict_excess(key, READER_TABLE_BYTES_MAX) {
            for reader in readers {
                self.queue_invalidation(reader, &other);
            }
        }
    }

    fn queue_invalidation(&mut self, client: ConnectionId, key: &[u8]) {
        self.invalidations.entry(client).or_default().insert(key.to_vec());
    }

    /// Whether this node learns which keys change in a group.
    pub(super) fn receives_changes(&self, group: GroupId) -> bool {
        self.groups_reporting_key_changes.contains(&group)
    }

    /// Whether a call belongs to a tracking client, and may change keys.
    #[inline]
    pub(crate) fn is_tracking_client_write(&self, pending: &Pending) -> bool {
        !self.clients.is_empty()
            && (pending.access.mode == AccessMode::Write
                || pending.is_blocking() && !pending.command.is_read())
            && self.clients.contains(&pending.connection)
    }

    /// Extracts the tracking details from a command's outcome; `None` if it was not applied, or no client tracks keys.
    #[inline]
    pub(crate) fn tracking_info_from_outcome(
        &self,
        pending: &Pending,
        outcome: &Outcome<'_>,
    ) -> Option<CommandTrackingInfo> {
        if self.clients.is_empty() {
            return None;
        }
        let Outcome::Applied(applied) = outcome else { return None };
        let Place { group, index, position } = applied.place;
        let log_position =
            (pending.access.mode == AccessMode::Write).then_some((group, index, position));
        let group_reports_key_changes = self.receives_changes(group);
        Some(CommandTrackingInfo { log_position, group_reports_key_changes })
    }

    /// Handles the changes that this core's reactor reports, and passes them to the other cores that have tracking clients.
    pub(crate) fn distribute_changes(&mut self, cx: &mut Context, changes: Vec<Change>) {
        if changes.is_empty() {
            return;
        }
        let own = cx.settings.core;
        for core in self.tracking_cores.clone().into_iter().filter(|&core| core != own) {
            cx.send_to_core(core, MessageBody::ChangedKeys(changes.clone()));
        }
        self.receive_changes(changes);
    }

    /// Marks the key changes of this event-loop turn as due, so that their cache invalidations can be sent.
    pub(crate) fn end_turn(&mut self) {
        self.key_changes_to_invalidate.append(&mut self.new_key_changes);
    }

    /// Queues the changes that any reactor of this node reports.
    pub(crate) fn receive_changes(&mut self, changes: Vec<Change>) {
        if !self.clients.is_empty() {
            self.new_key_changes.extend(changes);
        }
    }

    pub(crate) fn add_client(&mut self, state: &Connection) {
        self.clients.insert(state.id);
        if state.has_bcast_tracking() {
            self.broadcast_clients.insert(state.id);
        }
    }

    pub(crate) fn end_tracking(&mut self, cx: &mut Context, connection: ConnectionId) {
        self.broadcast_clients.remove(&connection);
        self.invalidations.remove(&connection);
        if !self.clients.remove(&connection) || !self.clients.is_empty() {
            return;
        }
        let Self { tracking_cores, redirect_targets, .. } = std::mem::take(self);
        *self = Self { tracking_cores, redirect_targets, ..Self::default() };
        cx.send_to_other_cores(|| MessageBody::HasTrackingClients(false));
        self.set_core_tracking(cx, cx.settings.core, false);
    }

    pub(crate) fn set_core_tracking(&mut self, cx: &mut Context, core: u16, tracks: bool) {
        let cores = &mut self.tracking_cores;
        let has_changed = if tracks { cores.insert(core) } else { cores.remove(&core) };
        if has_changed && (tracks || cores.is_empty()) {
            cx.outbox.emit(Output::ReportKeyChanges { enabled: tracks });
        }
    }

    /// Remembers the keys that a tracking client's command reads.
    pub(crate) fn record_reads(
        &mut self,
        state: &mut Connection,
        command: Option<&'static Command>,
        args: Args<'_>,
        status: Verdict,
        scripts_report: bool,
    ) {
        let Some(tracking) = &mut state.tracking else { return };
        self.script_clients.extend(tracking.changed_during_script.is_some().then_some(state.id));
        let names_keys = |it: &&Command| {
            let reads_keys = it.has(Flags::READONLY) && !matches!(it.id, Id::Feed(_));
            if it.runs_script() { !scripts_report } else { reads_keys }
        };
        if let Some(command) = command.filter(names_keys) {
            keys::command_keys(command, args).for_each(|key| tracking.record_read(key));
        }
        if state.multi.queued.is_some() {
            return;
        }
        let keeps_caching = command.is_some_and(|command| command.container().id == Id::CLIENT);
        let named = tracking.take_command_keys(keeps_caching);
        // Track keys only if a request to read them is in flight, or an unfinished `EXEC` is going to send one.
        if status != Verdict::InFlight && state.multi.running_exec.is_none() {
            return;
        }
        for key in named {
            self.begin_read(tracking, key, state.id);
        }
    }

    /// Starts `CLIENT TRACKING` for the keys of a blocking read that has just been sent. Waiting for its reply could
    /// miss a change made in between.
    pub(crate) fn track_blocking_read(
        &mut self,
        state: &mut Connection,
        command: &Command,
        args: Args<'_>,
    ) {
        let phase =
            state.blocking.cross_group.as_ref().filter(|_| command.is_read()).map(|it| it.phase);
        let is_attempt =
            matches!(phase, Some(WaitPhase::Executing { .. } | WaitPhase::FinalAttempt));
        let Some(tracking) = state.tracking.as_mut().filter(|_| is_attempt) else { return };
        for key in keys::command_keys(command, args) {
            if tracking.would_track(key) {
                self.begin_read(tracking, key.to_vec(), state.id);
            }
        }
    }

    fn begin_read(&mut self, tracking: &mut Tracking, key: Vec<u8>, reader: ConnectionId) {
        if !tracking.is_bcast_mode() {
            self.add_reader(&key, reader);
        }
        tracking.in_flight_read_keys.insert(key);
    }

    /// Sends the invalidations that are due. Returns whether there were any.
    #[inline]
    pub(crate) fn flush_invalidations(&mut self, cx: &mut Context) -> bool {
        if !self.script_clients.is_empty() {
            self.record_script_reads(cx);
        }
        let is_due = !self.key_changes_to_invalidate.is_empty() || !self.invalidations.is_empty();
        if is_due {
            self.send_invalidations(cx);
        }
        is_due
    }

    /// Remembers the keys that finished scripts have read.
    #[inline(never)]
    fn record_script_reads(&mut self, cx: &mut Context) {
        for client in std::mem::take(&mut self.script_clients) {
            let state = cx.connections.get_mut(client);
            let Some(tracking) = state.and_then(|it| it.tracking.as_mut()) else { continue };
            self.script_clients.extend(tracking.changed_during_script.is_some().then_some(client));
            for key in std::mem::take(&mut tracking.script_reads) {
                self.add_reader(&key, client);
            }
        }
    }

    #[inline(never)]
    fn send_invalidations(&mut self, cx: &mut Context) {
        let mut is_any = false;
        let changes = std::mem::take(&mut self.key_changes_to_invalidate);
        let broadcast_clients = invalidate_together(cx, &self.broadcast_clients, &changes);
        for change in changes {
            let reporting = &mut self.groups_reporting_key_changes;
            match change {
                Change::Key { key, by } => self.invalidate_key(cx, &key, by, &broadcast_clients),
                Change::Any => is_any = true,
                Change::Group { group, is_told: true } => _ = reporting.insert(group),
                Change::Group { group, is_told: false } => is_any |= reporting.remove(&group),
            }
        }
        let mut pending = std::mem::take(&mut self.invalidations);
        if is_any {
            self.readers = KeyReaders::default();
            pending = self.clients.iter().map(|&client| (client, BTreeSet::new())).collect();
        }
        for (client, keys) in pending {
            let Some(state) = cx.connections.get_mut(client) else { continue };
            state.invalidate_keys((!is_any).then_some(keys));
            cx.outbox.connections_to_flush.push(client);
        }
    }

    /// Queues the invalidation of a changed key for each client that has read it, and for `broadcast_clients`.
    fn invalidate_key(
        &mut self,
        cx: &mut Context,
        key: &[u8],
        by: Option<(GroupId, Index, u32)>,
        broadcast_clients: &[ConnectionId],
    ) {
        for &client in &self.script_clients {
            let tracking = cx.connections.get_mut(client).and_then(|it| it.tracking.as_mut());
            if let Some(tracking) = tracking.filter(|it| !it.is_own_write(by)) {
                tracking.changed_during_script.iter_mut().for_each(|changed| changed.add(key));
            }
        }
        let tracking_of = |client: &ConnectionId| cx.connections.get(*client)?.tracking.as_deref();
        for reader in self.readers.take_readers_of_key(key) {
            match tracking_of(&reader) {
                Some(tracking) if tracking.is_own_write(by) => self.readers.add(key, reader),
                Some(_) => self.queue_invalidation(reader, key),
                None => {}
            }
        }
        for &client in broadcast_clients {
            let tracking = tracking_of(&client);
            if tracking.is_some_and(|it| it.would_track(key) && !it.is_own_write(by)) {
                self.queue_invalidation(client, key);
            }
        }
    }

    /// This core's counts of tracking clients, keys and prefixes, for `INFO`.
    pub(crate) fn counts(&self, cx: &Context) -> TrackingCounts {
        let readers = &self.readers.by_key;
        let by_prefix = self.broadcast_clients.iter();
        let state = |&client| cx.connections.get(client)?.tracking.as_deref();
        TrackingCounts {
            clients: self.clients.len(),
            keys: readers.len(),
            key_reader_pairs: readers.values().map(Vec::len).sum(),
            prefixes: by_prefix.filter_map(state).map(Tracking::prefix_count).sum(),
        }
    }
}

/// Records the group that a caching client has written to, so that its replies wait for the invalidations.
pub(crate) fn record_write(state: &mut Connection, pending: &Pending, outcome: &Outcome<'_>) {
    let Some(tracking) = &mut state.tracking else { return };
    // `NOLOOP` does not silence a flush, which a transaction may contain.
    let may_flush = !pending.command.id.is_keyed()
        || matches!(
            pending.reply_shape,
            ReplyShape::PartOfExecReplies | ReplyShape::JobStep { .. }
        );
    if tracking.no_loop && !may_flush {
        return;
    }
    let writes = &mut tracking.own_writes;
    if let Outcome::Applied(applied) = outcome {
        writes.groups.insert(applied.place.group);
    } else {
        // After a failed request, the transaction's writes may be applied at any later time, so invalidate the whole cache.
        writes.must_invalidate_all |= !writes.unfinished_jobs.is_empty();
    }
}

/// Records for a tracking client that a group has executed one call of its command.
pub(crate) fn record_command_executed(
    cx: &mut Context,
    client: ConnectionId,
    outcome: Option<CommandTrackingInfo>,
) {
    if let Some(outcome) = outcome
        && let Some(state) = cx.connections.get_mut(client)
        && let Some(tracking) = &mut state.tracking
    {
        tracking.record_command_executed(outcome);
    }
}
