//! Who keeps copies of which values, and is told when they may have changed.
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
use crate::connection::{CarriedOut, Connection, Pending, Shape, Tracking, WaitPhase};
use crate::context::{Content, Context, Output};
use crate::plan::Way;
use crate::planted::{Mistake, makes};
use crate::protocol::{Args, Verdict, keys};
use crate::stats::TrackingCounts;

/// Bytes that one core spends on knowing who has read what, about.
const BYTES_MAX: usize = 64 << 20;

/// What one core knows of its clients that keep copies, and of what changes.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    /// Clients that keep some.
    clients: BTreeSet<ConnectionId>,
    /// Of those, who is told of keys whoever reads them.
    listeners: BTreeSet<ConnectionId>,
    /// And whose scripts read keys that are not noted yet.
    scripting: BTreeSet<ConnectionId>,
    readers: Readers,
    /// Cores of the node with such clients.
    cores: VecSet<u16>,
    /// Groups whose changes are named.
    groups: VecSet<GroupId>,
    /// What was heard this turn: it waits for the answers of the same turn.
    heard: Vec<Change>,
    /// What is to be looked at now.
    due: Vec<Change>,
    /// What clients are to be told.
    owed: BTreeMap<ConnectionId, BTreeSet<Vec<u8>>>,
    /// Connections that get the invalidations of others, by client ID.
    pub(super) targets: BTreeMap<u64, ConnectionId>,
}

impl Tracker {
    /// A client reads a key.
    fn read(&mut self, key: &[u8], reader: ConnectionId) {
        self.readers.add(key, reader);
        while let Some((other, readers)) = self.readers.take_excess(key, BYTES_MAX) {
            for reader in readers {
                self.owe(reader, &other);
            }
        }
    }

    /// A client is to forget a key.
    fn owe(&mut self, client: ConnectionId, key: &[u8]) {
        self.owed.entry(client).or_default().insert(key.to_vec());
    }

    /// Whether changes of a group are named here.
    pub(super) fn hears(&self, group: GroupId) -> bool {
        self.groups.contains(&group)
    }

    /// Whether a call is one of a caching client that may change keys.
    #[inline]
    pub(crate) fn is_own_write(&self, pending: &Pending) -> bool {
        !self.clients.is_empty()
            && (pending.reach.way == Way::Write
                || pending.is_blocking() && !pending.command.reads())
            && self.clients.contains(&pending.connection)
    }

    /// What the outcome of a command means; `None`: nobody keeps copies.
    #[inline]
    pub(crate) fn carried_out(
        &self,
        pending: &Pending,
        outcome: &Outcome<'_>,
    ) -> Option<CarriedOut> {
        if self.clients.is_empty() {
            return None;
        }
        let Outcome::Applied(applied) = outcome else { return None };
        let Place { group, index, position } = applied.place;
        let by = (pending.reach.way == Way::Write).then_some((group, index, position));
        Some(CarriedOut { by, is_named: self.hears(group) })
    }

    /// This core's reactor says what has changed.
    pub(crate) fn changed(&mut self, cx: &mut Context, changes: Vec<Change>) {
        if changes.is_empty() {
            return;
        }
        let own = cx.settings.core;
        for core in self.cores.clone().into_iter().filter(|&core| core != own) {
            let mut changes = changes.clone();
            if makes(Mistake::ChangesStayOnCore) {
                changes.retain(|change| !matches!(change, Change::Key { .. }));
            }
            cx.tell(core, Content::Changed(changes));
        }
        self.hear_changes(changes);
    }

    /// What was heard in this turn may be told now.
    pub(crate) fn end_turn(&mut self) {
        self.due.append(&mut self.heard);
    }

    /// A reactor of this node says what has changed.
    pub(crate) fn hear_changes(&mut self, changes: Vec<Change>) {
        if !self.clients.is_empty() {
            self.heard.extend(changes);
        }
    }

    /// Counts a client among those that keep copies.
    pub(crate) fn enrol(&mut self, state: &Connection) {
        self.clients.insert(state.id);
        if state.is_listener() {
            self.listeners.insert(state.id);
        }
    }

