//! Blocking commands on keys of several groups. In each group, a *watcher* holds the client's place in the queues.
//!
//! A group never pops for a watcher, since two groups could both do so. Instead it reserves the key when the watcher is
//! first in the queue, and the client's gateway runs the whole command.

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, call_of};
use sunstar_commands::{Flags, Id};
use sunstar_store::collection::Kind;
use sunstar_store::indexes::LockMode;
use sunstar_txn::encoding::{take_argument, take_word};
use sunstar_txn::guests::{CAN_SHARE_TXN_SUFFIX, FIRST_IN_QUEUE_REPLY_PREFIX};
use sunstar_txn::locks::{KEY_READY_REPLY_PREFIX, LOCKS_COMMAND, WaitNotice};

use super::records::{ID_BYTES_MAX, locate_queue};
use super::reservations;
use super::wait_queues::{
    cross_group_queue_id, enqueue, ensure_queue_capacity, next_lease_renewal_ms, remove_waiter,
    suspend,
};
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::key_usage::{CallLockState, LockBehavior};
use crate::calls::keyspace::DatabaseKey;
use crate::calls::wait::{WaitAttempt, queue_id_of};
use crate::calls::{Args, Keyspace, Outcome, Reply};
use crate::state::waiters::{PausedWaitQueue, Waiter, waiter_record_name, wakeup_token};

/// A blocking command, restricted to the client's keys in this group.
struct BlockedCommand<'a> {
    since: u64,
    call: Call<'a>,
    kind: Kind,
    keys: Vec<&'a [u8]>,
}

/// Queues a blocked client at its keys in this group, or renews that wait; its other keys are in other groups. Returns
/// the index of a key that is ready and now reserved for the client, if any.
///
/// The last check (`is_last`) waits for locked keys: their transaction may have committed a push before the timeout.
pub(crate) fn begin_or_renew_watch(
    space: &mut Keyspace<'_>,
    id: &[u8],
    start_time: u64,
    is_last: bool,
    command: &[&[u8]],
) -> Outcome<Option<usize>> {
    let watch = BlockedCommand::parse(space, start_time, command);
    let watch = watch.filter(|_| id.len() <= ID_BYTES_MAX).ok_or(MALFORMED)?;
    let (name, slots) = (waiter_record_name(id), watch.keys.iter().map(|key| Slot::of_key(key)));
    let queue_ids =
        watch.keys.iter().map(|key| queue_id_of(watch.kind, watch.call.scope.database, key));
    let mut queues: Vec<_> = queue_ids.chain(slots.clone().map(cross_group_queue_id)).collect();
    queues.dedup();
    slots.clone().try_for_each(|slot| space.check_slot_served(slot))?;
    if space.internal_record(&name).is_none() {
        ensure_queue_capacity(space, &queues)?;
    }
    if space.tables().has_locks() {
        reservations::release_reserved_keys(space, &name, slots);
    }
    let ready = (0..watch.keys.len()).find(|&at| {
        !reservations::is_reserved_exclusively(space, watch.keys[at]) && watch.is_ready(space, at)
    });
    if let Some(at) = ready {
        watch.reserve_awaited_key(space, &name, at);
    } else if is_last {
        watch.check_key_locks(space)?;
    }
    let call = [call_of([LOCKS_COMMAND, &start_time.to_le_bytes()]), call_of(command)].concat();
    let stops_waiting = ready.is_some_and(|at| watch.stops_waiting_on_other_keys(space, at));
    let deadline = if stops_waiting { 0 } else { u64::MAX };
    enqueue(space, &name, &mut Waiter { deadline, queue_ids: queues, call, ..Waiter::default() });
    Ok(ready)
}

