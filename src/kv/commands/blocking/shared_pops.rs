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

use super::absent_waiters::is_absent;
use super::push_back::capture_popped_key_state;
use super::reservations::{self, owner_id};
use super::wait_queues::{
    deliver_reply, dequeue, enqueue_before, ensure_queue_capacity, has_cross_group_waiters,
    suspend, waiter_at_rank, waiters,
};
use super::watchers::{is_cross_group_waiter, waiter_can_join_txn};
use crate::calls::call::Call;
use crate::calls::failure::SYNTAX;
use crate::calls::keyspace::DatabaseKey;
use crate::calls::reply_parsing::strings_in_reply;
use crate::calls::wait::{WaitAttempt, queue_id_of};
use crate::calls::{Keyspace, Outcome, Reply};
use crate::state::waiters::{Waiter, waiter_record_name};

/// The most additional blocked clients that one client's cross-group pop also pops for. Its first attempt assumes that
/// all pops succeed, so one failed pop can waste the work done for all the others.
const EXTRA_WAITERS_PER_TXN_MAX: usize = 128;

/// The total reply size at which a transaction stops popping for further blocked clients. It is limited because the
/// transaction's requests carry the moved elements.
const TOTAL_REPLY_BYTES_MAX: usize = 1 << 20;

/// The most keys that a transaction checks when it pops for several blocked clients: `BLPOP a b` may pop `b` only if
/// `a` is empty. A single client may exceed this limit.
const PRECEDING_KEYS_MAX: usize = 256;

/// A blocking command that takes elements from a list or a sorted set.
struct BlockingPop<'a> {
    kind: Kind,
    database: u8,
    /// The last key that the blocked command may pop from. `preceding_keys` has the keys listed before it.
    source: &'a [u8],
    preceding_keys: Vec<&'a [u8]>,
    destination: Option<&'a [u8]>,
}

/// The state of a transaction that pops for one blocked client, and then for others blocked on the same key.
struct MultiClientPop<'a> {
    /// The pop of the client that started the transaction.
    first_client_pop: BlockingPop<'a>,
    /// The keys that the transaction has found to hold nothing to pop.
    empty_keys: BTreeSet<Vec<u8>>,
    /// The lock owner ID of the client that started the transaction.
    lock_owner: u64,
    served_count: usize,
    reply_bytes: usize,
}

