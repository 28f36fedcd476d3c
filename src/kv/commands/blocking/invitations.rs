//! Tells the watchers behind a reservation that the key has elements for them too, so that their clients become `guests`.
//!
//! An invitation changes no state and promises nothing. So it is sent once, at the end of an entry, however often that has passed the
//! key on, and it does no harm if the reservation was undone.

use sunstar_base::Slot;
use sunstar_base::call::arguments_of;
use sunstar_base::scope::unscoped;
use sunstar_commands::Command;
use sunstar_store::indexes::LockKind;
use sunstar_store::slots::SlotTables;
use sunstar_store::table::{Entry, Name};
use sunstar_txn::guests::INVITED;

use super::lines::{members_of, waiter_of};
use super::reservations::owner_of;
use super::watchers::{is_sociable, is_watcher};
use crate::calls::Args;
use crate::state::State;
use crate::state::waiters::{StoppedLine, Waiter, token_of};

/// The most clients that one entry invites to a key.
const INVITED_MAX: usize = 1_024;

/// The most places of a line that are looked at. A guest has two, and a watcher without a lease keeps its own.
const PLACES_MAX: usize = 4 * INVITED_MAX;

/// Adds the invitations to the waiters that the entry has served.
pub(crate) fn send(state: &mut State) {
    while let Some(stopped) = state.stopped_lines.pop_first() {
        invite(&state.tables, &stopped, &mut state.served);
    }
}

/// Invites one watcher for each element but the reserved one, up to the first watcher that has to pop by itself.
fn invite(tables: &SlotTables, stopped: &StoppedLine, notices: &mut Vec<(u64, Vec<u8>)>) {
    let &StoppedLine { line, database, ref key } = stopped;
    let entry = tables.live(Slot::of_key(key), Name { database, ..Name::of_key(key) });
    let elements = entry.and_then(Entry::collection).map_or(0, |it| it.len());
    let Some(members) = members_of(tables, line) else { return };
    let is_woken = |name: &[u8]| {
        tables.locks_of(Slot::of_key(key), LockKind::Reserved, owner_of(name)).next().is_some()
    };
    let waiters = members.iter().take(PLACES_MAX).filter_map(|member| {
        let (slot, name, waiter) = waiter_of(tables, line, member.name)?;
        Some((name, waiter.filter(|it| it.has_lease(tables, slot) && !is_woken(name))?))
    });
    // A guest stands right before its client's watcher, and the two count once.
    let mut follows_guest = false;
    let clients = waiters.filter(|(_, it)| !std::mem::replace(&mut follows_guest, it.is_guest()));
    for (name, waiter) in clients.take(elements.saturating_sub(1).min(INVITED_MAX)) {
        if !is_watcher(&waiter) {
            continue;
        }
        let Some(position) = position_in(&waiter, key).filter(|_| is_sociable(name)) else {
            return;
        };
        notices.push((token_of(name), [INVITED, format!("{position}\r\n").as_bytes()].concat()));
    }
}

/// The position of a key among those of a watcher.
fn position_in(watcher: &Waiter, key: &[u8]) -> Option<usize> {
    let args = arguments_of(&watcher.call)?;
    let all = unscoped(args.get(2..)?);
    Args { command: Command::executed_for(all)?, all }.keys().position(|it| it == key)
}
