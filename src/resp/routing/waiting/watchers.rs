//! Registers a blocked client with each group that has some of its keys. Each registration is a *watcher*.
//!
//! No timer is needed here: a watcher's request completes only when a key is reserved for the client, or when the
//! registration must be renewed.

use std::collections::BTreeMap;

use sunstar_base::{ConnectionId, Slot, decimal};
use sunstar_txn::guests::{
    CAN_SHARE_TXN_SUFFIX, FIRST_IN_QUEUE_REPLY_PREFIX, TXN_INVITATION_PREFIX,
};
use sunstar_txn::locks::{KEY_READY_REPLY_PREFIX, LockOp, WAIT_REPLY_PREFIX, WaitNotice};

use super::command::BlockingCommand;
use crate::connection::{CancelReason, CrossGroupWait, KeyWatcher, Pending, ReplyShape, WaitPhase};
use crate::context::Context;
use crate::plan::AccessMode;
use crate::protocol::{ErrorClass, Failure};

/// The reason, if any, for waking a client that is blocked on keys of several groups.
pub(super) enum Wakeup {
    Nothing,
    /// The key at this index has an element reserved for the client. The flag lets it pop for other blocked clients too.
    Ready(usize, bool),
    /// The key at this position has an element, but is reserved for a client that is ahead in the wait queue.
    ReservedForOther(usize),
    /// A group cannot register the blocked client in its wait queues at the moment.
    Refused,
    Failed(Failure),
}

/// Registers a blocked command in its keys' wait queues, skipping keys that it cannot use while a group is down. Such a
/// key would be reserved for the command in vain, and block other clients.
pub(super) fn create_watchers(
    cx: &mut Context,
    wait: &mut CrossGroupWait,
    command: &BlockingCommand<'_>,
) {
    let has_failures = is_any_node_down(cx);
    let is_down = |key: &[u8]| has_failures && cx.topology.slot_seems_down(Slot::of_key(key));
    let usable = match command.keys.iter().position(|key| is_down(key)) {
        _ if command.exactly_once_args.is_some_and(|[key, ..]| is_down(key)) => 0,
        Some(position) if command.is_pop() => position,
        Some(_) => 0,
        None => command.source_keys().len(),
    };
    let unwatched = command.source_keys().len() - usable;
    let is_unchanged = std::mem::replace(&mut wait.unwatched_key_count, unwatched) == unwatched;
    if is_unchanged && !wait.key_watchers.is_empty() {
        return;
    }
    cancel_watchers(cx, wait);

    add_watcher_per_key_set(wait, command, 0..usable, |slot| cx.topology.group_of(slot).0);
    if let Some([key, ..]) = command.exactly_once_args.filter(|_| usable > 0) {
        add_watcher(wait, command, Slot::of_key(key), Vec::new());
    }
}

pub(super) fn take_wakeup(
    cx: &mut Context,
    wait: &mut CrossGroupWait,
    command: &BlockingCommand<'_>,
) -> Wakeup {
    let is_final = |error: &Failure| error.error_class() == ErrorClass::NonRetryableErr;
    let (mut wakeup, mut ready, mut joinable) = (Wakeup::Nothing, None, None);
    for mut watcher in std::mem::take(&mut wait.key_watchers) {
        match watcher.outcome.take() {
            Some(Ok(answer)) => {
                let after = |head| parse_watcher_key_position(&answer, head, &watcher);
                let first_waiter = after(FIRST_IN_QUEUE_REPLY_PREFIX).map(|it| (it, true));
                let own = after(KEY_READY_REPLY_PREFIX).map(|it| (it, false)).or(first_waiter);
                ready = ready.into_iter().chain(own).min();
                joinable = joinable.into_iter().chain(after(TXN_INVITATION_PREFIX)).min();
            }
            // The awaited keys' slots are migrating to different groups, so wait on each slot separately.
            Some(Err(Failure::SlotInOtherGroup)) => {
                cancel_watcher(cx, &watcher);
                let by_slot = |slot: Slot| u32::from(slot.number());
                add_watcher_per_key_set(wait, command, watcher.key_positions, by_slot);
                continue;
            }
            Some(Err(error)) if is_final(&error) => wakeup = Wakeup::Failed(error),
            Some(Err(_)) => wakeup = Wakeup::Refused,
            None => {}
        }
        wait.key_watchers.push(watcher);
    }
    // During an outage, do not batch several clients' pops: all would wait for a group that only one of them needs.
    let may_share = !is_any_node_down(cx);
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
    let is_due = |it: &&mut KeyWatcher| {
        it.request_ticket.is_none() && it.outcome.is_none() && !it.was_sent_after_timeout
    };
    for watcher in wait.key_watchers.iter_mut().filter(is_due) {
        watcher.was_sent_after_timeout = left_ms == 0;
        let (slot, id) = (watcher.slot, watcher.id.as_bytes());
        let mut call = LockOp::Wait.encode(&[id, &since, &left_ms.to_le_bytes()]);
        call.extend_from_slice(&watcher.command);
        let ticket = cx.submit_short_call(slot, &call, false);
        let ticket = *watcher.request_ticket.insert(ticket.expect("only short commands wait"));
        // The last renewal must run to its end, because it waits for pushes that are committed but still locked.
        if let Some(token) = watcher.wakeup_token.filter(|_| !watcher.was_sent_after_timeout) {
            cx.calls.client.mark_renewal(ticket as u64, token);
        }
        let detached = cx.pending_without_client(AccessMode::Write.on_slot(slot));
        let reply_shape = ReplyShape::ToKeyWatcher;
        cx.put_in_flight(ticket, Pending { connection, reply_shape, ..detached });
    }
}

