//! Keeps a blocked client in the wait queues of its keys, by one watcher in each group.
//!
//! The client core holds a watcher's answer back until a key is reserved or it is time to renew, so no timer is needed here.

use std::collections::BTreeMap;

use sunstar_base::{ConnectionId, Slot, decimal};
use sunstar_txn::guests::{FIRST_WAITER_PREFIX, JOIN_INVITE_PREFIX, JOINABLE_ID_SUFFIX};
use sunstar_txn::locks::{KEY_READY_PREFIX, LockOp, WAITING_PREFIX};

use super::command::BlockingCommand;
use crate::connection::{CancelReason, CrossGroupWait, KeyWatcher, Pending, ReplyShape, WaitPhase};
use crate::context::Context;
use crate::plan::AccessMode;
use crate::protocol::{ErrorClass, Failure};

/// The reason, if any, for waking a client that is blocked on keys of several groups.
pub(super) enum Wakeup {
    Nothing,
    /// The key at this position has an element reserved for the client. `true`: its attempt may also pop for other waiters.
    Ready(usize, bool),
    /// The key at this position has an element, but is reserved for a client that is ahead in the wait queue.
    ReservedForOther(usize),
    /// A group cannot register the blocked client in its wait queues at the moment.
    Refused,
    Failed(Failure),
}

/// Creates a blocking command's wait queue registrations, for the keys that could serve it now. Reserving a key for a
/// command that needs an unavailable group would only block other clients.
pub(super) fn create_watchers(
    cx: &mut Context,
    wait: &mut CrossGroupWait,
    command: &BlockingCommand<'_>,
) {
    let has_failures = has_failures(cx);
    let is_down = |key: &[u8]| has_failures && cx.view.slot_seems_down(Slot::of_key(key));
    let usable = match command.keys.iter().position(|key| is_down(key)) {
        _ if !cx.rules.has_watchers() => 0,
        _ if command.once_args.is_some_and(|[key, ..]| is_down(key)) => 0,
        Some(position) if command.is_pop() => position,
        Some(_) => 0,
        None => command.source_keys().len(),
    };
    let unwatched = command.source_keys().len() - usable;
    let is_unchanged = std::mem::replace(&mut wait.unwatched_keys, unwatched) == unwatched;
    if is_unchanged && !wait.watchers.is_empty() {
        return;
    }
    cancel_all(cx, wait);

    add_grouped_watchers(wait, command, 0..usable, |slot| cx.view.group_of(slot).0);
    if let Some([key, ..]) = command.once_args.filter(|_| usable > 0) {
        add_watcher(wait, command, Slot::of_key(key), Vec::new());
    }
}

pub(super) fn take_wakeup(
    cx: &mut Context,
    wait: &mut CrossGroupWait,
    command: &BlockingCommand<'_>,
) -> Wakeup {
    let (mut wakeup, mut ready, mut joinable) = (Wakeup::Nothing, None, None);
    for mut watcher in std::mem::take(&mut wait.watchers) {
        match watcher.outcome.take() {
            Some(Ok(answer)) => {
                let after = |head| reported_key_position(&answer, head, &watcher);
                let first_waiter = after(FIRST_WAITER_PREFIX).map(|it| (it, true));
                let own = after(KEY_READY_PREFIX).map(|it| (it, false)).or(first_waiter);
                ready = ready.into_iter().chain(own).min();
                joinable = joinable.into_iter().chain(after(JOIN_INVITE_PREFIX)).min();
            }
            // The awaited keys' slots are migrating to different groups, so wait on each slot separately.
            Some(Err(Failure::SlotElsewhere)) => {
                cancel_watcher(cx, &watcher);
                let by_slot = |slot: Slot| u32::from(slot.number());
                add_grouped_watchers(wait, command, watcher.key_positions, by_slot);
                continue;
            }
            Some(Err(error))
                if matches!(error.code(), ErrorClass::Invalid | ErrorClass::Malformed)
                    && !error.is_unknown_call() =>
            {
                wakeup = Wakeup::Failed(error);
            }
            Some(Err(_)) => wakeup = Wakeup::Refused,
            None => {}
        }
        wait.watchers.push(watcher);
    }
    // Do not share pops during an outage: all sharing clients would wait for a group that only one of them needs.
    let may_share = !has_failures(cx);
    match (ready, joinable, wakeup) {
        (Some((position, serves)), ..) => Wakeup::Ready(position, serves && may_share),
        (None, Some(position), Wakeup::Nothing) if may_share => Wakeup::ReservedForOther(position),
        (.., wakeup) => wakeup,
    }
}

/// Renews a blocked client's place in each group's queues, unless a renewal is in flight or the final one was sent.
pub(super) fn renew_watchers(
    cx: &mut Context,
    connection: ConnectionId,
    wait: &mut CrossGroupWait,
) {
    let since = wait.id_and_start_time.as_ref().map_or(0, |(_, since)| since.0).to_le_bytes();
    let left_ms = wait.deadline.since(cx.now).0.div_ceil(1_000);
    let is_due =
        |it: &&mut KeyWatcher| it.ticket.is_none() && it.outcome.is_none() && !it.is_final_call;
    for watcher in wait.watchers.iter_mut().filter(is_due) {
        watcher.is_final_call = left_ms == 0;
        let (slot, id) = (watcher.slot, watcher.id.as_bytes());
        let mut call = LockOp::Watch.encode(&[id, &since, &left_ms.to_le_bytes()]);
        call.extend_from_slice(&watcher.command);
        let ticket = cx.submit_short_call(slot, &call, false);
        let ticket = *watcher.ticket.insert(ticket.expect("only short commands wait"));
        let detached = cx.background_pending(AccessMode::Write.on_slot(slot));
        cx.put_in_flight(ticket, Pending { connection, shape: ReplyShape::Watcher, ..detached });
    }
}

