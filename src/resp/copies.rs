//! Who keeps copies of which values, and is told when they may have changed.
//!
//! ```text
//!   reactors of all cores ──what changes──▶ each core with such clients ──▶ who has read the key, or listens
//!                                                                              >2 invalidate [keys]
//!                                                                              >2 invalidate null: all of them
//! ```
//!
//! **Nothing is lost.** A key is noted before it is read. If it changes while the read is under way, its client
//! is told behind the reply. So it is if the reply comes from a group of whose changes this node does not hear.
//! When it hears of a group no longer, when the slots of one leave, or when anything else happened that cannot be
//! named, all clients are told to forget all.
//!
//! **Bounds.** What was read is noted up to [`BYTES_MAX`]. Past it clients are told to forget other keys.
//!
//! Without such clients nothing is noted, here or in any state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use sunstar_base::{Change, ConnectionId, GroupId, Index, Mistake, makes};
use sunstar_client::{Outcome, Place};
use sunstar_wire::resp::{Protocol, Writer};

use super::answers::Pending;
use super::connection::{Connection, Way};
use super::gateway::{Gateway, Output};
use super::inquiry::{Content, Question};
use super::keys;
use super::redirection::{NO_TARGET, Stale, is_found, write_invalidation};
use super::table::{Args, Called, Verdict};
use super::tracking::{Tracking, Wish};

/// Bytes that one core spends on knowing who has read what, about.
const BYTES_MAX: usize = 64 << 20;

/// What a key costs besides its bytes, about, and each client that has read it.
const KEY_OVERHEAD: usize = 96;
const READER_COST: usize = size_of::<ConnectionId>();

/// What one core knows of its clients that keep copies, and of what changes.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// Clients that keep some.
    clients: BTreeSet<ConnectionId>,
    /// Of those, who is told of keys whoever reads them.
    listeners: BTreeSet<ConnectionId>,
    readers: Readers,
    /// Cores of the node with such clients.
    cores: BTreeSet<u16>,
    /// Groups whose changes are named.
    groups: BTreeSet<GroupId>,
    /// What was heard this turn: it waits for the answers of the same turn.
    heard: Vec<Change>,
    /// What is to be looked at now.
    due: Vec<Change>,
    /// What clients are to be told.
    owed: BTreeMap<ConnectionId, BTreeSet<Vec<u8>>>,
}

/// Who has read what since it changed last.
#[derive(Debug, Default)]
struct Readers {
    by_key: BTreeMap<Vec<u8>, Vec<ConnectionId>>,
    bytes: usize,
}

/// What a command under way that was carried out means for copies.
#[derive(Clone, Copy, Debug)]
pub(super) struct CarriedOut {
    /// Its place, if it may have changed something.
    pub(super) by: Option<(GroupId, Index, u32)>,
    /// Whether changes of its group are named.
    pub(super) is_named: bool,
}

/// How many there are, for `INFO`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) clients: usize,
    pub(super) keys: usize,
    /// Clients of each key, in sum.
    pub(super) readers: usize,
    pub(super) prefixes: usize,
}

impl Counts {
    pub(super) const fn add(&mut self, other: Self) {
        self.clients += other.clients;
        self.keys += other.keys;
        self.readers += other.readers;
        self.prefixes += other.prefixes;
    }
}

impl Readers {
    fn add(&mut self, key: &[u8], reader: ConnectionId) {
        let Some(readers) = self.by_key.get_mut(key) else {
            self.by_key.insert(key.to_vec(), vec![reader]);
            self.bytes += key.len() + KEY_OVERHEAD + READER_COST;
            return;
        };
        if let Err(at) = readers.binary_search(&reader) {
            readers.insert(at, reader);
            self.bytes += READER_COST;
        }
    }

    fn take(&mut self, key: &[u8]) -> Vec<ConnectionId> {
        let readers = self.by_key.remove(key).unwrap_or_default();
        if !readers.is_empty() {
            self.bytes -= key.len() + KEY_OVERHEAD + readers.len() * READER_COST;
        }
        readers
    }

    /// A key to forget, and who has read it, if there are more than `bytes_max`: the one behind `key`, or the
    /// first.
    fn take_excess(
        &mut self,
        key: &[u8],
        bytes_max: usize,
    ) -> Option<(Vec<u8>, Vec<ConnectionId>)> {
        if self.bytes <= bytes_max {
            return None;
        }
        let mut behind = self.by_key.range::<[u8], _>((Excluded(key), Unbounded));
        let (other, _) = behind.next().or_else(|| self.by_key.first_key_value())?;
        let other = other.clone();
        let readers = self.take(&other);
        Some((other, readers))
    }
}

