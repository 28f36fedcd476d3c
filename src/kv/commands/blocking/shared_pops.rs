//! *Guests*: clients blocked across groups that are served by the transaction of the first client in their wait queue.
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
//! A guest only saves round trips. Whenever it cannot be served it is dismissed, and its watcher has the next turn.

use std::collections::BTreeSet;

use sunstar_base::Slot;
use sunstar_base::call::arguments_of;
use sunstar_base::scope::Scope;
use sunstar_commands::{Flags, Id};
use sunstar_store::collection::Kind;
use sunstar_txn::guests::JoinTxnRequest;

use super::push_back::{capture_pop_origin, reply_strings};
use super::reservations::{self, owner_id};
use super::wait_queues::{
    deliver_reply, dequeue, enqueue_before, ensure_queue_capacity, waiter_at_rank,
};
use super::watchers::{is_cross_group_waiter, suspend_watcher};
use crate::calls::call::Call;
use crate::calls::failure::SYNTAX;
use crate::calls::keyspace::DatabaseKey;
use crate::calls::wait::{WaitAttempt, queue_id_of};
use crate::calls::{Keyspace, Outcome, Reply};
use crate::planted::{PlantedBug, is_planted};
use crate::state::waiters::{Waiter, waiter_record_name};

/// The limit on other blocked clients that one transaction serves. The transaction's first attempt assumes that every
/// pop succeeds, so each failed pop wastes up to this many others.
const EXTRA_WAITERS_MAX: usize = 128;

/// The total reply size at which a transaction stops popping for further blocked clients. It is limited because the
/// transaction's requests carry the moved elements.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The most keys that a transaction checks for emptiness because blocked clients list them before the popped key. A
/// single client may exceed this limit.
const PRECEDING_KEYS_MAX: usize = 256;

/// A blocking command that takes elements from a list or a sorted set.
struct BlockingPop<'a> {
    kind: Kind,
    database: u8,
    /// The last key that the command may pop from, and the keys listed before it.
    source: &'a [u8],
    preceding_keys: Vec<&'a [u8]>,
    destination: Option<&'a [u8]>,
}

/// The progress of a transaction that serves further clients blocked on the key that it popped from.
struct MultiClientPop<'a> {
    /// The pop of the client that started the transaction.
    initiator_pop: BlockingPop<'a>,
    /// The keys that the transaction has found to hold nothing to pop.
    empty_keys: BTreeSet<Vec<u8>>,
    /// The lock owner ID of the client that started the transaction.
    lock_owner: u64,
    served_count: usize,
    reply_bytes: usize,
}

/// Queues a client to share another client's transaction, just ahead of its existing queue entry, and returns the
/// queue's ID. `None` if the key is not reserved for another client, or the existing entry is gone.
pub(super) fn enqueue_to_join_txn(
    space: &mut Keyspace<'_>,
    name: &[u8],
    join_info: &[u8],
    command: &[&[u8]],
) -> Outcome<Option<u64>> {
    let (JoinTxnRequest { wait_record: (slot, id), .. }, pop) = JoinTxnRequest::read(join_info)
        .zip(BlockingPop::parse(space, command))
        .filter(|(_, pop)| pop.preceding_keys.is_empty() && Slot::of_key(pop.source) == space.slot)
        .ok_or(SYNTAX)?;
    let (queue_id, watcher) = (pop.queue_id(), waiter_record_name(id));
    let source = DatabaseKey { database: pop.database, key: pop.source };
    if !reservations::is_reserved_exclusively(space, pop.source)
        || reservations::is_reserved(space, &watcher, source)
    {
        return Ok(None);
    }
    ensure_queue_capacity(space, &[queue_id])?;
    Ok(enqueue_before(space, name, queue_id, slot, &watcher).then_some(queue_id))
}

/// Answers a blocked client that still waits to share another client's transaction. Runs its pop if that needs no other
/// key, and otherwise replies null.
pub(super) fn serve_or_reply_null(space: &mut Keyspace<'_>, name: &[u8], joiner: Waiter) {
    let command = arguments_of(&joiner.call).unwrap_or_default();
    let is_alone = JoinTxnRequest::read(&joiner.txn_join_info)
        .is_some_and(|join_info| join_info.keys_before_ready.is_empty())
        && BlockingPop::parse(space, &command).is_some_and(|pop| pop.destination.is_none())
        && !space.tables().is_slot_locked(space.slot);
    let served = is_alone.then(|| run_pop(space, &joiner, &command).ok()).flatten();
    let reply = served.unwrap_or_else(|| {
        let mut nothing = space.new_waiter_reply(Vec::new());
        nothing.null_array();
        nothing.into_bytes()
    });
    deliver_reply(space, name, joiner, reply);
}

/// Runs the pop of blocked client `id`, releases the key reserved for it, and serves the clients queued behind it.
pub(crate) fn pop_and_serve_waiters(
    space: &mut Keyspace<'_>,
    id: &[u8],
    command: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let (initiator_pop, start) = (BlockingPop::parse(space, command).ok_or(SYNTAX)?, reply.len());
    space.call(command, reply)?;
    // When the gateway only predicts the call's requests, on an empty keyspace, there are no blocked clients to serve.
    if Slot::of_key(initiator_pop.source) != space.slot {
        return Ok(());
    }
    reservations::release(space, &waiter_record_name(id), [space.slot]);
    // Treat the keys that the pop skipped as empty, because querying them again would cost another round trip.
    let has_passed = !initiator_pop.preceding_keys.is_empty()
        && reply_strings(&reply.bytes_from(start)).first() == Some(&initiator_pop.source);
    let passed_keys = initiator_pop.preceding_keys.iter().filter(|_| has_passed);
    let empty_keys = passed_keys.map(|key| key.to_vec()).collect();
    let scope = Scope::of(initiator_pop.database);
    let lock_owner = owner_id(&waiter_record_name(id));
    let progress =
        MultiClientPop { initiator_pop, empty_keys, lock_owner, served_count: 0, reply_bytes: 0 };
    space.in_scope(space.slot, scope, |space| progress.serve_wait_queue(space))
}

