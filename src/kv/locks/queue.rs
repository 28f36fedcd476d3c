//! The queue of the clients that wait for locks.
//!
//! Commands are ordered by arrival, ahead of all locks requested later. Transactions and pipelines are ordered by their
//! tickets, identically in all groups. Ordered by arrival, two of them could each be first in a different group
//! forever.

use sunstar_base::Slot;
use sunstar_store::encoding::content_hash;
use sunstar_store::indexes::{KeyLock, Lock, LockKind, LockMode};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::records::hold_record_name;
use sunstar_store::table::{Location, Name};
use sunstar_txn::encoding::take_word;
use sunstar_txn::locks::{
    LOCK_AVAILABLE_REPLY, OVERDUE_LOCK_REPLY_PREFIX, WAIT_REPLY_PREFIX, WaitNotice,
};

use super::conflicts::{Conflict, find_conflicting_lock, required_lock};
use super::leases;
use crate::state::transactions::is_lease_expired;

/// The renewal interval and the TTL of a lock queue entry, in milliseconds.
const RENEWAL_INTERVAL_MS: u64 = 500;
const LEASE_MS: u64 = 1_500;

/// The ID under which a slot migration waits in the lock queue.
const MIGRATION_TICKET: u64 = u64::MAX;

/// The keys whose locks a client waits for. The client gets the list on a conflict, and sends it to join the lock queue.
#[derive(Debug, Default)]
pub(crate) struct WantedLocks {
    /// The owner of the one lock that the client waits for, or 0 for all locks on the keys.
    pub(crate) awaited_owner: u64,
    pub(crate) keys: Vec<KeyLock>,
}

/// A transaction's or pipeline's place in the queue of those waiting for key locks.
#[derive(Clone, Copy)]
pub(crate) struct QueuePosition {
    ticket: u64,
    /// The requester's rank in the lock queue, by order of arrival; `None` if it is not queued.
    pub(crate) arrival_rank: Option<u64>,
}

impl WantedLocks {
    /// Returns the locks that native operations on `keys` must wait for.
    pub(crate) fn for_keys<'k>(
        tables: &SlotTables,
        keys: impl Iterator<Item = &'k [u8]>,
        mode: LockMode,
    ) -> Self {
        let keys = keys
            .map(|key| required_lock(tables, Location::of_key(key), Name::of_user_key(key), mode));
        Self { awaited_owner: 0, keys: keys.collect() }
    }

    /// Encodes the locks that blocked a command, so its client can queue for them; empty in versions with no queue.
    pub(crate) fn into_bytes(mut self, tables: &SlotTables) -> Vec<u8> {
        let mut bytes = Vec::new();
        if tables.log_context().rules.locks_keys() {
            KeyLock::normalize(&mut self.keys);
            bytes.extend(self.awaited_owner.to_le_bytes());
            KeyLock::encode_list(&self.keys, &mut bytes);
        }
        bytes
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        Some(Self { awaited_owner: take_word(&mut bytes)?, keys: KeyLock::decode_list(bytes)? })
    }
}

impl QueuePosition {
    /// Looks up where the client with the ID `ticket` stands in the lock queue. `record_slot` stores its queue entry.
    pub(crate) fn for_ticket(tables: &SlotTables, record_slot: Slot, ticket: u64) -> Self {
        let arrival_rank = find_entry(tables, record_slot, ticket).map(|queued| queued.age_order);
        Self { ticket, arrival_rank }
    }

    /// Returns whether `queued` is a queue entry ahead of this position.
    pub(crate) fn is_behind(self, queued: &Lock) -> bool {
        match queued.kind {
            LockKind::QueuedCommand => {
                self.arrival_rank.is_none_or(|rank| queued.age_order <= rank)
            }
            LockKind::QueuedLock => queued.owner < self.ticket,
            _ => false,
        }
    }

    /// Returns the conflict with a queue entry ahead of this position that wants `key`, if any.
    pub(crate) fn conflict_ahead(self, tables: &SlotTables, key: KeyLock) -> Option<Conflict> {
        let find = || find_conflicting_lock(tables, key, |queued| self.is_behind(queued));
        tables.has_waiters().then(find)?.map(|(lock, key)| Conflict::from_lock(lock, key))
    }
}

/// Adds a client to the lock queue under `ticket`, or renews its place, and returns the reply for it.
///
/// On renewal, a command stays queued only for the keys that are still locked. Otherwise, while it waits for one
/// long-lived lock, transactions on all its other keys would be stuck behind it.
pub(crate) fn enqueue(
    tables: &mut SlotTables,
    record_slot: Slot,
    kind: LockKind,
    ticket: u64,
    arrival_index: u64,
    mut wanted: WantedLocks,
) -> Vec<u8> {
    let earlier = find_entry(tables, record_slot, ticket).filter(|queued| queued.kind == kind);
    let arrival_index = earlier.map_or(arrival_index, |queued| queued.age_order);
    match earlier {
        Some(queued) if kind == LockKind::QueuedCommand => {
            wanted.keys = blocked_keys(tables, queued).map(|it| it.0).collect();
        }
        Some(queued) => wanted.keys.extend(&queued.keys),
        None => {}
    }
    KeyLock::normalize(&mut wanted.keys);
    dequeue(tables, record_slot, ticket);
    let name = kind.name(ticket, arrival_index, &wanted.keys);
    leases::put(tables, record_slot, &name, &wanted.awaited_owner.to_le_bytes(), LEASE_MS);
    let queued = find_entry(tables, record_slot, ticket).expect("it was just stored");
    let Some(is_overdue) = blocked_keys(tables, queued).map(|it| it.1).max() else {
        return LOCK_AVAILABLE_REPLY.to_vec();
    };
    let notice = WaitNotice { token: wakeup_token(tables, queued), renew_ms: RENEWAL_INTERVAL_MS };
    let prefix = if is_overdue { OVERDUE_LOCK_REPLY_PREFIX } else { WAIT_REPLY_PREFIX };
    notice.encode_with_prefix(prefix)
}