impl Copies {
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

    /// What the outcome of a command means; `None`: nobody keeps copies.
    #[inline]
    pub(super) fn carried_out(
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
        Some(CarriedOut { by, is_named: self.groups.contains(&group) })
    }
}

impl Gateway {
    /// This core's reactor says what has changed. To be told once the answers of the same turn are.
    pub fn changed(&mut self, changes: Vec<Change>) {
        if changes.is_empty() {
            return;
        }
        let own = self.settings.core;
        for core in self.copies.cores.clone().into_iter().filter(|&core| core != own) {
            let mut changes = changes.clone();
            if makes(Mistake::ChangesStayOnCore) {
                changes.retain(|change| !matches!(change, Change::Key { .. }));
            }
            self.tell(core, Content::Changed(changes));
        }
        self.hear_changes(changes);
    }

    /// A reactor of this node says what has changed.
    pub(super) fn hear_changes(&mut self, changes: Vec<Change>) {
        if !self.copies.clients.is_empty() {
            self.copies.heard.extend(changes);
        }
    }

    /// All answers of this turn were handed over: what changed is told behind them.
    pub fn end_turn(&mut self) {
        self.copies.due.append(&mut self.copies.heard);
    }

    /// Whoever asks for it is told of changes from now on. Every core says so before it is answered: of what is
    /// read later, no change is missed.
    pub(super) fn begin_tracking(&mut self, state: &mut Connection, wish: Wish) -> Verdict {
        let redirects = wish.target.is_some();
        let question = Question::Track(self.settings.core, redirects.then(|| wish.clone()));
        if !redirects {
            state.tracking = Some(Box::new(Tracking::new(wish)));
        }
        self.enrol(state);
        self.ask(state, question, move |_, parts, writer| {
            if redirects && !is_found(&parts) { writer.error(NO_TARGET) } else { writer.ok() }
        })
    }

    /// Counts a client among those that keep copies.
    pub(super) fn enrol(&mut self, state: &Connection) {
        self.copies.clients.insert(state.id);
        if state.is_listener() {
            self.copies.listeners.insert(state.id);
        }
    }

    /// A client keeps no copies any more, if it did.
    pub(super) fn end_tracking(&mut self, connection: ConnectionId) {
        self.copies.listeners.remove(&connection);
        self.copies.owed.remove(&connection);
        if !self.copies.clients.remove(&connection) || !self.copies.clients.is_empty() {
            return;
        }
        let cores = std::mem::take(&mut self.copies.cores);
        self.copies = Copies { cores, ..Copies::default() };
        for core in self.other_cores() {
            self.tell(core, Content::Tracks(false));
        }
        self.core_tracks(self.settings.core, false);
    }

    /// Clients of a core keep copies from now on, or no longer.
    pub(super) fn core_tracks(&mut self, core: u16, tracks: bool) {
        let cores = &mut self.copies.cores;
        let is_news = if tracks { cores.insert(core) } else { cores.remove(&core) };
        if is_news && (tracks || cores.is_empty()) {
            self.outputs.push_back(Output::TellChanges { wanted: tracks });
        }
    }

    /// Takes note of what a client that keeps copies reads.
    pub(super) fn note_reads(
        &mut self,
        state: &mut Connection,
        called: Option<Called>,
        args: Args<'_>,
        verdict: Verdict,
    ) {
        let Some(tracking) = &mut state.tracking else { return };
        if let Some(called) = called.filter(|it| it.has("readonly") || it.command.runs_script()) {
            keys::named_by(called.keys(), args).for_each(|(key, _)| tracking.name(key));
        }
        if state.transaction.is_some() {
            return;
        }
        let keeps_word = called.is_some_and(|called| called.command.name == "client");
        let named = tracking.take_named(keeps_word);
        if verdict != Verdict::Begun {
            return;
        }
        for key in named {
            if !tracking.is_broadcast() {
                self.copies.read(&key, state.id);
            }
            tracking.reads.insert(key);
        }
    }

    /// Tells clients what changed; whether there was anything to be told.
    #[inline]
    pub(super) fn tell_changes(&mut self) -> bool {
        let is_due = !self.copies.due.is_empty() || !self.copies.owed.is_empty();
        if is_due {
            self.invalidate_copies();
        }
        is_due
    }

