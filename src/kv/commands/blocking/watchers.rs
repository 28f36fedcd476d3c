//! A client whose keys are in several groups has a *watcher* in each, which is queued at the keys like any waiter.
//!
//! A group never pops for a watcher, since two groups could both do so. Instead it reserves the key when the watcher is
//! first in the queue, and the client's gateway runs the whole command.

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, call_of};
use sunstar_commands::{Flags, Id};
use sunstar_store::collection::Kind;
use sunstar_store::indexes::LockMode;
use sunstar_txn::encoding::{take_argument, take_word};
use sunstar_txn::guests::{FIRST_WAITER_PREFIX, JOINABLE_ID_SUFFIX};
use sunstar_txn::locks::{KEY_READY_PREFIX, LOCKS_COMMAND, WaitNotice};

use super::records::{ID_BYTES_MAX, locate_queue};
use super::reservations;
use super::wait_queues::{
    cross_group_queue_id, enqueue, ensure_queue_capacity, next_renewal, remove_waiter,
};
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::key_usage::{KeyUsage, LockBehavior};
use crate::calls::keyspace::DatabaseKey;
use crate::calls::wait::{WaitAttempt, queue_id_of};
use crate::calls::{Args, Keyspace, Outcome, Reply};
use crate::planted::{PlantedBug, is_planted};
use crate::state::waiters::{PausedWaitQueue, Waiter, waiter_record_name, wakeup_token};

/// A blocking command, restricted to the client's keys in this group.
struct BlockedCommand<'a> {
    start: u64,
    call: Call<'a>,
    kind: Kind,
    keys: Vec<&'a [u8]>,
}

/// Begins or renews the wait, on this group's keys, of a client blocked across groups. Returns the index of the key now
/// reserved for it, if any.
///
/// The final call (`is_last`) waits for locks, because a transaction may have committed a push before the client's timeout.
pub(crate) fn watch(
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
    if space.record(&name).is_none() {
        ensure_queue_capacity(space, &queues)?;
    }
    if space.tables().has_locks() {
        reservations::release(space, &name, slots);
    }
    let ready = (0..watch.keys.len()).find(|&at| {
        !reservations::is_reserved_exclusively(space, watch.keys[at]) && watch.is_ready(space, at)
    });
    if let Some(at) = ready {
        watch.reserve(space, &name, at);
    } else if is_last {
        watch.check_key_locks(space)?;
    }
    let call = [call_of([LOCKS_COMMAND, &start_time.to_le_bytes()]), call_of(command)].concat();
    let stops_waiting = ready.is_some_and(|at| watch.stops_waiting_on_reserve(space, at));
    let deadline = if stops_waiting { 0 } else { u64::MAX };
    enqueue(space, &name, &mut Waiter { deadline, queues, call, ..Waiter::default() });
    Ok(ready)
}

/// Tells a client blocked across groups which key is ready, or when to renew. `left_ms`: its remaining timeout.
pub(crate) fn write_watch_reply(
    space: &Keyspace<'_>,
    id: &[u8],
    left_ms: u64,
    ready: Option<usize>,
    reply: &mut Reply,
) {
    let pause_ms = left_ms.min(next_renewal(space.now_ms()) - space.now_ms());
    let pause_ms = pause_ms.min(space.unblocks_in_ms.unwrap_or(u64::MAX));
    reply.push_raw(&match ready {
        Some(position) => key_reserved_notice(space, id, position),
        None => WaitNotice { token: wakeup_token(&waiter_record_name(id)), pause_ms }.encode(),
    });
}

/// Ends the wait, on this group's keys, of a client blocked across groups, and releases the keys reserved for it.
pub(crate) fn unwatch(space: &mut Keyspace<'_>, id: &[u8]) {
    let name = waiter_record_name(id);
    let waiter = Waiter::find(space.tables(), space.slot, &name);
    let Some(waiter) = waiter.filter(is_cross_group_waiter) else { return };
    remove_waiter(space, &name, &waiter);
    if space.tables().has_locks() && !is_planted(PlantedBug::ReservationLeftBehind) {
        reservations::release(space, &name, waiter.queues.iter().map(|&line| locate_queue(line).0));
    }
}

pub(super) fn is_cross_group_waiter(waiter: &Waiter) -> bool {
    take_argument(&mut &waiter.call[..]) == Some(LOCKS_COMMAND)
}

/// Wakes a cross-group waiter at the front of a written key's queue. It stays queued in case its retry finds nothing.
pub(super) fn wake_watcher(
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
        positions.find(|&at| watch.awaits_any_entry(at) || watch.is_ready(space, at));
    let Some(at) = ready_position else { return };
    watch.reserve(space, name, at);
    let notice = key_reserved_notice(space, name, at);
    space.state_mut().wakeups.push((wakeup_token(name), notice));
    if watch.stops_waiting_on_reserve(space, at) {
        suspend_watcher(space, name, waiter);
    }
}