/// Lets a blocked client be served by the transaction of the first client waiting for the key. Adds an entry just ahead
/// of the client's existing one in the key's wait queue, and returns the queue's ID. `None` if the key is not reserved
/// for another client, or the existing entry is gone.
pub(super) fn enqueue_to_join_txn(
    space: &mut Keyspace<'_>,
    name: &[u8],
    join_info: &[u8],
    command: &[&[u8]],
) -> Outcome<Option<u64>> {
    let (slot, id) = JoinTxnRequest::read(join_info).ok_or(SYNTAX)?.waiter_slot_and_id;
    let pop = BlockingPop::parse(space, command).ok_or(SYNTAX)?;
    if !pop.preceding_keys.is_empty() || Slot::of_key(pop.source) != space.slot {
        return Err(SYNTAX);
    }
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

/// Stops serving the guests that are left in the queue of a key which has just been filled. Their joining proves only that
/// they lived after an earlier push. Their watchers keep their turns.
pub(super) fn suspend_earlier_guests(space: &mut Keyspace<'_>, queue_id: u64) {
    let may_have_guests = has_cross_group_waiters(space.tables(), space.slot)
        || space.state().presence.sender.is_none();
    if !may_have_guests || !space.rules().reserves_for_waiters() {
        return;
    }
    let others = waiters(space.tables(), queue_id, |name| !waiter_can_join_txn(name));
    for (slot, name, guest) in others.into_iter().filter(|it| it.2.has_joined_txn()) {
        space.in_scope(slot, space.scope, |space| suspend(space, &name, guest));
    }
}

/// Ends the wait of a blocked client that asked to be served by another client's cross-group pop, but was not. Runs its
/// pop directly if that needs no other key, and otherwise replies null.
pub(super) fn serve_or_reply_null(space: &mut Keyspace<'_>, name: &[u8], joiner: Waiter) {
    let command = arguments_of(&joiner.call).unwrap_or_default();
    let is_alone = JoinTxnRequest::read(&joiner.encoded_join_txn_request)
        .is_some_and(|join_info| join_info.keys_before_ready_key.is_empty())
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
    let first_client_pop = BlockingPop::parse(space, command).ok_or(SYNTAX)?;
    let start = reply.len();
    reservations::note_last_writes(space, &waiter_record_name(id), &[space.slot]);
    space.run_command(command, reply)?;
    // The slots differ in the gateway's dry run on an empty keyspace, where there are no blocked clients to serve.
    if Slot::of_key(first_client_pop.source) != space.slot {
        return Ok(());
    }
    reservations::release_reserved_keys(space, &waiter_record_name(id), [space.slot]);
    // A pop uses the first non-empty key, so those listed before it are empty. Remembering that saves a round trip.
    let has_passed = !first_client_pop.preceding_keys.is_empty()
        && strings_in_reply(&reply.bytes_from(start)).first() == Some(&first_client_pop.source);
    let passed_keys = first_client_pop.preceding_keys.iter().filter(|_| has_passed);
    let empty_keys = passed_keys.map(|key| key.to_vec()).collect();
    let scope = Scope::of(first_client_pop.database);
    let progress = MultiClientPop {
        first_client_pop,
        empty_keys,
        lock_owner: owner_id(&waiter_record_name(id)),
        served_count: 0,
        reply_bytes: 0,
    };
    space.in_scope(space.slot, scope, |space| progress.serve_wait_queue(space))
}

impl MultiClientPop<'_> {
    /// Pops for the key's blocked clients in order. Stops at the first one that cannot share this transaction, which is
    /// handled when the call ends.
    fn serve_wait_queue(mut self, space: &mut Keyspace<'_>) -> Outcome {
        let (key, queue_id, mut rank) =
            (self.first_client_pop.source, self.first_client_pop.queue_id(), 0);
        while self.served_count < EXTRA_WAITERS_PER_TXN_MAX
            && self.reply_bytes < TOTAL_REPLY_BYTES_MAX
            && space
                .collection_or_empty(key, self.first_client_pop.kind)
                .is_ok_and(|it| !it.is_empty())
            && !reservations::is_reserved_exclusively(space, key)
            && let Some((slot, name, waiter)) = waiter_at_rank(space, queue_id, rank)
        {
            let Some(waiter) = waiter.filter(|it| it.has_valid_lease(space.tables(), slot)) else {
                rank += 1;
                continue;
            };
            if owner_id(&name) == self.lock_owner {
                space.in_scope(slot, space.scope, |space| suspend(space, &name, waiter));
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

    /// Pops for another blocked client if it joined this transaction or needs only this key. Returns whether it did.
    fn serve_waiter(
        &mut self,
        space: &mut Keyspace<'_>,
        name: &[u8],
        waiter: Waiter,
    ) -> Outcome<bool> {
        let command = arguments_of(&waiter.call).filter(|_| !is_cross_group_waiter(&waiter));
        let Some(command) = command.as_deref() else { return Ok(false) };
        let Some(pop) = BlockingPop::parse(space, command) else { return Ok(false) };
        let join_request = JoinTxnRequest::read(&waiter.encoded_join_txn_request);
        let earlier = join_request.map_or_default(|it| it.keys_before_ready_key);
        if (pop.source, pop.database)
            != (self.first_client_pop.source, self.first_client_pop.database)
            || !pop.preceding_keys.is_empty()
            || !waiter.has_joined_txn()
                && (pop.destination.is_some()
                    || is_absent(
                        space,
                        &waiter,
                        DatabaseKey { database: pop.database, key: pop.source },
                    ))
            || !self.are_empty(space, &earlier)?
        {
            return Ok(false);
        }
        self.served_count += 1;
        let serial = u32::try_from(self.served_count).expect("there are few");
        let popped_key_state = capture_popped_key_state(space, pop.source, pop.queue_id(), serial);
        let reply = run_pop(space, &waiter, command)?;
        self.reply_bytes += reply.len();
        if let Some(destination) = pop.destination {
            self.empty_keys.remove(destination);
        }
        deliver_reply(space, name, Waiter { popped_key_state, ..waiter }, reply);
        Ok(true)
    }

    /// Returns whether none of `keys` has an element to pop. A key found empty stays locked, so it is not rechecked.
    fn are_empty(&mut self, space: &mut Keyspace<'_>, keys: &[&[u8]]) -> Outcome<bool> {
        let filled: &[u8] =
            if self.first_client_pop.kind == Kind::List { b"+list\r\n" } else { b"+zset\r\n" };
        let is_full = self.empty_keys.len() >= PRECEDING_KEYS_MAX;
        for &key in keys {
            if self.empty_keys.contains(key) {
                continue;
            }
            if is_full {
                return Ok(false);
            }
            let mut reply = space.new_nested_reply(Vec::new());
            space.run_command(&[b"TYPE", key], &mut reply)?;
            if reply.into_bytes() == filled {
                return Ok(false);
            }
            self.empty_keys.insert(key.to_vec());
        }
        Ok(true)
    }
}

/// Runs a blocked client's pop and returns the reply. A client whose pop runs in another client's transaction has a
/// second wait queue entry, from when it first blocked, which is removed too.
fn run_pop(space: &mut Keyspace<'_>, waiter: &Waiter, command: &[&[u8]]) -> Outcome<Vec<u8>> {
    let mut reply = space.new_waiter_reply(Vec::new());
    space.wait_attempt = WaitAttempt::TimedOut;
    space.run_command(command, &mut reply)?;
    if let Some(JoinTxnRequest { waiter_slot_and_id: (slot, id), .. }) =
        JoinTxnRequest::read(&waiter.encoded_join_txn_request)
    {
        space.in_scope(slot, space.scope, |space| {
            dequeue(space, &waiter_record_name(id), &waiter.queue_ids);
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
