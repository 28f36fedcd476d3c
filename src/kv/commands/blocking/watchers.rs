//! A client whose keys are in several groups has a *watcher* in each, which stands in the keys' lines like any waiter.
//!
//! A watcher cannot be served in its group, or two groups could each pop for it. So when its turn comes the key is reserved,
//! and its gateway runs the whole command.

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, call_of};
use sunstar_commands::{Flags, Id};
use sunstar_store::collection::Kind;
use sunstar_store::indexes::LockMode;
use sunstar_txn::encoding::{take_argument, take_word};
use sunstar_txn::guests::{FIRST, SOCIABLE};
use sunstar_txn::locks::{LOCKS, Notice, READY};

use super::lines::{forget, line_of_slot, make_room, next_renewal, stand};
use super::records::{ID_MAX, place_of};
use super::reservations;
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::keyspace::{DatabaseKey, Keyspace};
use crate::calls::reply::Reply;
use crate::calls::usage::{Role, Usage};
use crate::calls::wait::{Attempt, line_of};
use crate::calls::{Args, Outcome};
use crate::planted::{PlantedBug, is_planted};
use crate::state::waiters::{StoppedLine, Waiter, name_of, token_of};

/// A blocking command on those of a client's keys that are in this group.
struct Watch<'a> {
    /// When the client began to wait.
    since: u64,
    call: Call<'a>,
    kind: Kind,
    keys: Vec<&'a [u8]>,
}

/// `LOCKS WATCH`: begins or renews a watcher. Returns the position of a key that is now reserved for it.
///
/// The call that `is_last` waits for locks, because a transaction may have committed a push before the client's timeout.
pub(crate) fn watch(
    space: &mut Keyspace<'_>,
    id: &[u8],
    since: u64,
    is_last: bool,
    command: &[&[u8]],
) -> Result<Option<usize>, Failure> {
    let watch =
        Watch::read(space, since, command).filter(|_| id.len() <= ID_MAX).ok_or(MALFORMED)?;
    let (name, slots) = (name_of(id), watch.keys.iter().map(|key| Slot::of_key(key)));
    let own = watch.keys.iter().map(|key| line_of(watch.kind, watch.call.scope.database, key));
    let mut lines: Vec<_> = own.chain(slots.clone().map(line_of_slot)).collect();
    lines.dedup();
    slots.clone().try_for_each(|slot| space.check_served(slot))?;
    if space.record(&name).is_none() {
        make_room(space, &lines)?;
    }
    if space.tables().has_locks() {
        reservations::release(space, &name, slots);
    }
    let ready = (0..watch.keys.len())
        .find(|&at| !reservations::is_taken(space, watch.keys[at]) && watch.is_ready(space, at));
    if let Some(at) = ready {
        watch.reserve(space, &name, at);
    } else if is_last {
        watch.use_keys(space)?;
    }
    let call = [call_of([LOCKS, &since.to_le_bytes()]), call_of(command)].concat();
    let deadline = if ready.is_some_and(|at| watch.is_content(space, at)) { 0 } else { u64::MAX };
    stand(space, &name, &mut Waiter { deadline, lines, call, ..Waiter::default() });
    Ok(ready)
}

/// Writes the answer to `LOCKS WATCH`, whose client waits for `left_ms` more milliseconds.
pub(crate) fn answer_watcher(
    space: &Keyspace<'_>,
    id: &[u8],
    left_ms: u64,
    ready: Option<usize>,
    reply: &mut Reply,
) {
    let pause_ms = left_ms.min(next_renewal(space.now_ms()) - space.now_ms());
    let pause_ms = pause_ms.min(space.ready_in_ms.unwrap_or(u64::MAX));
    reply.encoded(&match ready {
        Some(position) => ready_at(space, id, position),
        None => Notice { token: token_of(&name_of(id)), pause_ms }.encode(),
    });
}

/// `LOCKS UNWATCH`: removes a watcher, and releases its reserved keys.
pub(crate) fn unwatch(space: &mut Keyspace<'_>, id: &[u8]) {
    let name = name_of(id);
    let Some(waiter) = Waiter::find(space.tables(), space.slot, &name).filter(is_watcher) else {
        return;
    };
    forget(space, &name, &waiter);
    if space.tables().has_locks() && !is_planted(PlantedBug::ReservationLeftBehind) {
        reservations::release(space, &name, waiter.lines.iter().map(|&line| place_of(line).0));
    }
}

pub(super) fn is_watcher(waiter: &Waiter) -> bool {
    take_argument(&mut &waiter.call[..]) == Some(LOCKS)
}

/// Wakes a watcher that is first in the line of a key which has been written. It keeps its place, in case its command finds nothing.
pub(super) fn wake(space: &mut Keyspace<'_>, name: &[u8], waiter: Waiter, ready: DatabaseKey<'_>) {
    if reservations::is_reserved(space, name, ready) {
        return;
    }
    let args = arguments_of(&waiter.call).unwrap_or_default();
    let [_, mut since, ref command @ ..] = args[..] else { return };
    let Some(watch) = take_word(&mut since).and_then(|since| Watch::read(space, since, command))
    else {
        return;
    };
    let mut positions = (0..watch.keys.len()).filter(|&at| watch.keys[at] == ready.key);
    let Some(at) = positions.find(|&at| watch.awaits_any_entry(at) || watch.is_ready(space, at))
    else {
        return;
    };
    watch.reserve(space, name, at);
    let notice = ready_at(space, name, at);
    space.state_mut().served.push((token_of(name), notice));
    if watch.is_content(space, at) {
        end_lease(space, name, waiter);
    }
}

