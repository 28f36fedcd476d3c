//! Clients that wait across groups, and are served by the transaction of the first one in their line.
//!
//! ```text
//! RPUSH b x y z ─▶ b is reserved for the first watcher, and the next two get `invitations`
//! BLOCK JOIN    ─▶ each of these becomes a guest: a waiter for b alone, right before its watcher
//! SERVE         ─▶ the first client's transaction pops x, and then y and z for the guests
//! ```
//!
//! A guest's gateway runs no other pop for it, so nobody is served twice. The transaction locks each guest's earlier keys, and
//! the destination of its move. So each pop takes effect at the commit, and is what the client's whole command would do then.
//!
//! A guest only saves rounds. Whenever it cannot be served it is dismissed, and its watcher has the next turn.

use std::collections::BTreeSet;

use sunstar_base::Slot;
use sunstar_base::call::arguments_of;
use sunstar_base::scope::Scope;
use sunstar_commands::{Flags, Id};
use sunstar_store::collection::Kind;
use sunstar_txn::guests::Seat;

use super::lines::{hand_reply, leave, make_room, stand_before, waiter_at};
use super::reservations::{self, owner_of};
use super::returns::{source_of, texts_of};
use super::watchers::{end_lease, is_watcher};
use crate::calls::Outcome;
use crate::calls::call::Call;
use crate::calls::failure::{Failure, SYNTAX};
use crate::calls::keyspace::{DatabaseKey, Keyspace};
use crate::calls::reply::Reply;
use crate::calls::wait::{Attempt, line_of};
use crate::planted::{PlantedBug, is_planted};
use crate::state::waiters::{Waiter, name_of};

/// The most guests that one transaction serves. Its first run guesses that all succeed, so each that fails wastes so many.
const GUESTS_MAX: usize = 128;

/// A transaction serves no further guest once the replies have this many bytes. A moved element travels in its requests.
const REPLIES_MAX: usize = 1 << 20;

/// The most keys that a transaction looks at for the sake of its guests, unless one guest has more.
const EARLIER_MAX: usize = 256;

/// A blocking command that takes elements from a list or a sorted set.
struct Pop<'a> {
    kind: Kind,
    database: u8,
    /// The last key that the command may take from, and those that it names before.
    source: &'a [u8],
    earlier: Vec<&'a [u8]>,
    destination: Option<&'a [u8]>,
}

/// What a transaction has done for the guests of one key so far.
struct Serving<'a> {
    /// The pop of the transaction's own client, whose source is that key.
    own: Pop<'a>,
    /// The keys in which the transaction has found no element for a pop of this kind.
    empty: BTreeSet<Vec<u8>>,
    /// The owner of the reservations of the transaction's own client.
    owner: u64,
    guests: usize,
    bytes: usize,
}

/// Gives a new guest the place before its watcher, and returns the line. `None` if the key is not reserved for somebody else,
/// or the watcher is gone: no transaction will serve the guest then.
pub(super) fn take_seat(
    space: &mut Keyspace<'_>,
    name: &[u8],
    seat: &[u8],
    command: &[&[u8]],
) -> Result<Option<u64>, Failure> {
    let (Seat { watcher: (slot, id), .. }, pop) = Seat::read(seat)
        .zip(Pop::read(space, command))
        .filter(|(_, pop)| pop.earlier.is_empty() && Slot::of_key(pop.source) == space.slot)
        .ok_or(SYNTAX)?;
    let (line, watcher) = (pop.line(), name_of(id));
    if !reservations::is_taken(space, pop.source)
        || reservations::is_reserved(
            space,
            &watcher,
            DatabaseKey { database: pop.database, key: pop.source },
        )
    {
        return Ok(None);
    }
    make_room(space, &[line])?;
    Ok(stand_before(space, name, line, slot, &watcher).then_some(line))
}

/// Ends the wait of a guest whose turn has come outside a transaction. Only one that needs no other key can be served.
pub(super) fn serve_or_dismiss(space: &mut Keyspace<'_>, name: &[u8], guest: Waiter) {
    let command = arguments_of(&guest.call).unwrap_or_default();
    let is_alone = Seat::read(&guest.seat).is_some_and(|seat| seat.earlier.is_empty())
        && Pop::read(space, &command).is_some_and(|pop| pop.destination.is_none())
        && !space.tables().is_slot_locked(space.slot);
    let served = is_alone.then(|| run(space, &guest, &command).ok()).flatten();
    let reply = served.unwrap_or_else(|| {
        let mut nothing = space.waiter_reply(Vec::new());
        nothing.null_array();
        nothing.into_bytes()
    });
    hand_reply(space, name, guest, reply);
}

/// `SERVE`: runs the pop of the client whose wait has this ID, releases its reservation, and serves those behind it in the line.
pub(crate) fn serve_guests(
    space: &mut Keyspace<'_>,
    id: &[u8],
    command: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let (own, start) = (Pop::read(space, command).ok_or(SYNTAX)?, reply.len());
    space.call(command, reply)?;
    // A draft has no lines.
    if Slot::of_key(own.source) != space.slot {
        return Ok(());
    }
    reservations::release(space, &name_of(id), [space.slot]);
    // Asking again for the keys that the pop has passed over would cost a round, because the gateway's draft asks once.
    let has_passed =
        !own.earlier.is_empty() && texts_of(&reply.since(start)).first() == Some(&own.source);
    let empty = own.earlier.iter().filter(|_| has_passed).map(|key| key.to_vec()).collect();
    let scope = Scope::of(own.database);
    let serving = Serving { own, empty, owner: owner_of(&name_of(id)), guests: 0, bytes: 0 };
    space.within(space.slot, scope, |space| serving.run(space))
}

