//! The queue of the clients that wait for locks.
//!
//! Commands go in the order of their arrival, before all locks that are asked for later. Transactions and pipelines go by their
//! tickets, which all groups order alike. By arrival, two of them could each be first in one group for ever.

use sunstar_base::Slot;
use sunstar_store::encoding::content_hash;
use sunstar_store::indexes::{KeyLock, Lock, LockKind, LockMode};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::records::hold_name;
use sunstar_store::table::{Located, Name};
use sunstar_txn::encoding::take_word;
use sunstar_txn::locks::{FREE, Notice, OVERDUE, WAITING};

use super::conflicts::{Conflict, find, needed};
use super::leases;
use crate::planted::{PlantedBug, is_planted};
use crate::state::transactions::is_overdue;

/// How often a place in the queue must be renewed, and how long it lasts, in milliseconds.
const RENEWAL_MS: u64 = 500;
const LEASE_MS: u64 = 1_500;

/// The ticket of a slot that waits to leave its group.
const LEAVING: u64 = u64::MAX;

/// The keys that a client waits for. A refusal lists them, and the client sends the list back to join the queue.
#[derive(Debug, Default)]
pub(crate) struct WantedKeys {
    /// The owner of the one lock that the client waits for, or 0 for all locks on the keys.
    pub(crate) behind: u64,
    pub(crate) keys: Vec<KeyLock>,
}

/// The position in the queue of a transaction or pipeline that wants to lock keys.
#[derive(Clone, Copy)]
pub(crate) struct QueuePosition {
    ticket: u64,
    /// The rank of its place in the queue, if it has one.
    pub(crate) arrival: Option<u64>,
}

impl WantedKeys {
    /// What native operations on these keys wait for.
    pub(crate) fn of_keys<'k>(
        tables: &SlotTables,
        keys: impl Iterator<Item = &'k [u8]>,
        mode: LockMode,
    ) -> Self {
        let keys = keys.map(|key| needed(tables, Located::of_key(key), Name::of_key(key), mode));
        Self { behind: 0, keys: keys.collect() }
    }

    /// Encodes the list; empty under rules that have no queue.
    pub(crate) fn into_bytes(mut self, tables: &SlotTables) -> Vec<u8> {
        let mut bytes = Vec::new();
        if tables.moment().rules.locks_keys() {
            KeyLock::normalize(&mut self.keys);
            bytes.extend(self.behind.to_le_bytes());
            KeyLock::write_list(&self.keys, &mut bytes);
        }
        bytes
    }

    pub(crate) fn read(mut bytes: &[u8]) -> Option<Self> {
        Some(Self { behind: take_word(&mut bytes)?, keys: KeyLock::read_list(bytes)? })
    }
}

impl QueuePosition {
    /// The position of the ticket whose calls go to the slot `keeper`.
    pub(crate) fn of(tables: &SlotTables, keeper: Slot, ticket: u64) -> Self {
        Self { ticket, arrival: place_of(tables, keeper, ticket).map(|place| place.rank) }
    }

    /// Whether `place` is a place in the queue that goes before this position.
    pub(crate) fn follows(self, place: &Lock) -> bool {
        match place.kind {
            _ if is_planted(PlantedBug::LockPassesQueue) => false,
            LockKind::QueuedCommand => self.arrival.is_none_or(|own| place.rank <= own),
            LockKind::QueuedLock => place.owner < self.ticket,
            _ => false,
        }
    }

    /// The place in the queue that keeps this position from locking a key.
    pub(crate) fn blocker(self, tables: &SlotTables, key: KeyLock) -> Option<Conflict> {
        tables
            .has_queue()
            .then(|| find(tables, key, |place| self.follows(place)))?
            .map(|(lock, key)| Conflict::of(lock, key))
    }
}

/// Gives the ticket a place, or renews it. Returns the answer to its client.
///
/// Commands that are renewed keep only the keys that are still locked. Otherwise a lock that lasts would, through them,
/// stop the transactions on all their other keys.
pub(crate) fn enter(
    tables: &mut SlotTables,
    keeper: Slot,
    kind: LockKind,
    ticket: u64,
    arrival: u64,
    mut wanted: WantedKeys,
) -> Vec<u8> {
    let earlier = place_of(tables, keeper, ticket).filter(|place| place.kind == kind);
    let arrival = earlier.map_or(arrival, |place| place.rank);
    match earlier {
        Some(place) if kind == LockKind::QueuedCommand => {
            wanted.keys = obstacles(tables, place).map(|it| it.0).collect();
        }
        Some(place) => wanted.keys.extend(&place.keys),
        None => {}
    }
    KeyLock::normalize(&mut wanted.keys);
    leave(tables, keeper, ticket);
    leases::put(
        tables,
        keeper,
        &kind.name(ticket, arrival, &wanted.keys),
        &wanted.behind.to_le_bytes(),
        LEASE_MS,
    );
    let place = place_of(tables, keeper, ticket).expect("it was just stored");
    let Some(is_overdue) = obstacles(tables, place).map(|it| it.1).max() else {
        return FREE.to_vec();
    };
    let notice = Notice { token: token_of(tables, place), pause_ms: RENEWAL_MS };
    notice.encode_after(if is_overdue { OVERDUE } else { WAITING })
}