/// Has all lines pass over a watcher of this slot, which keeps its places.
pub(super) fn end_lease(space: &mut Keyspace<'_>, name: &[u8], watcher: Waiter) {
    space.record_cursor(name).put_keeping(&Waiter { lease: 0, ..watcher }.encode());
}

impl<'a> Watch<'a> {
    fn read(space: &Keyspace<'_>, since: u64, command: &'a [&'a [u8]]) -> Option<Self> {
        let call = Call::resolve(space, command);
        let command =
            call.command.filter(|it| it.has(Flags::BLOCKING) && it.accepts(call.args.len()))?;
        let kind = match command.id {
            Id::SortedSet(_) => Kind::SortedSet,
            Id::Stream(_) => Kind::Stream,
            _ => Kind::List,
        };
        Some(Self { since, call, kind, keys: Args { command, all: call.args }.keys().collect() })
    }

    /// Whether the command removes what it finds. It then needs the key to itself.
    fn takes(&self) -> bool {
        !self.call.reads()
    }

    /// Whether the lease ends once the key at this position is reserved. One key is enough, but the command would prefer an
    /// earlier one, whose line must not pass over it meanwhile.
    fn is_content(&self, space: &Keyspace<'_>, at: usize) -> bool {
        self.takes() && (at == 0 || self.kind == Kind::Stream || !space.rules().serves_guests())
    }

    /// Whether the command still has `$` for this stream, because its gateway has not yet found out which ID that means.
    fn awaits_any_entry(&self, at: usize) -> bool {
        !self.takes() && self.call.args[self.call.args.len() - self.keys.len() + at] == b"$"
    }

    /// Whether the key at this position has something for the command.
    fn is_ready(&self, space: &mut Keyspace<'_>, at: usize) -> bool {
        space.within(Slot::of_key(self.keys[at]), self.call.scope, |space| match self.kind {
            Kind::Stream => self.has_entries(space, at),
            kind => space.collection(self.keys[at], kind).is_ok_and(|it| !it.is_empty()),
        })
    }

    /// Fails if a key is locked, other than for a younger waiter.
    fn use_keys(&self, space: &mut Keyspace<'_>) -> Outcome {
        space.usage.locker.seniority = Some(self.since);
        self.keys.iter().try_for_each(|key| {
            space.within(Slot::of_key(key), self.call.scope, |it| it.use_key(key, LockMode::Shared))
        })
    }

    fn reserve(&self, space: &mut Keyspace<'_>, name: &[u8], at: usize) {
        let key = DatabaseKey { database: self.call.scope.database, key: self.keys[at] };
        reservations::reserve(space, name, self.since, key, LockMode::of(!self.takes()));
        if self.kind != Kind::Stream && space.rules().serves_guests() {
            let DatabaseKey { database, key } = key;
            let line = line_of(self.kind, database, key);
            let stopped = StoppedLine { line, database, key: key.to_vec() };
            space.state_mut().stopped_lines.insert(stopped);
        }
    }

    /// Tries the command on one stream, and undoes that. A consumer is woken by the loss of its group too.
    fn has_entries(&self, space: &mut Keyspace<'_>, at: usize) -> bool {
        let (options, streams) =
            self.call.args.split_at(self.call.args.len() - 2 * self.keys.len());
        let args = [options, &[streams[at], streams[self.keys.len() + at]]].concat();
        let (savepoint, mut reply) = (space.state_mut().savepoint(), space.inner_reply(Vec::new()));
        let before =
            (std::mem::take(&mut space.created), space.brings_data, space.state().lookups.get());
        (space.attempt, space.positions) = (Attempt::Again, Vec::new());
        let ready_in_ms = space.ready_in_ms.take();
        let (outcome, _) =
            space.using(Usage::new(Role::Exempt), |space| space.call(&args, &mut reply));
        space.state_mut().roll_back(savepoint);
        space.ready_in_ms = space.ready_in_ms.into_iter().chain(ready_in_ms).min();
        (space.created, space.brings_data) = (before.0, before.1);
        space.state().lookups.set(before.2);
        match outcome {
            Err(Failure::WouldBlock(_)) => false,
            Err(Failure::Error(_)) => self.takes(),
            _ => true,
        }
    }
}

/// Whether the watcher of this name or ID is of a client that can be a guest, and can serve guests.
pub(super) fn is_sociable(name: &[u8]) -> bool {
    name.ends_with(SOCIABLE.as_bytes())
}

/// The notice for the watcher of this name or ID that the key at `position` is reserved for it.
fn ready_at(space: &Keyspace<'_>, name: &[u8], position: usize) -> Vec<u8> {
    let head = if space.rules().serves_guests() && is_sociable(name) { FIRST } else { READY };
    [head, format!("{position}\r\n").as_bytes()].concat()
}
