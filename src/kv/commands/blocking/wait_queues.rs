//! The FIFO wait queue of the clients blocked on each key.

use sunstar_base::Slot;
use sunstar_store::collection::{Collection, Kind};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::Name;
use sunstar_txn::locks::WaitNotice;

use super::records::{RECORD_TTL_MS, locate_queue};
use crate::calls::failure::static_error;
use crate::calls::{Keyspace, Outcome};
use crate::state::presence::Sighting;
use crate::state::waiters::{Waiter, wakeup_token};

/// How often a gateway must renew a blocked client's wait, and how long the wait lasts without that, in ms.
const RENEWAL_INTERVAL_MS: u64 = 1_000;
const LEASE_MS: u64 = 3_000;

/// The limit on clients blocked on one key. A single log entry may have to serve them all.
const QUEUE_LEN_MAX: usize = 65_536;

/// Drops a few dead waiters from each wait queue, and fails if a queue is still full.
pub(super) fn ensure_queue_capacity(space: &mut Keyspace<'_>, queue_ids: &[u64]) -> Outcome {
    for &queue_id in queue_ids {
        // Waiters whose clients died must not pile up at a key that nobody pushes to.
        for _ in 0..2 {
            if let Some((slot, first, None)) = waiter_at_rank(space, queue_id, 0) {
                space.in_scope(slot, space.scope, |space| dequeue(space, &first, &[queue_id]));
            }
        }
        if queue_members(space.tables(), queue_id).is_some_and(|queue| queue.len() >= QUEUE_LEN_MAX)
        {
            return Err(static_error("ERR too many clients wait for this key"));
        }
    }
    Ok(())
}

/// Renews the waiter's lease, and appends it to each of its wait queues that lacks it.
pub(super) fn enqueue(space: &mut Keyspace<'_>, name: &[u8], waiter: &mut Waiter) {
    let (now, member) = (space.slot_ms(), &encode_queue_member(space.slot, name));
    waiter.lease_end = (now + LEASE_MS).min(waiter.deadline);
    waiter.leader_term = space.tables().log_context().group_and_term_id;
    let sender = space.state().presence.sender.filter(|_| space.rules().reserves_for_waiters());
    waiter.renewal =
        sender.map(|it| Sighting { index: space.group_position.log_position.index, ..it });
    space.put_internal_record(name, &waiter.encode(), now + RECORD_TTL_MS);
    for (slot, record) in waiter.queue_ids.iter().copied().map(locate_queue) {
        let expiry = space.tables().now_ms(slot) + RECORD_TTL_MS;
        let mut cursor =
            space.tables_mut().live_key_cursor(slot, Name::of_internal_record(&record));
        cursor.edit(Kind::SortedSet, |queue| {
            if !queue.contains(member) {
                let last = queue.len().checked_sub(1).map_or(0.0, |rank| queue.at(rank).score());
                queue.set_score(member, last + 1.0);
            }
        });
        cursor.set_expiry(expiry);
    }
}

/// Ends a waiter's lease. It stays in its wait queues, but is skipped.
pub(super) fn suspend(space: &mut Keyspace<'_>, name: &[u8], waiter: Waiter) {
    space.internal_record_cursor(name).put_keep_ttl(&Waiter { lease_end: 0, ..waiter }.encode());
}

/// Tells a waiter's client to renew its wait at once, which runs its command again.
pub(super) fn ask_to_renew(space: &mut Keyspace<'_>, name: &[u8]) {
    let token = wakeup_token(name);
    space.state_mut().wakeups.push((token, WaitNotice { token, renew_ms: 0 }.encode()));
}

/// Inserts a waiter into a wait queue just before `other`. Returns false if `other` is not queued.
pub(super) fn enqueue_before(
    space: &mut Keyspace<'_>,
    name: &[u8],
    queue_id: u64,
    slot: Slot,
    other: &[u8],
) -> bool {
    let score = queue_members(space.tables(), queue_id)
        .and_then(|queue| queue.score(&encode_queue_member(slot, other)));
    let Some(score) = score else { return false };
    let (member, (slot, record)) = (encode_queue_member(space.slot, name), locate_queue(queue_id));
    let mut cursor = space.tables_mut().live_key_cursor(slot, Name::of_internal_record(&record));
    // Insert just ahead of `other`: the queue is a sorted set whose scores are normally at least 1 apart.
    cursor.edit(Kind::SortedSet, |queue| queue.set_score(&member, score - 0.5));
    true
}