/// Replies to a client that is blocked on keys of several groups: either which key is ready, or how long to wait before
/// asking again. `left_ms` is the client's remaining timeout.
pub(crate) fn write_watch_reply(
    space: &Keyspace<'_>,
    id: &[u8],
    left_ms: u64,
    ready: Option<usize>,
    reply: &mut Reply,
) {
    let renew_ms = left_ms.min(next_lease_renewal_ms(space.slot_ms()) - space.slot_ms());
    let renew_ms = renew_ms.min(space.unblocks_in_ms.unwrap_or(u64::MAX));
    reply.push_raw(&match ready {
        Some(position) => encode_key_reserved_notice(space, id, position),
        None => WaitNotice { token: wakeup_token(&waiter_record_name(id)), renew_ms }.encode(),
    });
}

/// Removes a client blocked on several groups from this group's wait queues, and frees the keys reserved for it.
pub(crate) fn end_cross_group_wait(space: &mut Keyspace<'_>, id: &[u8]) {
    let name = waiter_record_name(id);
    let waiter = Waiter::find(space.tables(), space.slot, &name);
    let Some(waiter) = waiter.filter(is_cross_group_waiter) else { return };
    remove_waiter(space, &name, &waiter);
    if space.tables().has_locks() {
        let slots = waiter.queue_ids.iter().map(|&queue_id| locate_queue(queue_id).0);
        reservations::release_reserved_keys(space, &name, slots);
    }
}

pub(super) fn is_cross_group_waiter(waiter: &Waiter) -> bool {
    take_argument(&mut &waiter.call[..]) == Some(LOCKS_COMMAND)
}

/// Wakes a client that is blocked on keys in several groups and is first in the queue for the key just written. The client
/// keeps its place in the queue, in case its retry finds nothing.
pub(super) fn wake_cross_group_waiter(
    space: &mut Keyspace<'_>,
    name: &[u8],
    waiter: Waiter,
    ready: DatabaseKey<'_>,
) {
    if reservations::is_reserved(space, name, ready) {
        return;
    }
    let args = arguments_of(&waiter.call).unwrap_or_default();
    let [_, mut start_time, ref command @ ..] = args[..] else { return };
    let Some(start_time) = take_word(&mut start_time) else { return };
    let Some(watch) = BlockedCommand::parse(space, start_time, command) else { return };
    let mut positions = (0..watch.keys.len()).filter(|&at| watch.keys[at] == ready.key);
    let ready_position =
        positions.find(|&at| watch.has_unresolved_dollar_id(at) || watch.is_ready(space, at));
    let Some(at) = ready_position else { return };
    watch.reserve_awaited_key(space, name, at);
    let notice = encode_key_reserved_notice(space, name, at);
    space.state_mut().wakeups.push((wakeup_token(name), notice));
    if watch.stops_waiting_on_other_keys(space, at) {
        suspend(space, name, waiter);
    }
}