/// Handles a group's response to a blocked client's key watcher. If nothing has happened, renews the watcher. Otherwise
/// wakes the blocking command, and removes it from any single key's wait queue.
pub(crate) fn handle_watcher_outcome(
    cx: &mut Context,
    connection: ConnectionId,
    ticket: usize,
    outcome: Result<Vec<u8>, Failure>,
) {
    cx.calls.client.hurry(ticket as u64, false);
    let Some(mut state) = cx.connections.take_out(connection) else { return };
    if let Some(wait) = &mut state.blocking.cross_group
        && let Some(watcher) = wait.watchers.iter_mut().find(|it| it.ticket == Some(ticket))
    {
        let is_no_news = |answer: &Vec<u8>| match wait.phase {
            WaitPhase::Watching => answer.starts_with(WAITING_PREFIX),
            WaitPhase::InKeyQueue(own) => {
                answer.starts_with(WAITING_PREFIX)
                    || reported_key_position(answer, JOIN_INVITE_PREFIX, watcher)
                        .is_some_and(|it| it >= own)
            }
            _ => false,
        };
        let is_idle = outcome.as_ref().is_ok_and(is_no_news)
            && wait.unwatched_keys == 0
            && cx.now < wait.deadline
            && !has_failures(cx);
        (watcher.ticket, state.client.last_active) = (None, cx.now);
        if is_idle && !state.is_postponed {
            renew_watchers(cx, connection, wait);
        } else {
            watcher.outcome = Some(outcome);
            cx.outbox.runnable.push_back(connection);
            let blocked = state.blocking.single_group.as_mut();
            if let Some(queued) = blocked.filter(|it| it.queue_join_request.is_some()) {
                queued.cancel_reason.get_or_insert(CancelReason::Timeout);
                cx.calls.client.hurry(queued.step_ticket as u64, true);
            }
        }
    }
    cx.connections.put_back(state);
}

fn has_failures(cx: &Context) -> bool {
    cx.view.nodes.values().any(|node| !node.is_up)
}

/// Removes a wait's watchers, when its command has its reply or its client has left.
pub(crate) fn end_cross_group_wait(cx: &mut Context, wait: Option<Box<CrossGroupWait>>) {
    if let Some(mut wait) = wait {
        cancel_all(cx, &mut wait);
    }
}

pub(super) fn cancel_all(cx: &mut Context, wait: &mut CrossGroupWait) {
    wait.watchers.drain(..).for_each(|watcher| cancel_watcher(cx, &watcher));
}

fn cancel_watcher(cx: &mut Context, watcher: &KeyWatcher) {
    if let Some(ticket) = watcher.ticket {
        cx.calls.client.hurry(ticket as u64, true);
    }
    cx.fire_and_forget(watcher.slot, &LockOp::Unwatch.encode(&[watcher.id.as_bytes()]));
}

/// Groups the keys at `positions` by the value that `part` gives their slots, and adds one watcher for each set.
fn add_grouped_watchers(
    wait: &mut CrossGroupWait,
    command: &BlockingCommand<'_>,
    positions: impl IntoIterator<Item = usize>,
    part: impl Fn(Slot) -> u32,
) {
    let mut parts = BTreeMap::new();
    for position in positions {
        let slot = Slot::of_key(command.keys[position]);
        parts.entry(part(slot)).or_insert((slot, Vec::new())).1.push(position);
    }
    for (slot, positions) in parts.into_values() {
        add_watcher(wait, command, slot, positions);
    }
}

fn add_watcher(
    wait: &mut CrossGroupWait,
    command: &BlockingCommand<'_>,
    slot: Slot,
    key_positions: Vec<usize>,
) {
    wait.watchers_created += 1;
    let name = wait.id_and_start_time.as_ref().map_or("", |(name, _)| name);
    let suffix = if wait.may_share_pops { JOINABLE_ID_SUFFIX } else { "" };
    let id = format!("{name}/{}{suffix}", wait.watchers_created);
    let command =
        command.watcher_call(&key_positions, wait.last_stream_ids.as_deref().unwrap_or_default());
    let (ticket, outcome, is_final_call) = (None, None, false);
    let watcher = KeyWatcher { slot, id, key_positions, command, ticket, outcome, is_final_call };
    wait.watchers.push(watcher);
}

/// Returns the index in the command's key list of the key that a watcher reports, if `answer` starts with `head`.
fn reported_key_position(answer: &[u8], head: &[u8], watcher: &KeyWatcher) -> Option<usize> {
    let own = usize::try_from(decimal::read(answer.strip_prefix(head)?.trim_ascii_end())?).ok()?;
    Some(watcher.key_positions.get(own).copied().unwrap_or(0))
}