pub(crate) fn leave(tables: &mut SlotTables, keeper: Slot, ticket: u64) {
    if let Some(name) = place_of(tables, keeper, ticket).map(|place| place.name.clone()) {
        leases::remove(tables, keeper, &name);
    }
}

/// The tokens of the waiting clients whose turn has come, if that may have changed. Those of a slot that has left are woken to follow it.
pub(crate) fn take_woken(tables: &mut SlotTables) -> Vec<u64> {
    if !(tables.has_queue() && tables.take_lock_changes()) {
        return Vec::new();
    }
    let is_due =
        |place: &&Lock| !tables.owns(place.keeper) || obstacles(tables, place).next().is_none();
    tables.queue().filter(is_due).map(|place| token_of(tables, place)).collect()
}

/// Keeps new locks off a slot that cannot leave yet. Locks that overlap for ever would never let it go.
pub(crate) fn announce_leaving(tables: &mut SlotTables, slot: Slot) {
    if tables.moment().rules.locks_keys() && !is_planted(PlantedBug::MoveStarves) {
        let name = LockKind::QueuedCommand.name(
            LEAVING,
            0,
            &[KeyLock::of_slot(slot, LockMode::Exclusive)],
        );
        leases::put(tables, slot, &name, &[], LEASE_MS);
    }
}

pub(crate) fn is_leaving(tables: &SlotTables, slot: Slot) -> bool {
    place_of(tables, slot, LEAVING).is_some()
}

pub(crate) fn end_leaving(tables: &mut SlotTables, slot: Slot) {
    leave(tables, slot, LEAVING);
}

fn place_of(tables: &SlotTables, keeper: Slot, ticket: u64) -> Option<&Lock> {
    let of_kind = |kind| tables.locks_of(keeper, kind, ticket).find(|it| it.keeper == keeper);
    let kinds = [LockKind::QueuedCommand, LockKind::QueuedLock];
    tables.has_queue().then(|| kinds.into_iter().find_map(of_kind))?
}

fn token_of(tables: &SlotTables, place: &Lock) -> u64 {
    content_hash::of_counters(tables.moment().rules, [place.owner, place.keeper.number().into()])
}

/// The keys that a place still waits for, each with whether its lock is overdue.
fn obstacles<'a>(tables: &'a SlotTables, place: &'a Lock) -> impl Iterator<Item = (KeyLock, bool)> {
    let behind = tables.record_of(place).and_then(|it| take_word(&mut it.value())).unwrap_or(0);
    let turn = QueuePosition { ticket: place.owner, arrival: Some(place.rank) };
    place.keys.iter().filter_map(move |&key| {
        if let Some((lock, part)) =
            find(tables, key, |it| it.kind.is_granted() && [0, it.owner].contains(&behind))
        {
            return Some((part, is_abandoned(tables, lock)));
        }
        if behind != 0 {
            return None;
        }
        if key.slot().map_or(tables.has_locked_slots(), |slot| tables.is_slot_locked(slot)) {
            return Some((key, !is_in_live_range(tables, key.slot().unwrap_or(place.keeper))));
        }
        (place.kind == LockKind::QueuedLock)
            .then(|| turn.blocker(tables, key))?
            .map(|it| (it.key, false))
    })
}

/// Whether a lock is that of a transaction whose lease has ended.
pub(crate) fn is_abandoned(tables: &SlotTables, lock: &Lock) -> bool {
    let record = tables.record_of(lock).filter(|_| lock.kind == LockKind::Prepared);
    record.is_some_and(|it| is_overdue(tables, lock.keeper, it))
}

fn is_in_live_range(tables: &SlotTables, slot: Slot) -> bool {
    tables.locked_range(slot..=slot).is_some_and(|range| {
        let record = tables.live(*range.start(), Name::of_record(&hold_name(Some(*range.end()))));
        record.is_some_and(|it| !is_overdue(tables, *range.start(), it))
    })
}