/// Runs a blocked client's command regardless of locks, and rolls it back.
pub(super) fn dry_run<T>(
    space: &mut Keyspace<'_>,
    command: impl FnOnce(&mut Keyspace<'_>, &mut Reply) -> T,
) -> T {
    let (savepoint, mut reply) =
        (space.state_mut().savepoint(), space.new_nested_reply(Vec::new()));
    let ready_keys = std::mem::take(&mut space.ready_keys);
    let adds_data = space.adds_data;
    let hits_and_misses = space.state().lookup_counts.get();
    let ready_in_ms = space.unblocks_in_ms.take();
    let exempt = CallLockState::new(LockBehavior::IgnoreLocks);
    let (outcome, _) = space.with_lock_state(exempt, |space| command(space, &mut reply));
    space.state_mut().roll_back(savepoint);
    space.unblocks_in_ms = space.unblocks_in_ms.into_iter().chain(ready_in_ms).min();
    (space.ready_keys, space.adds_data) = (ready_keys, adds_data);
    space.state().lookup_counts.set(hits_and_misses);
    outcome
}

impl<'a> BlockedCommand<'a> {
    fn parse(space: &Keyspace<'_>, since: u64, command: &'a [&'a [u8]]) -> Option<Self> {
        let call = Call::from_args(space, command);
        let command =
            call.command.filter(|it| it.has(Flags::BLOCKING) && it.arity_ok(call.args.len()))?;
        let kind = match command.id {
            Id::SortedSet(_) => Kind::SortedSet,
            Id::Stream(_) => Kind::Stream,
            _ => Kind::List,
        };
        Some(Self { since, call, kind, keys: Args { command, all: call.args }.keys().collect() })
    }

    /// Returns whether the blocking command consumes elements, so that its key must be reserved for it alone.
    fn consumes(&self) -> bool {
        !self.call.is_read_only()
    }

    /// Returns whether a blocked client stops waiting on its other keys once its key number `at` is reserved for it. A
    /// pop must use the first listed key that has an element, so it keeps waiting if keys precede `at`.
    fn stops_waiting_on_other_keys(&self, space: &Keyspace<'_>, at: usize) -> bool {
        self.consumes() && (at == 0 || self.kind == Kind::Stream || !space.rules().serves_guests())
    }

    /// Returns whether the ID for stream `at` is still `$`, because the gateway has not resolved it to an entry ID yet.
    fn has_unresolved_dollar_id(&self, at: usize) -> bool {
        !self.consumes() && self.call.args[self.call.args.len() - self.keys.len() + at] == b"$"
    }

    /// Returns whether key `at` has an element or stream entry for the command.
    fn is_ready(&self, space: &mut Keyspace<'_>, at: usize) -> bool {
        space.in_scope(Slot::of_key(self.keys[at]), self.call.scope, |space| match self.kind {
            Kind::Stream => self.is_stream_ready(space, at),
            kind => space.collection_or_empty(self.keys[at], kind).is_ok_and(|it| !it.is_empty()),
        })
    }

    /// Fails if one of the command's keys is locked, unless it is only reserved for a client that blocked later.
    fn check_key_locks(&self, space: &mut Keyspace<'_>) -> Outcome {
        space.lock_state.lock_requester.priority = Some(self.since);
        self.keys.iter().try_for_each(|key| {
            space.in_scope(Slot::of_key(key), self.call.scope, |it| {
                it.check_key_lock(key, LockMode::Shared)
            })
        })
    }

    fn reserve_awaited_key(&self, space: &mut Keyspace<'_>, name: &[u8], at: usize) {
        let key = DatabaseKey { database: self.call.scope.database, key: self.keys[at] };
        reservations::reserve_key(space, name, self.since, key, LockMode::new(!self.consumes()));
        if self.kind != Kind::Stream && space.rules().serves_guests() {
            space.state_mut().paused_wait_queues.insert(paused_queue(self.kind, key));
        }
    }

    /// Returns whether stream `at` can unblock the command: it has entries, or its consumer group was deleted.
    fn is_stream_ready(&self, space: &mut Keyspace<'_>, at: usize) -> bool {
        let (options, streams) =
            self.call.args.split_at(self.call.args.len() - 2 * self.keys.len());
        let args = [options, &[streams[at], streams[self.keys.len() + at]]].concat();
        (space.wait_attempt, space.xread_after_ids) = (WaitAttempt::Retry, Vec::new());
        match dry_run(space, |space, reply| space.run_command(&args, reply)) {
            Err(Failure::WouldBlock(_)) => false,
            Err(Failure::Error(_)) => self.consumes(),
            _ => true,
        }
    }
}

pub(super) fn paused_queue(
    kind: Kind,
    DatabaseKey { database, key }: DatabaseKey<'_>,
) -> PausedWaitQueue {
    PausedWaitQueue { queue_id: queue_id_of(kind, database, key), database, key: key.to_vec() }
}

pub(super) fn waiter_can_join_txn(name: &[u8]) -> bool {
    name.ends_with(CAN_SHARE_TXN_SUFFIX.as_bytes())
}

/// Encodes the notice to a client blocked on keys of several groups that its key at `position` is reserved for it.
fn encode_key_reserved_notice(space: &Keyspace<'_>, name: &[u8], position: usize) -> Vec<u8> {
    let can_share = space.rules().serves_guests() && waiter_can_join_txn(name);
    let head = if can_share { FIRST_IN_QUEUE_REPLY_PREFIX } else { KEY_READY_REPLY_PREFIX };
    [head, format!("{position}\r\n").as_bytes()].concat()
}