    #[inline(never)]
    fn invalidate_copies(&mut self) {
        let mut is_any = false;
        for change in std::mem::take(&mut self.copies.due) {
            match change {
                Change::Key { key, by } => self.key_changed(&key, by),
                Change::Any => is_any = true,
                Change::Group { group, is_told: true } => _ = self.copies.groups.insert(group),
                Change::Group { group, is_told: false } => {
                    is_any |= self.copies.groups.remove(&group);
                }
            }
        }
        let mut owed = std::mem::take(&mut self.copies.owed);
        if is_any {
            self.copies.readers = Readers::default();
            owed = self.copies.clients.iter().map(|&client| (client, BTreeSet::new())).collect();
        }
        for (client, keys) in owed {
            let Some(state) = self.connections.get_mut(client) else { continue };
            state.tell_stale((!is_any).then_some(keys));
            self.touched.push(client);
        }
    }

    /// Takes note of what became of a part of a client's command.
    pub(super) fn note_carried_out(&mut self, client: ConnectionId, outcome: Option<CarriedOut>) {
        if let Some(outcome) = outcome
            && let Some(state) = self.connections.get_mut(client)
            && let Some(tracking) = &mut state.tracking
        {
            tracking.note(outcome);
        }
    }

    /// Finds out who is to be told of a key.
    fn key_changed(&mut self, key: &[u8], by: Option<(GroupId, Index, u32)>) {
        let tracking_of =
            |client: &ConnectionId| self.connections.get(*client)?.tracking.as_deref();
        for reader in self.copies.readers.take(key) {
            match tracking_of(&reader) {
                Some(tracking) if tracking.did(by) => self.copies.readers.add(key, reader),
                Some(_) => self.copies.owe(reader, key),
                None => {}
            }
        }
        for listener in self.copies.listeners.clone() {
            let tracking = tracking_of(&listener);
            if tracking.is_some_and(|tracking| tracking.wants(key) && !tracking.did(by)) {
                self.copies.owe(listener, key);
            }
        }
    }

    /// What there is of this core's.
    pub(super) fn count_copies(&self) -> Counts {
        let readers = &self.copies.readers.by_key;
        let listeners = self.copies.listeners.iter();
        let state = |&client| self.connections.get(client)?.tracking.as_deref();
        Counts {
            clients: self.copies.clients.len(),
            keys: readers.len(),
            readers: readers.values().map(Vec::len).sum(),
            prefixes: listeners.filter_map(state).map(Tracking::prefixes).sum(),
        }
    }
}

impl Connection {
    /// Whether it is told of keys whoever reads them.
    pub(super) fn is_listener(&self) -> bool {
        self.tracking.as_ref().is_some_and(|tracking| tracking.is_broadcast())
    }

    /// Tells the client to forget these keys, or all; again behind the replies to what it reads just now.
    fn tell_stale(&mut self, keys: Option<BTreeSet<Vec<u8>>>) {
        let Some(tracking) = &mut self.tracking else { return };
        let Some(mut keys) = keys else {
            tracking.is_all_stale = !tracking.reads.is_empty();
            return self.invalidate(None);
        };
        tracking.stale.extend(keys.extract_if(.., |key| tracking.reads.contains(key)));
        self.invalidate(Some(keys));
    }

    /// All that was under way is answered: tells the client what of it may have changed since.
    pub(super) fn end_reads(&mut self) {
        let Some(tracking) = &mut self.tracking else { return };
        tracking.reads.clear();
        let stale = std::mem::take(&mut tracking.stale);
        let is_all = std::mem::take(&mut tracking.is_all_stale);
        self.invalidate((!is_all).then_some(stale));
    }

    /// Whatever replies are awaited, `out` ends where one does.
    fn invalidate(&mut self, stale: Stale) {
        if stale.as_ref().is_some_and(BTreeSet::is_empty) {
            return;
        }
        if let Some(redirection) = self.redirection_mut() {
            redirection.owed.push(stale);
        } else if self.protocol == Protocol::Resp3 {
            write_invalidation(&stale, &mut Writer::new(&mut self.out, self.protocol));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_read_takes_bounded_room_and_who_read_what_is_forgotten_is_known() {
        let mut readers = Readers::default();
        let (one, two) = (ConnectionId(1), ConnectionId(2));
        readers.add(b"b", two);
        readers.add(b"b", one);
        readers.add(b"b", two);
        readers.add(b"a", one);
        let bytes = readers.bytes;
        assert_eq!(readers.take_excess(b"a", bytes), None);
        assert_eq!(readers.take_excess(b"a", bytes - 1), Some((b"b".to_vec(), vec![one, two])));
        // Nothing is behind it: the first, which it is itself.
        assert_eq!(readers.take_excess(b"a", 0), Some((b"a".to_vec(), vec![one])));
        assert_eq!((readers.bytes, readers.take_excess(b"a", 0)), (0, None));
    }
}