impl MultiClientPop<'_> {
    /// Pops for the key's blocked clients in order. Stops at the first one that cannot share this transaction, which is
    /// handled when the call ends.
    fn serve_wait_queue(mut self, space: &mut Keyspace<'_>) -> Outcome {
        let (key, queue_id, mut rank) =
            (self.initiator_pop.source, self.initiator_pop.queue_id(), 0);
        while self.served_count < EXTRA_WAITERS_MAX
            && self.reply_bytes < REPLY_BYTES_MAX
            && space.collection(key, self.initiator_pop.kind).is_ok_and(|it| !it.is_empty())
            && !reservations::is_reserved_exclusively(space, key)
            && let Some((slot, name, waiter)) = waiter_at_rank(space, queue_id, rank)
        {
            let Some(waiter) = waiter.filter(|it| it.has_lease(space.tables(), slot)) else {
                rank += 1;
                continue;
            };
            if owner_id(&name) == self.lock_owner {
                space.in_scope(slot, space.scope, |space| suspend_watcher(space, &name, waiter));
                rank += 1;
                continue;
            }
            if slot != space.slot {
                break;
            }
            let savepoint = space.state_mut().savepoint();
            match self.serve_waiter(space, &name, waiter) {
                Ok(true) => {}
                Ok(false) => break,
                Err(failure) if failure.is_limit_error() => return Err(failure),
                // Undo only this waiter's pop, so that served clients keep their replies. The waiter sees the error
                // when it retries.
                Err(_) => {
                    space.state_mut().roll_back(savepoint);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Serves a blocked client if it has joined this transaction or needs only this key. Returns whether it was served.
    fn serve_waiter(
        &mut self,
        space: &mut Keyspace<'_>,
        name: &[u8],
        waiter: Waiter,
    ) -> Outcome<bool> {
        let command = arguments_of(&waiter.call).filter(|_| !is_cross_group_waiter(&waiter));
        let Some(command) = command.as_deref() else { return Ok(false) };
        let Some(pop) = BlockingPop::parse(space, command) else { return Ok(false) };
        let join_request = JoinTxnRequest::read(&waiter.txn_join_info);
        let earlier = join_request.map(|it| it.keys_before_ready).unwrap_or_default();
        if (pop.source, pop.database) != (self.initiator_pop.source, self.initiator_pop.database)
            || !pop.preceding_keys.is_empty()
            || pop.destination.is_some() && !waiter.has_joined_transaction()
            || !self.are_empty(space, &earlier)?
        {
            return Ok(false);
        }
        self.served_count += 1;
        let serial = u32::try_from(self.served_count).expect("there are few");
        let popped_from = capture_pop_origin(space, pop.source, pop.queue_id(), serial);
        let reply = run_pop(space, &waiter, command)?;
        self.reply_bytes += reply.len();
        if let Some(destination) = pop.destination {
            self.empty_keys.remove(destination);
        }
        deliver_reply(space, name, Waiter { popped_from, ..waiter }, reply);
        Ok(true)
    }

    /// Returns whether none of `keys` has an element to pop. The transaction locks each key and queries it only once.
    fn are_empty(&mut self, space: &mut Keyspace<'_>, keys: &[&[u8]]) -> Outcome<bool> {
        let filled: &[u8] =
            if self.initiator_pop.kind == Kind::List { b"+list\r\n" } else { b"+zset\r\n" };
        let is_full = self.empty_keys.len() >= PRECEDING_KEYS_MAX;
        for &key in keys {
            if self.empty_keys.contains(key) || is_planted(PlantedBug::GuestSkipsEarlierKeys) {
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
            self.empty_keys.insert(key.to_vec());
        }
        Ok(true)
    }
}

/// Runs a blocked client's pop and returns the reply. A client that joined this transaction is queued twice, so its
/// original wait queue entry is removed too.
fn run_pop(space: &mut Keyspace<'_>, waiter: &Waiter, command: &[&[u8]]) -> Outcome<Vec<u8>> {
    let mut reply = space.new_waiter_reply(Vec::new());
    space.wait_attempt = WaitAttempt::TimedOut;
    space.call(command, &mut reply)?;
    if let Some(JoinTxnRequest { wait_record: (slot, id), .. }) =
        JoinTxnRequest::read(&waiter.txn_join_info)
    {
        space.in_scope(slot, space.scope, |space| {
            dequeue(space, &waiter_record_name(id), &waiter.queues);
        });
    }
    Ok(reply.into_bytes())
}

impl<'a> BlockingPop<'a> {
    fn parse(space: &Keyspace<'_>, command: &'a [&'a [u8]]) -> Option<Self> {
        let call = Call::from_args(space, command);
        let id =
            call.command.filter(|it| it.has(Flags::BLOCKING) && it.arity_ok(call.args.len()))?.id;
        let kind = match id {
            Id::List(_) => Kind::List,
            Id::SortedSet(_) => Kind::SortedSet,
            _ => return None,
        };
        let mut preceding_keys: Vec<_> = call.keys().collect();
        let destination = preceding_keys.pop_if(|_| matches!(id, Id::BLMOVE | Id::BRPOPLPUSH));
        let (database, source) = (call.scope.database, preceding_keys.pop()?);
        Some(Self { kind, database, source, preceding_keys, destination })
    }

    fn queue_id(&self) -> u64 {
        queue_id_of(self.kind, self.database, self.source)
    }
}