pub(crate) fn dequeue(tables: &mut SlotTables, record_slot: Slot, ticket: u64) {
    if let Some(name) = find_entry(tables, record_slot, ticket).map(|queued| queued.name.clone()) {
        leases::remove_lock(tables, record_slot, &name);
    }
}

/// Returns the wakeup IDs of clients whose awaited locks are free or whose slot has migrated. Empty if no lock changed.
pub(crate) fn take_wakeup_tokens(tables: &mut SlotTables) -> Vec<u64> {
    if !(tables.has_waiters() && tables.take_may_have_unblocked()) {
        return Vec::new();
    }
    let is_due = |queued: &&Lock| {
        !tables.owns(queued.stored_in_slot) || blocked_keys(tables, queued).next().is_none()
    };
    tables.lock_waiters().filter(is_due).map(|queued| wakeup_token(tables, queued)).collect()
}

/// Blocks new locks on a slot that is waiting to migrate. Otherwise overlapping locks could starve the migration.
pub(crate) fn enqueue_migration(tables: &mut SlotTables, slot: Slot) {
    if tables.log_context().rules.locks_keys() {
        let slot_lock = [KeyLock::of_whole_slot(slot, LockMode::Exclusive)];
        let name = LockKind::QueuedCommand.name(MIGRATION_TICKET, 0, &slot_lock);
        leases::put(tables, slot, &name, &[], LEASE_MS);
    }
}

pub(crate) fn is_migration_queued(tables: &SlotTables, slot: Slot) -> bool {
    find_entry(tables, slot, MIGRATION_TICKET).is_some()
}

pub(crate) fn dequeue_migration(tables: &mut SlotTables, slot: Slot) {
    dequeue(tables, slot, MIGRATION_TICKET);
}

fn find_entry(tables: &SlotTables, record_slot: Slot, ticket: u64) -> Option<&Lock> {
    let find_kind = |kind| {
        tables.locks_of(record_slot, kind, ticket).find(|it| it.stored_in_slot == record_slot)
    };
    let kinds = [LockKind::QueuedCommand, LockKind::QueuedLock];
    tables.has_waiters().then(|| kinds.into_iter().find_map(find_kind))?
}

fn wakeup_token(tables: &SlotTables, queued: &Lock) -> u64 {
    let counters = [queued.owner, queued.stored_in_slot.number().into()];
    content_hash::of_counters(tables.log_context().rules, counters)
}

/// Returns the keys that a queued lock request still waits for, each with whether its holder's lease has expired.
fn blocked_keys<'a>(
    tables: &'a SlotTables,
    queued: &'a Lock,
) -> impl Iterator<Item = (KeyLock, bool)> {
    let awaited_owner =
        tables.lock_record(queued).and_then(|it| take_word(&mut it.short_value())).unwrap_or(0);
    let position = QueuePosition { ticket: queued.owner, arrival_rank: Some(queued.age_order) };
    queued.keys.iter().filter_map(move |&key| {
        if let Some((lock, part)) = find_conflicting_lock(tables, key, |it| {
            it.kind.is_granted() && [0, it.owner].contains(&awaited_owner)
        }) {
            return Some((part, is_txn_lease_expired(tables, lock)));
        }
        if awaited_owner != 0 {
            return None;
        }
        if key.slot().map_or(tables.has_locked_slots(), |slot| tables.is_slot_locked(slot)) {
            let slot = key.slot().unwrap_or(queued.stored_in_slot);
            return Some((key, !has_live_range_lock(tables, slot)));
        }
        let blocker =
            (queued.kind == LockKind::QueuedLock).then(|| position.conflict_ahead(tables, key))?;
        blocker.map(|it| (it.key, false))
    })
}

/// Returns whether a lock is that of a transaction whose lease has ended.
pub(crate) fn is_txn_lease_expired(tables: &SlotTables, lock: &Lock) -> bool {
    let record = tables.lock_record(lock).filter(|_| lock.kind == LockKind::Prepared);
    record.is_some_and(|it| is_lease_expired(tables, lock.stored_in_slot, it))
}

fn has_live_range_lock(tables: &SlotTables, slot: Slot) -> bool {
    tables.locked_range(slot..=slot).is_some_and(|range| {
        let record = tables.live_entry(
            *range.start(),
            Name::of_internal_record(&hold_record_name(Some(*range.end()))),
        );
        record.is_some_and(|it| !is_lease_expired(tables, *range.start(), it))
    })
}