/// Stops serving a client blocked across groups. It keeps its positions in the wait queues, but is skipped.
pub(super) fn suspend_watcher(space: &mut Keyspace<'_>, name: &[u8], watcher: Waiter) {
    space.record_cursor(name).put_keep_ttl(&Waiter { lease_end: 0, ..watcher }.encode());
}

impl<'a> BlockedCommand<'a> {
    fn parse(space: &Keyspace<'_>, start: u64, command: &'a [&'a [u8]]) -> Option<Self> {
        let call = Call::from_args(space, command);
        let command =
            call.command.filter(|it| it.has(Flags::BLOCKING) && it.arity_ok(call.args.len()))?;
        let kind = match command.id {
            Id::SortedSet(_) => Kind::SortedSet,
            Id::Stream(_) => Kind::Stream,
            _ => Kind::List,
        };
        Some(Self { start, call, kind, keys: Args { command, all: call.args }.keys().collect() })
    }

    /// Returns whether the blocking command consumes elements, so that its key must be reserved for it alone.
    fn consumes(&self) -> bool {
        !self.call.is_read_only()
    }

    /// Returns whether the client stops waiting on its other keys once key `at` is reserved for it. A pop prefers keys
    /// listed earlier, so it must stay eligible for those.
    fn stops_waiting_on_reserve(&self, space: &Keyspace<'_>, at: usize) -> bool {
        self.consumes() && (at == 0 || self.kind == Kind::Stream || !space.rules().serves_guests())
    }

    /// Returns whether the ID for stream `at` is still `$`, because the gateway has not resolved it to an entry ID yet.
    fn awaits_any_entry(&self, at: usize) -> bool {
        !self.consumes() && self.call.args[self.call.args.len() - self.keys.len() + at] == b"$"
    }

    /// Returns whether key `at` has an element or stream entry for the command.
    fn is_ready(&self, space: &mut Keyspace<'_>, at: usize) -> bool {
        space.in_scope(Slot::of_key(self.keys[at]), self.call.scope, |space| match self.kind {
            Kind::Stream => self.has_entries(space, at),
            kind => space.collection(self.keys[at], kind).is_ok_and(|it| !it.is_empty()),
        })
    }

    /// Fails if one of the command's keys is locked. Reservations for clients that blocked later do not count.
    fn check_key_locks(&self, space: &mut Keyspace<'_>) -> Outcome {
        space.key_usage.lock_requester.priority = Some(self.start);
        self.keys.iter().try_for_each(|key| {
            space.in_scope(Slot::of_key(key), self.call.scope, |it| {
                it.check_key_lock(key, LockMode::Shared)
            })
        })
    }

    fn reserve(&self, space: &mut Keyspace<'_>, name: &[u8], at: usize) {
        let key = DatabaseKey { database: self.call.scope.database, key: self.keys[at] };
        reservations::reserve_key(space, name, self.start, key, LockMode::new(!self.consumes()));
        if self.kind != Kind::Stream && space.rules().serves_guests() {
            let DatabaseKey { database, key } = key;
            let queue_id = queue_id_of(self.kind, database, key);
            let paused = PausedWaitQueue { queue_id, database, key: key.to_vec() };
            space.state_mut().paused_wait_queues.insert(paused);
        }
    }

    /// Tries the command on one stream and rolls it back. A deleted consumer group also counts as ready.
    fn has_entries(&self, space: &mut Keyspace<'_>, at: usize) -> bool {
        let (options, streams) =
            self.call.args.split_at(self.call.args.len() - 2 * self.keys.len());
        let args = [options, &[streams[at], streams[self.keys.len() + at]]].concat();
        let (savepoint, mut reply) = (space.state_mut().savepoint(), space.inner_reply(Vec::new()));
        let before =
            (std::mem::take(&mut space.ready_keys), space.adds_data, space.state().lookups.get());
        (space.wait_attempt, space.stream_positions) = (WaitAttempt::Retry, Vec::new());
        let ready_in_ms = space.unblocks_in_ms.take();
        let exempt = KeyUsage::new(LockBehavior::Exempt);
        let (outcome, _) = space.with_key_usage(exempt, |space| space.call(&args, &mut reply));
        space.state_mut().roll_back(savepoint);
        space.unblocks_in_ms = space.unblocks_in_ms.into_iter().chain(ready_in_ms).min();
        (space.ready_keys, space.adds_data) = (before.0, before.1);
        space.state().lookups.set(before.2);
        match outcome {
            Err(Failure::WouldBlock(_)) => false,
            Err(Failure::Error(_)) => self.consumes(),
            _ => true,
        }
    }
}

pub(super) fn can_join_txn(name: &[u8]) -> bool {
    name.ends_with(JOINABLE_ID_SUFFIX.as_bytes())
}

/// Encodes the message that tells a client blocked across groups that its key at `position` is reserved for it.
fn key_reserved_notice(space: &Keyspace<'_>, name: &[u8], position: usize) -> Vec<u8> {
    let can_share = space.rules().serves_guests() && can_join_txn(name);
    let head = if can_share { FIRST_WAITER_PREFIX } else { KEY_READY_PREFIX };
    [head, format!("{position}\r\n").as_bytes()].concat()
}