impl Serving<'_> {
    /// Serves the line up to the first waiter that needs a turn of its own. The end of the call gives it that.
    fn run(mut self, space: &mut Keyspace<'_>) -> Outcome {
        let (key, line, mut rank) = (self.own.source, self.own.line(), 0);
        while self.guests < GUESTS_MAX
            && self.bytes < REPLIES_MAX
            && space.collection(key, self.own.kind).is_ok_and(|it| !it.is_empty())
            && !reservations::is_taken(space, key)
            && let Some((slot, name, waiter)) = waiter_at(space, line, rank)
        {
            let Some(waiter) = waiter.filter(|it| it.has_lease(space.tables(), slot)) else {
                rank += 1;
                continue;
            };
            if owner_of(&name) == self.owner {
                space.within(slot, space.scope, |space| end_lease(space, &name, waiter));
                rank += 1;
                continue;
            }
            if slot != space.slot {
                break;
            }
            let savepoint = space.state_mut().savepoint();
            match self.serve(space, &name, waiter) {
                Ok(true) => {}
                Ok(false) => break,
                Err(failure) if failure.is_limit() => return Err(failure),
                // The error must not become the reply of a client that has popped. The guest gets it from a try of its own.
                Err(_) => {
                    space.state_mut().roll_back(savepoint);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Serves a guest, or a waiter of one group that pops from this key alone. Returns whether it has.
    fn serve(
        &mut self,
        space: &mut Keyspace<'_>,
        name: &[u8],
        waiter: Waiter,
    ) -> Result<bool, Failure> {
        let command = arguments_of(&waiter.call).filter(|_| !is_watcher(&waiter));
        let Some((pop, command)) =
            command.as_deref().and_then(|it| Some((Pop::read(space, it)?, it)))
        else {
            return Ok(false);
        };
        let earlier = Seat::read(&waiter.seat).map(|seat| seat.earlier).unwrap_or_default();
        if (pop.source, pop.database) != (self.own.source, self.own.database)
            || !pop.earlier.is_empty()
            || pop.destination.is_some() && !waiter.is_guest()
            || !self.are_empty(space, &earlier)?
        {
            return Ok(false);
        }
        self.guests += 1;
        let serial = u32::try_from(self.guests).expect("there are few");
        let source = source_of(space, pop.source, pop.line(), serial);
        let reply = run(space, &waiter, command)?;
        self.bytes += reply.len();
        if let Some(destination) = pop.destination {
            self.empty.remove(destination);
        }
        hand_reply(space, name, Waiter { source, ..waiter }, reply);
        Ok(true)
    }

    /// Whether a pop that has waited passes over all these keys. The transaction locks each, and asks for it only once.
    fn are_empty(&mut self, space: &mut Keyspace<'_>, keys: &[&[u8]]) -> Result<bool, Failure> {
        let filled: &[u8] = if self.own.kind == Kind::List { b"+list\r\n" } else { b"+zset\r\n" };
        let is_full = self.empty.len() >= EARLIER_MAX;
        for &key in keys {
            if self.empty.contains(key) || is_planted(PlantedBug::GuestSkipsEarlierKeys) {
                continue;
            }
            if is_full {
                return Ok(false);
            }
            let mut reply = space.inner_reply(Vec::new());
            space.call(&[b"TYPE", key], &mut reply)?;
            if reply.into_bytes() == filled {
                return Ok(false);
            }
            self.empty.insert(key.to_vec());
        }
        Ok(true)
    }
}

/// Runs the command of a waiter whose key has an element, and returns its reply. A guest's watcher loses its turn by that.
fn run(space: &mut Keyspace<'_>, waiter: &Waiter, command: &[&[u8]]) -> Result<Vec<u8>, Failure> {
    let mut reply = space.waiter_reply(Vec::new());
    space.attempt = Attempt::Last;
    space.call(command, &mut reply)?;
    if let Some(Seat { watcher: (slot, id), .. }) = Seat::read(&waiter.seat) {
        space.within(slot, space.scope, |space| leave(space, &name_of(id), &waiter.lines));
    }
    Ok(reply.into_bytes())
}

impl<'a> Pop<'a> {
    fn read(space: &Keyspace<'_>, command: &'a [&'a [u8]]) -> Option<Self> {
        let call = Call::resolve(space, command);
        let id =
            call.command.filter(|it| it.has(Flags::BLOCKING) && it.accepts(call.args.len()))?.id;
        let kind = match id {
            Id::List(_) => Kind::List,
            Id::SortedSet(_) => Kind::SortedSet,
            _ => return None,
        };
        let mut keys: Vec<_> = call.keys().collect();
        let destination = keys.pop_if(|_| matches!(id, Id::BLMOVE | Id::BRPOPLPUSH));
        let (database, source) = (call.scope.database, keys.pop()?);
        Some(Self { kind, database, source, earlier: keys, destination })
    }

    fn line(&self) -> u64 {
        line_of(self.kind, self.database, self.source)
    }
}