/// Handles a group's response to a request that watches a blocked client's keys. If nothing has happened, resends the
/// request. Otherwise wakes the blocking command and, if it is queued on one key, takes it out of that queue.
pub(crate) fn handle_watcher_outcome(
    cx: &mut Context,
    connection: ConnectionId,
    ticket: usize,
    outcome: Result<Vec<u8>, Failure>,
) {
    cx.calls.client.hurry(ticket as u64, false);
    let Some(mut state) = cx.connections.take_out(connection) else { return };
    if let Some(wait) = &mut state.blocking.cross_group
        && let Some(watcher) =
            wait.key_watchers.iter_mut().find(|it| it.request_ticket == Some(ticket))
    {
        let is_no_news = |answer: &Vec<u8>| match wait.phase {
            WaitPhase::WatchingKeys => answer.starts_with(WAIT_REPLY_PREFIX),
            WaitPhase::InKeyQueue(own) => {
                answer.starts_with(WAIT_REPLY_PREFIX)
                    || parse_watcher_key_position(answer, TXN_INVITATION_PREFIX, watcher)
                        .is_some_and(|it| it >= own)
            }
            _ => false,
        };
        let is_idle = outcome.as_ref().is_ok_and(is_no_news)
            && wait.unwatched_key_count == 0
            && cx.now < wait.deadline
            && !is_any_node_down(cx);
        (watcher.request_ticket, state.client.last_active) = (None, cx.now);
        watcher.wakeup_token =
            outcome.as_deref().ok().and_then(WaitNotice::read).map(|it| it.token);
        if is_idle && !state.is_next_command_postponed {
            renew_watchers(cx, connection, wait);
        } else {
            watcher.outcome = Some(outcome);
            cx.outbox.runnable.push_back(connection);
            let blocked = state.blocking.single_group.as_mut();
            if let Some(queued) = blocked.filter(|it| it.shared_pop_request.is_some()) {
                queued.cancel_reason.get_or_insert(CancelReason::Timeout);
                cx.calls.client.hurry(queued.request_ticket as u64, true);
            }
        }
    }
    cx.connections.put_back(state);
}

fn is_any_node_down(cx: &Context) -> bool {
    cx.topology.nodes.values().any(|node| !node.is_up)
}

/// Removes a blocked client from every group's wait queue, once it has its reply or has disconnected.
pub(crate) fn end_cross_group_wait(cx: &mut Context, wait: Option<Box<CrossGroupWait>>) {
    if let Some(mut wait) = wait {
        cancel_watchers(cx, &mut wait);
    }
}

pub(super) fn cancel_watchers(cx: &mut Context, wait: &mut CrossGroupWait) {
    wait.key_watchers.drain(..).for_each(|watcher| cancel_watcher(cx, &watcher));
}

fn cancel_watcher(cx: &mut Context, watcher: &KeyWatcher) {
    if let Some(ticket) = watcher.request_ticket {
        cx.calls.client.hurry(ticket as u64, true);
    }
    cx.fire_and_forget(watcher.slot, &LockOp::CancelWait.encode(&[watcher.id.as_bytes()]));
}

/// Groups the keys at `positions` by the value that `part` gives their slots, and adds one watcher for each set.
fn add_watcher_per_key_set(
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
    wait.created_watcher_count += 1;
    let name = wait.id_and_start_time.as_ref().map_or("", |(name, _)| name);
    let suffix = if wait.may_share_pops { CAN_SHARE_TXN_SUFFIX } else { "" };
    let id = format!("{name}/{}{suffix}", wait.created_watcher_count);
    let command =
        command.watcher_call(&key_positions, wait.last_stream_ids.as_deref().unwrap_or_default());
    wait.key_watchers.push(KeyWatcher {
        slot,
        id,
        key_positions,
        command,
        request_ticket: None,
        wakeup_token: None,
        outcome: None,
        was_sent_after_timeout: false,
    });
}

/// Parses a group's `answer` of the form `<head><key index>`, and returns that key's index in the blocking command.
fn parse_watcher_key_position(answer: &[u8], head: &[u8], watcher: &KeyWatcher) -> Option<usize> {
    let own = usize::try_from(decimal::read(answer.strip_prefix(head)?.trim_ascii_end())?).ok()?;
    Some(watcher.key_positions.get(own).copied().unwrap_or(0))
}
