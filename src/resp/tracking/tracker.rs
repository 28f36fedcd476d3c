//! Which clients cache which keys, and the invalidations that they get when those may have changed.
//!
//! ```text
//!   reactors of all cores ──what changes──▶ each core with such clients ──▶ who has read the key, or listens
//!                                                                              >2 invalidate [keys]
//!                                                                              >2 invalidate null: all of them
//! ```
//!
//! **Nothing is lost.** A key is noted before it is read. If it changes while the read is in flight, its client
//! is told behind the reply. So it is if the reply comes from a group of whose changes this node does not hear.
//! When it hears of a group no longer, when the slots of one leave, or when anything else happened that cannot be
//! named, all clients are told to forget all. What a script reads is known only afterwards, so its client keeps a list of all
//! that changes meanwhile.
//!
//! **Bounds.** What was read is noted up to [`BYTES_MAX`]. Past it clients are told to forget other keys.
//!
//! Without such clients nothing is noted, here or in any state machine.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::collections::VecSet;
use sunstar_base::{Change, ConnectionId, GroupId, Index};
use sunstar_client::{Outcome, Place};
use sunstar_commands::{Command, Flags, Id};

use super::readers::Readers;
use crate::connection::{Connection, Executed, Pending, Shape, Tracking, WaitPhase};
use crate::context::{Content, Context, Output};
use crate::plan::Way;
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::{Args, Verdict, keys};
use crate::stats::TrackingCounts;

/// Roughly the most bytes that one core spends on remembering which client has read which key.
const BYTES_MAX: usize = 64 << 20;

/// One core's tracking clients, the keys that they have read, and the changes that they have yet to hear of.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    /// The connections that have `CLIENT TRACKING` on.
    clients: BTreeSet<ConnectionId>,
    /// The tracking clients that use `BCAST`.
    by_prefix: BTreeSet<ConnectionId>,
    /// The tracking clients whose scripts read keys that are not in `readers` yet.
    scripting: BTreeSet<ConnectionId>,
    readers: Readers,
    /// The cores of the node that have tracking clients.
    cores: VecSet<u16>,
    /// The groups of which this node learns which keys change.
    groups: VecSet<GroupId>,
    /// The changes that arrived in this turn. They wait for the replies of the same turn.
    heard: Vec<Change>,
    /// The changes whose invalidations may be sent now.
    due: Vec<Change>,
    /// The keys to invalidate for each client.
    owed: BTreeMap<ConnectionId, BTreeSet<Vec<u8>>>,
    /// Connections that get the invalidations of others, by client ID.
    pub(super) targets: BTreeMap<u64, ConnectionId>,
}

impl Tracker {
    /// Remembers that a client reads a key, and invalidates other keys if the table is full.
    fn read(&mut self, key: &[u8], reader: ConnectionId) {
        self.readers.add(key, reader);
        while let Some((other, readers)) = self.readers.take_excess(key, BYTES_MAX) {
            for reader in readers {
                self.owe(reader, &other);
            }
        }
    }

    /// Queues the invalidation of a key for a client.
    fn owe(&mut self, client: ConnectionId, key: &[u8]) {
        self.owed.entry(client).or_default().insert(key.to_vec());
    }

    /// Whether this node learns which keys change in a group.
    pub(super) fn hears(&self, group: GroupId) -> bool {
        self.groups.contains(&group)
    }

    /// Whether a call belongs to a tracking client, and may change keys.
    #[inline]
    pub(crate) fn is_own_write(&self, pending: &Pending) -> bool {
        !self.clients.is_empty()
            && (pending.reach.way == Way::Write
                || pending.is_blocking() && !pending.command.reads())
            && self.clients.contains(&pending.connection)
    }

    /// What tracking needs to know of a command's outcome; `None` if it was not applied, or no client tracks keys.
    #[inline]
    pub(crate) fn executed(&self, pending: &Pending, outcome: &Outcome<'_>) -> Option<Executed> {
        if self.clients.is_empty() {
            return None;
        }
        let Outcome::Applied(applied) = outcome else { return None };
        let Place { group, index, position } = applied.place;
        let by = (pending.reach.way == Way::Write).then_some((group, index, position));
        Some(Executed { by, is_named: self.hears(group) })
    }

