//! Invites the clients blocked on a reserved key to join the first one's transaction, if there are enough elements.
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
use sunstar_txn::guests::JOIN_INVITE_PREFIX;

use super::reservations::owner_id;
use super::wait_queues::{decode_queue_member, queue_members};
use super::watchers::{can_join_txn, is_cross_group_waiter};
use crate::calls::Args;
use crate::state::State;
use crate::state::waiters::{PausedWaitQueue, Waiter, wakeup_token};

/// The limit on blocked clients per key and log entry that are invited to share a transaction.
const TXN_INVITATIONS_MAX: usize = 1_024;

/// The most wait queue entries scanned for clients that could share a transaction. It leaves a margin for clients with
/// two entries, and for expired entries.
const SCANNED_WAITERS_MAX: usize = 4 * TXN_INVITATIONS_MAX;

/// At the end of a log entry, notifies the clients blocked on reserved keys that they may share one transaction.
pub(crate) fn invite_waiters_to_txns(state: &mut State) {
    while let Some(paused) = state.paused_wait_queues.pop_first() {
        invite_waiters(&state.tables, &paused, &mut state.wakeups);
    }
}

/// Offers the key's other blocked clients, one per remaining element, to pop in the first client's transaction. Stops
/// at the first client that cannot do so.
fn invite_waiters(
    tables: &SlotTables,
    paused: &PausedWaitQueue,
    notices: &mut Vec<(u64, Vec<u8>)>,
) {
    let &PausedWaitQueue { queue_id, database, ref key } = paused;
    let entry = tables.live_entry(Slot::of_key(key), Name { database, ..Name::of_key(key) });
    let elements = entry.and_then(Entry::collection).map_or(0, |it| it.len());
    let Some(members) = queue_members(tables, queue_id) else { return };
    let is_woken = |name: &[u8]| {
        tables.locks_of(Slot::of_key(key), LockKind::Reserved, owner_id(name)).next().is_some()
    };
    let waiters = members.iter().take(SCANNED_WAITERS_MAX).filter_map(|member| {
        let (slot, name, waiter) = decode_queue_member(tables, queue_id, member.name)?;
        Some((name, waiter.filter(|it| it.has_lease(tables, slot) && !is_woken(name))?))
    });
    // A blocked client that shares another client's transaction has two adjacent queue entries, so skip the second.
    let mut follows_joiner = false;
    let clients = waiters
        .filter(|(_, it)| !std::mem::replace(&mut follows_joiner, it.has_joined_transaction()));
    for (name, waiter) in clients.take(elements.saturating_sub(1).min(TXN_INVITATIONS_MAX)) {
        if !is_cross_group_waiter(&waiter) {
            continue;
        }
        let Some(position) = key_position(&waiter, key).filter(|_| can_join_txn(name)) else {
            return;
        };
        let notice = [JOIN_INVITE_PREFIX, format!("{position}\r\n").as_bytes()].concat();
        notices.push((wakeup_token(name), notice));
    }
}

fn key_position(watcher: &Waiter, key: &[u8]) -> Option<usize> {
    let args = arguments_of(&watcher.call)?;
    let all = unscoped(args.get(2..)?);
    Args { command: Command::from_call(all)?, all }.keys().position(|it| it == key)
}