    /// A client keeps no copies any more, if it did.
    pub(crate) fn end_tracking(&mut self, cx: &mut Context, connection: ConnectionId) {
        self.listeners.remove(&connection);
        self.owed.remove(&connection);
        if !self.clients.remove(&connection) || !self.clients.is_empty() {
            return;
        }
        let Self { cores, targets, .. } = std::mem::take(self);
        *self = Self { cores, targets, ..Self::default() };
        for core in cx.other_cores() {
            cx.tell(core, Content::Tracks(false));
        }
        self.core_tracks(cx, cx.settings.core, false);
    }

    /// Clients of a core keep copies from now on, or no longer.
    pub(crate) fn core_tracks(&mut self, cx: &mut Context, core: u16, tracks: bool) {
        let cores = &mut self.cores;
        let is_news = if tracks { cores.insert(core) } else { cores.remove(&core) };
        if is_news && (tracks || cores.is_empty()) {
            cx.outbox.emit(Output::TellChanges { wanted: tracks });
        }
    }

    /// Takes note of what a client that keeps copies reads.
    pub(crate) fn note_reads(
        &mut self,
        state: &mut Connection,
        (called, args): (Option<&'static Command>, Args<'_>),
        verdict: Verdict,
        scripts_tell: bool,
    ) {
        let Some(tracking) = &mut state.tracking else { return };
        self.scripting.extend(tracking.script.is_some().then_some(state.id));
        let tells_keys = |it: &&Command| {
            if it.runs_script() { !scripts_tell } else { it.has(Flags::READONLY) }
        };
        if let Some(called) = called.filter(tells_keys) {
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

    /// The same of a command that is polled, if a try of it has just begun. The command itself counts as waiting until
    /// it is answered, and then it would be too late.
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

    /// Tells clients what changed; whether there was anything to be told.
    #[inline]
    pub(crate) fn tell_changes(&mut self, cx: &mut Context) -> bool {
        if !self.scripting.is_empty() {
            self.note_scripts(cx);
        }
        let is_due = !self.due.is_empty() || !self.owed.is_empty();
        if is_due {
            self.invalidate_copies(cx);
        }
        is_due
    }

    /// Notes what scripts have read that have ended.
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
            state.tell_stale((!is_any).then_some(keys));
            cx.outbox.touched.push(client);
        }
    }

    /// Finds out who is to be told of a key.
    fn key_changed(&mut self, cx: &mut Context, key: &[u8], by: Option<(GroupId, Index, u32)>) {
        for &client in &self.scripting {
            let tracking = cx.connections.get_mut(client).and_then(|it| it.tracking.as_mut());
            if let Some(tracking) = tracking.filter(|it| !it.did(by)) {
                tracking.script.iter_mut().for_each(|meanwhile| meanwhile.add(key));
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
        for listener in self.listeners.clone() {
            let tracking = tracking_of(&listener);
            if tracking.is_some_and(|tracking| tracking.wants(key) && !tracking.did(by)) {
                self.owe(listener, key);
            }
        }
    }

    /// What there is of this core's.
    pub(crate) fn counts(&self, cx: &Context) -> TrackingCounts {
        let readers = &self.readers.by_key;
        let listeners = self.listeners.iter();
        let state = |&client| cx.connections.get(client)?.tracking.as_deref();
        TrackingCounts {
            clients: self.clients.len(),
            keys: readers.len(),
            readers: readers.values().map(Vec::len).sum(),
            prefixes: listeners.filter_map(state).map(Tracking::prefixes).sum(),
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
        // Somebody else may finish the transaction, at any time.
        writes.is_in_doubt |= !writes.unfinished.is_empty();
    }
}

/// Takes note of what became of a part of a client's command.
pub(crate) fn note_carried_out(
    cx: &mut Context,
    client: ConnectionId,
    outcome: Option<CarriedOut>,
) {
    if let Some(outcome) = outcome
        && let Some(state) = cx.connections.get_mut(client)
        && let Some(tracking) = &mut state.tracking
    {
        tracking.note(outcome);
    }
}
