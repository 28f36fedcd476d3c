//! The line of waiters at each key, in the order of their arrival.

use sunstar_base::Slot;
use sunstar_store::collection::{Collection, Kind};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::Name;
use sunstar_txn::locks::Notice;

use super::records::{KEPT_MS, place_of};
use crate::calls::Outcome;
use crate::calls::failure::fixed;
use crate::calls::keyspace::Keyspace;
use crate::planted::{PlantedBug, is_planted};
use crate::state::waiters::{Waiter, token_of};

/// How often a waiter must be renewed, and how long its lease lasts, in milliseconds.
const RENEWAL_MS: u64 = 1_000;
const LEASE_MS: u64 = 3_000;

/// The most waiters for one key. One entry may have to serve them all.
const LINE_MAX: usize = 65_536;

/// Fails if one of the lines has no room for a new waiter.
pub(super) fn make_room(space: &mut Keyspace<'_>, lines: &[u64]) -> Outcome {
    for &line in lines {
        // Waiters whose clients died must not pile up at a key that nobody pushes to.
        for _ in 0..2 {
            if let Some((slot, first, None)) = waiter_at(space, line, 0) {
                space.within(slot, space.scope, |space| leave(space, &first, &[line]));
            }
        }
        if line_in(space, line).is_some_and(|line| line.len() >= LINE_MAX) {
            return Err(fixed("ERR too many clients wait for this key"));
        }
    }
    Ok(())
}

/// Gives the waiter a lease, and a place in each of its lines where it has none.
pub(super) fn stand(space: &mut Keyspace<'_>, name: &[u8], waiter: &mut Waiter) {
    let (now, member) = (space.now_ms(), &member_of(space.slot, name));
    waiter.lease = (now + LEASE_MS).min(waiter.deadline);
    waiter.leadership = space.tables().moment().leadership;
    space.put_record(name, &waiter.encode(), now + KEPT_MS);
    for (slot, line) in waiter.lines.iter().copied().map(place_of) {
        let expiry = space.tables().now_ms(slot) + KEPT_MS;
        let mut cursor = space.tables_mut().live_cursor(slot, Name::of_record(&line));
        cursor.edit(Kind::SortedSet, |line| {
            if !line.contains(member) {
                let last = line.len().checked_sub(1).map_or(0.0, |rank| line.at(rank).score());
                let is_first = is_planted(PlantedBug::NewestWaiterFirst) && !line.is_empty();
                line.set_score(
                    member,
                    if is_first { line.at(0).score() - 1.0 } else { last + 1.0 },
                );
            }
        });
        cursor.set_expiry(expiry);
    }
}

/// Gives a waiter of this slot the place right before another one. Returns false if that is not in the line.
pub(super) fn stand_before(
    space: &mut Keyspace<'_>,
    name: &[u8],
    line: u64,
    slot: Slot,
    other: &[u8],
) -> bool {
    let score = line_in(space, line).and_then(|line| line.score(&member_of(slot, other)));
    let Some(score) = score else { return false };
    let (member, (slot, line)) = (member_of(space.slot, name), place_of(line));
    let mut cursor = space.tables_mut().live_cursor(slot, Name::of_record(&line));
    // The scores of others are at least 1 apart.
    cursor.edit(Kind::SortedSet, |line| line.set_score(&member, score - 0.5));
    true
}

/// Takes a waiter out of its lines, keeps its reply, and has that sent to its client.
pub(super) fn hand_reply(space: &mut Keyspace<'_>, name: &[u8], waiter: Waiter, reply: Vec<u8>) {
    leave(space, name, &waiter.lines);
    let mut waiter = Waiter { lines: Vec::new(), seat: Vec::new(), reply, ..waiter };
    space.put_record(name, &waiter.encode(), space.now_ms() + KEPT_MS);
    let token = token_of(name);
    if space.rules().has_long_values() && waiter.reply.len() > space.limits.inline_reply_max {
        // The reply fits no frame, so the client is told to renew at once and fetch it.
        waiter.reply = Notice { token, pause_ms: 0 }.encode();
    }
    space.state_mut().served.push((token, waiter.reply));
}

/// The line in which all watchers of a slot also stand. Locks name keys by other hashes than lines do, so a lock cannot
/// find the line of its key.
pub(super) fn line_of_slot(slot: Slot) -> u64 {
    slot.number().into()
}

/// Whether a client waits for a key of the slot, and for keys of other groups.
pub(crate) fn has_watchers(tables: &SlotTables, slot: Slot) -> bool {
    tables.live(slot, Name::of_record(&place_of(line_of_slot(slot)).1)).is_some()
}

/// The time of the next renewal. All waiters renew at the same moments, so that their renewals share log entries.
pub(super) const fn next_renewal(now: u64) -> u64 {
    (now + RENEWAL_MS / 10).next_multiple_of(RENEWAL_MS)
}

pub(super) fn forget(space: &mut Keyspace<'_>, name: &[u8], waiter: &Waiter) {
    leave(space, name, &waiter.lines);
    space.record_cursor(name).remove();
}

pub(super) fn leave(space: &mut Keyspace<'_>, name: &[u8], lines: &[u64]) {
    let (member, tables) = (member_of(space.slot, name), space.tables_mut());
    for (slot, line) in lines.iter().copied().map(place_of) {
        if tables.serves(slot) {
            let mut cursor = tables.live_cursor(slot, Name::of_record(&line));
            cursor.edit(Kind::SortedSet, |line| line.remove(&member));
        }
    }
}

/// The slot and name at a place in a line, and its waiter if that still waits there.
pub(super) fn waiter_at(
    space: &Keyspace<'_>,
    line: u64,
    rank: usize,
) -> Option<(Slot, Vec<u8>, Option<Waiter>)> {
    let members = line_in(space, line)?;
    let member = members.range(rank..rank + 1).next()?.name;
    let (slot, name, waiter) = waiter_of(space.tables(), line, member)?;
    Some((slot, name.to_vec(), waiter))
}

/// The slot and name in a member of a line, and its waiter if that still waits there.
pub(super) fn waiter_of<'m>(
    tables: &SlotTables,
    line: u64,
    member: &'m [u8],
) -> Option<(Slot, &'m [u8], Option<Waiter>)> {
    let (slot, name) = member.split_first_chunk()?;
    let slot = Slot::new(u16::from_le_bytes(*slot))?;
    let waiter =
        Waiter::find(tables, slot, name).filter(|it| tables.owns(slot) && it.lines.contains(&line));
    Some((slot, name, waiter))
}

/// The member that stands for a waiter in a line's sorted set.
fn member_of(slot: Slot, name: &[u8]) -> Vec<u8> {
    [&slot.number().to_le_bytes(), name].concat()
}

pub(super) fn line_in<'a>(space: &'a Keyspace<'_>, line: u64) -> Option<Collection<'a>> {
    members_of(space.tables(), line)
}

pub(super) fn members_of(tables: &SlotTables, line: u64) -> Option<Collection<'_>> {
    let (slot, name) = place_of(line);
    let record = tables.live(slot, Name::of_record(&name))?;
    record.collection().filter(|line| line.kind() == Kind::SortedSet)
}