    /// Takes the changes that this core's reactor reports, and passes them to the other cores that have tracking clients.
    pub(crate) fn changed(&mut self, cx: &mut Context, changes: Vec<Change>) {
        if changes.is_empty() {
            return;
        }
        let own = cx.settings.core;
        for core in self.cores.clone().into_iter().filter(|&core| core != own) {
            let mut changes = changes.clone();
            if is_planted(PlantedBug::ChangesStayOnCore) {
                changes.retain(|change| !matches!(change, Change::Key { .. }));
            }
            cx.send_to(core, Content::Changed(changes));
        }
        self.hear_changes(changes);
    }

    /// Lets the invalidations of this turn's changes be sent.
    pub(crate) fn end_turn(&mut self) {
        self.due.append(&mut self.heard);
    }

    /// Takes the changes that any reactor of this node reports.
    pub(crate) fn hear_changes(&mut self, changes: Vec<Change>) {
        if !self.clients.is_empty() {
            self.heard.extend(changes);
        }
    }

    /// Adds a client to the tracking clients.
    pub(crate) fn enrol(&mut self, state: &Connection) {
        self.clients.insert(state.id);
        if state.is_broadcast() {
            self.by_prefix.insert(state.id);
        }
    }

    /// Removes a client from the tracking clients, if it is one.
    pub(crate) fn end_tracking(&mut self, cx: &mut Context, connection: ConnectionId) {
        self.by_prefix.remove(&connection);
        self.owed.remove(&connection);
        if !self.clients.remove(&connection) || !self.clients.is_empty() {
            return;
        }
        let Self { cores, targets, .. } = std::mem::take(self);
        *self = Self { cores, targets, ..Self::default() };
        for core in cx.other_cores() {
            cx.send_to(core, Content::Tracks(false));
        }
        self.core_tracks(cx, cx.settings.core, false);
    }

    /// Notes whether a core has tracking clients from now on.
    pub(crate) fn core_tracks(&mut self, cx: &mut Context, core: u16, tracks: bool) {
        let cores = &mut self.cores;
        let is_news = if tracks { cores.insert(core) } else { cores.remove(&core) };
        if is_news && (tracks || cores.is_empty()) {
            cx.outbox.emit(Output::TellChanges { wanted: tracks });
        }
    }

    /// Remembers the keys that a tracking client's command reads.
    pub(crate) fn note_reads(
        &mut self,
        state: &mut Connection,
        called: Option<&'static Command>,
        args: Args<'_>,
        verdict: Verdict,
        scripts_report: bool,
    ) {
        let Some(tracking) = &mut state.tracking else { return };
        self.scripting.extend(tracking.script.is_some().then_some(state.id));
        let names_keys = |it: &&Command| {
            if it.runs_script() { !scripts_report } else { it.has(Flags::READONLY) }
        };
        if let Some(called) = called.filter(names_keys) {
            keys::of(called, args).for_each(|key| tracking.name(key));
        }
        if state.multi.queued.is_some() {
            return;
        }
        let keeps_caching = called.is_some_and(|called| called.container().id == Id::CLIENT);
        let named = tracking.take_named(keeps_caching);
        // An `EXEC` that is answered piece by piece sends its call later.
        if verdict != Verdict::Begun && state.multi.exec.is_none() {
            return;
        }
        for key in named {
            self.begin_read(tracking, key, state.id);
        }
    }

    /// Remembers the keys that a blocking read's try reads, if one has just begun. The command itself counts as waiting
    /// until it is answered, and then it would be too late.
    pub(crate) fn note_try(&mut self, state: &mut Connection, called: &Command, args: Args<'_>) {
        let phase = state.waiting.across.as_ref().filter(|_| called.reads()).map(|it| it.phase);
        let is_try = matches!(phase, Some(WaitPhase::Trying { .. } | WaitPhase::Concluding));
        let Some(tracking) = state.tracking.as_mut().filter(|_| is_try) else { return };
        for key in keys::of(called, args) {
            if tracking.wants(key) {
                self.begin_read(tracking, key.to_vec(), state.id);
            }
        }
    }

    fn begin_read(&mut self, tracking: &mut Tracking, key: Vec<u8>, reader: ConnectionId) {
        if !tracking.is_broadcast() {
            self.read(&key, reader);
        }
        tracking.reads.insert(key);
    }

    /// Sends the invalidations that are due. Returns whether there were any.
    #[inline]
    pub(crate) fn send_due(&mut self, cx: &mut Context) -> bool {
        if !self.scripting.is_empty() {
            self.note_scripts(cx);
        }
        let is_due = !self.due.is_empty() || !self.owed.is_empty();
        if is_due {
            self.invalidate_copies(cx);
        }
        is_due
    }

