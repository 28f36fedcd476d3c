//! Lets several clients that are blocked on one key pop in a single cross-group transaction. When the key is reserved
//! for the first client, the others are invited to join, if there are enough elements.
//!
//! An invitation changes no state and guarantees nothing. So it is sent once, at the end of a log entry, however often
//! the reservation changed hands, and it is harmless if the reservation was rolled back.

use sunstar_base::Slot;
use sunstar_base::call::arguments_of;
use sunstar_base::scope::unscoped;
use sunstar_commands::Command;
use sunstar_store::indexes::LockKind;
use sunstar_store::slots::SlotTables;
use sunstar_store::table::{Entry, Name};
use sunstar_txn::guests::TXN_INVITATION_PREFIX;
use sunstar_txn::locks::WaitNotice;

use super::reservations::owner_id;
use super::wait_queues::{decode_queue_member, queue_members};
use super::watchers::{is_cross_group_waiter, waiter_can_join_txn};
use crate::calls::Args;
use crate::state::State;
use crate::state::waiters::{PausedWaitQueue, Waiter, wakeup_token};

/// The most clients blocked on one key that one log entry invites to pop within the first client's transaction.
const TXN_INVITATIONS_MAX: usize = 1_024;

/// The most wait queue entries scanned for clients that could share a transaction. It leaves a margin for clients with
/// two entries, and for expired entries.
const SCANNED_WAITERS_MAX: usize = 4 * TXN_INVITATIONS_MAX;

/// If a key is reserved for its first blocked client, invites the clients queued behind it to pop in the same
/// transaction. Runs at the end of a log entry.
pub(crate) fn invite_waiters_to_txns(state: &mut State) {
    while let Some(paused) = state.paused_wait_queues.pop_first() {
        invite_waiters_to_join_txn(&state.tables, &paused, &mut state.wakeups);
    }
}

/// Invites more clients blocked on the key to have their pops done in the first blocked client's transaction, one
/// client per spare element. Stops at the first client that cannot join.
fn invite_waiters_to_join_txn(
    tables: &SlotTables,
    paused: &PausedWaitQueue,
    notices: &mut Vec<(u64, Vec<u8>)>,
) {
    let &PausedWaitQueue { queue_id, database, ref key } = paused;
    let entry = tables.live_entry(Slot::of_key(key), Name { database, ..Name::of_user_key(key) });
    let elements = entry.and_then(Entry::collection).map_or(0, |it| it.len());
    let Some(members) = queue_members(tables, queue_id) else { return };
    let is_woken = |name: &[u8]| {
        tables.locks_of(Slot::of_key(key), LockKind::Reserved, owner_id(name)).next().is_some()
    };
    let waiters = members.iter().take(SCANNED_WAITERS_MAX).filter_map(|member| {
        let (slot, name, waiter) = decode_queue_member(tables, queue_id, member.name)?;
        Some((name, waiter.filter(|it| it.has_valid_lease(tables, slot) && !is_woken(name))?))
    });
    // A client that has joined another's transaction is in the wait queue twice in a row. Count it only once.
    let mut follows_joiner = false;
    let clients =
        waiters.filter(|(_, it)| !std::mem::replace(&mut follows_joiner, it.has_joined_txn()));
    for (name, waiter) in clients.take(elements.saturating_sub(1).min(TXN_INVITATIONS_MAX)) {
        if !is_cross_group_waiter(&waiter) {
            // A waiter that has renewed since the push can be served together with the first one.
            if waiter.renewal.is_some() && !waiter.has_joined_txn() {
                let token = wakeup_token(name);
                notices.push((token, WaitNotice { token, renew_ms: 0 }.encode()));
            }
            continue;
        }
        let Some(position) = key_position(&waiter, key).filter(|_| waiter_can_join_txn(name))
        else {
            return;
        };
        let notice = [TXN_INVITATION_PREFIX, format!("{position}\r\n").as_bytes()].concat();
        notices.push((wakeup_token(name), notice));
    }
}

fn key_position(watcher: &Waiter, key: &[u8]) -> Option<usize> {
    let args = arguments_of(&watcher.call)?;
    let all = unscoped(args.get(2..)?);
    Args { command: Command::from_call(all)?, all }.keys().position(|it| it == key)
}