/// Dequeues a waiter, stores its reply, and queues the reply for sending to its client.
pub(super) fn deliver_reply(space: &mut Keyspace<'_>, name: &[u8], waiter: Waiter, reply: Vec<u8>) {
    dequeue(space, name, &waiter.queue_ids);
    let mut waiter =
        Waiter { queue_ids: Vec::new(), encoded_join_txn_request: Vec::new(), reply, ..waiter };
    space.put_internal_record(name, &waiter.encode(), space.slot_ms() + RECORD_TTL_MS);
    let token = wakeup_token(name);
    if space.rules().has_long_values() && waiter.reply.len() > space.limits.inline_reply_bytes_max {
        // The reply is too long for the wake-up message. Tell the client to poll again at once, which returns it.
        waiter.reply = WaitNotice { token, renew_ms: 0 }.encode();
    }
    space.state_mut().wakeups.push((token, waiter.reply));
}

/// Returns the ID of a slot's extra queue, which lists the clients that also block on other groups. It is needed since
/// a lock does not lead to its key's own queue: the two hash keys differently.
pub(super) fn cross_group_queue_id(slot: Slot) -> u64 {
    slot.number().into()
}

/// Returns whether any client is blocked on both a key of `slot` and keys of other groups.
pub(crate) fn has_cross_group_waiters(tables: &SlotTables, slot: Slot) -> bool {
    let (_, name) = locate_queue(cross_group_queue_id(slot));
    tables.live_entry(slot, Name::of_internal_record(&name)).is_some()
}

/// Returns the time of the next renewal. All waiters renew at the same moments, so that their renewals share log entries.
pub(super) const fn next_lease_renewal_ms(now: u64) -> u64 {
    (now + RENEWAL_INTERVAL_MS / 10).next_multiple_of(RENEWAL_INTERVAL_MS)
}

pub(super) fn remove_waiter(space: &mut Keyspace<'_>, name: &[u8], waiter: &Waiter) {
    dequeue(space, name, &waiter.queue_ids);
    space.internal_record_cursor(name).remove();
}

pub(super) fn dequeue(space: &mut Keyspace<'_>, name: &[u8], queue_ids: &[u64]) {
    let (member, tables) = (encode_queue_member(space.slot, name), space.tables_mut());
    for (slot, record) in queue_ids.iter().copied().map(locate_queue) {
        if tables.serves_slot(slot) {
            let mut cursor = tables.live_key_cursor(slot, Name::of_internal_record(&record));
            cursor.edit(Kind::SortedSet, |queue| queue.remove(&member));
        }
    }
}

/// Returns the slot and name at position `rank` of a wait queue, and the waiter if it is still waiting.
pub(super) fn waiter_at_rank(
    space: &Keyspace<'_>,
    queue_id: u64,
    rank: usize,
) -> Option<(Slot, Vec<u8>, Option<Waiter>)> {
    let members = queue_members(space.tables(), queue_id)?;
    let member = members.range(rank..rank + 1).next()?.name;
    let (slot, name, waiter) = decode_queue_member(space.tables(), queue_id, member)?;
    Some((slot, name.to_vec(), waiter))
}

/// Returns the slot, name and record of each waiter in a queue whose name `is_wanted` and whose slot may be changed.
pub(super) fn waiters(
    tables: &SlotTables,
    queue_id: u64,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Vec<(Slot, Vec<u8>, Waiter)> {
    let Some(members) = queue_members(tables, queue_id) else { return Vec::new() };
    let wanted =
        members.iter().filter(|it| it.name.get(size_of::<u16>()..).is_some_and(&is_wanted));
    let decoded = wanted.filter_map(|member| {
        let (slot, name, waiter) = decode_queue_member(tables, queue_id, member.name)?;
        Some((slot, name.to_vec(), waiter.filter(|_| tables.serves_slot(slot))?))
    });
    decoded.collect()
}

/// Decodes a wait queue member into its slot and name, and the waiter if it is still waiting.
pub(super) fn decode_queue_member<'m>(
    tables: &SlotTables,
    queue_id: u64,
    member: &'m [u8],
) -> Option<(Slot, &'m [u8], Option<Waiter>)> {
    let (slot, name) = member.split_first_chunk()?;
    let slot = Slot::new(u16::from_le_bytes(*slot))?;
    let waiter = Waiter::find(tables, slot, name)
        .filter(|it| tables.owns(slot) && it.queue_ids.contains(&queue_id));
    Some((slot, name, waiter))
}

fn encode_queue_member(slot: Slot, name: &[u8]) -> Vec<u8> {
    [&slot.number().to_le_bytes(), name].concat()
}

pub(super) fn queue_members(tables: &SlotTables, queue_id: u64) -> Option<Collection<'_>> {
    let (slot, name) = locate_queue(queue_id);
    let record = tables.live_entry(slot, Name::of_internal_record(&name))?;
    record.collection().filter(|queue| queue.kind() == Kind::SortedSet)
}