    /// Remembers the keys that finished scripts have read.
    #[inline(never)]
    fn note_scripts(&mut self, cx: &mut Context) {
        for client in std::mem::take(&mut self.scripting) {
            let state = cx.connections.get_mut(client);
            let Some(tracking) = state.and_then(|it| it.tracking.as_mut()) else { continue };
            self.scripting.extend(tracking.script.is_some().then_some(client));
            for key in std::mem::take(&mut tracking.untracked) {
                self.read(&key, client);
            }
        }
    }

    #[inline(never)]
    fn invalidate_copies(&mut self, cx: &mut Context) {
        let mut is_any = false;
        for change in std::mem::take(&mut self.due) {
            match change {
                Change::Key { key, by } => self.key_changed(cx, &key, by),
                Change::Any => is_any = true,
                Change::Group { group, is_told: true } => _ = self.groups.insert(group),
                Change::Group { group, is_told: false } => {
                    is_any |= self.groups.remove(&group);
                }
            }
        }
        let mut owed = std::mem::take(&mut self.owed);
        if is_any {
            self.readers = Readers::default();
            owed = self.clients.iter().map(|&client| (client, BTreeSet::new())).collect();
        }
        for (client, keys) in owed {
            let Some(state) = cx.connections.get_mut(client) else { continue };
            state.mark_stale((!is_any).then_some(keys));
            cx.outbox.touched.push(client);
        }
    }

    /// Queues the invalidation of a changed key for each client that tracks it.
    fn key_changed(&mut self, cx: &mut Context, key: &[u8], by: Option<(GroupId, Index, u32)>) {
        for &client in &self.scripting {
            let tracking = cx.connections.get_mut(client).and_then(|it| it.tracking.as_mut());
            if let Some(tracking) = tracking.filter(|it| !it.did(by)) {
                tracking.script.iter_mut().for_each(|changed| changed.add(key));
            }
        }
        let tracking_of = |client: &ConnectionId| cx.connections.get(*client)?.tracking.as_deref();
        for reader in self.readers.take(key) {
            match tracking_of(&reader) {
                Some(tracking) if tracking.did(by) => self.readers.add(key, reader),
                Some(_) => self.owe(reader, key),
                None => {}
            }
        }
        for client in self.by_prefix.clone() {
            let tracking = tracking_of(&client);
            if tracking.is_some_and(|tracking| tracking.wants(key) && !tracking.did(by)) {
                self.owe(client, key);
            }
        }
    }

    /// This core's counts of tracking clients, keys and prefixes, for `INFO`.
    pub(crate) fn counts(&self, cx: &Context) -> TrackingCounts {
        let readers = &self.readers.by_key;
        let by_prefix = self.by_prefix.iter();
        let state = |&client| cx.connections.get(client)?.tracking.as_deref();
        TrackingCounts {
            clients: self.clients.len(),
            keys: readers.len(),
            readers: readers.values().map(Vec::len).sum(),
            prefixes: by_prefix.filter_map(state).map(Tracking::prefixes).sum(),
        }
    }
}

/// Notes where a caching client has written, for its next barrier.
pub(crate) fn note_write(state: &mut Connection, pending: &Pending, outcome: &Outcome<'_>) {
    let Some(tracking) = &mut state.tracking else { return };
    // `NOLOOP` does not silence a flush, which a transaction may contain.
    let may_flush = !pending.command.id.is_keyed()
        || matches!(pending.shape, Shape::Queued | Shape::Step { .. });
    if tracking.no_loop && !may_flush {
        return;
    }
    let writes = &mut tracking.writes;
    if let Outcome::Applied(applied) = outcome {
        writes.groups.insert(applied.place.group);
    } else {
        // After a failed step, a resolver may finish the transaction at any time.
        writes.is_in_doubt |= !writes.unfinished.is_empty();
    }
}

/// Notes for a tracking client that a group has executed one call of its command.
pub(crate) fn note_executed(cx: &mut Context, client: ConnectionId, outcome: Option<Executed>) {
    if let Some(outcome) = outcome
        && let Some(state) = cx.connections.get_mut(client)
        && let Some(tracking) = &mut state.tracking
    {
        tracking.note(outcome);
    }
}
