//! Pushes back the elements that were popped for a disconnected client (`schema/collections.md`).
//!
//! The waiter's record holds the reply, so the call that deletes the record can put its elements back, and only once.
//! They are pushed by ordinary commands, so that events, watches and other waiters see them.

use sunstar_base::{Slot, decimal};
use sunstar_commands::Id;
use sunstar_store::collection::Kind;
use sunstar_store::encoding::content_hash;

use super::records::{RECORD_TTL_MS, locate_queue};
use crate::calls::arguments::{CollectionEnd, arg_eq};
use crate::calls::call::Call;
use crate::calls::failure::SYNTAX;
use crate::calls::reply_parsing::strings_in_reply;
use crate::calls::wait::queue_id_of;
use crate::calls::{Args, Keyspace, Outcome, Reply};
use crate::state::waiters::{PopOrder, PoppedKeyState, Waiter};

/// The most elements that keep their original order when they are pushed back onto one end of a list.
const ORDERED_PUSH_BACKS_MAX: usize = 1_024;

/// A list element that was pushed back after its client disconnected.
#[derive(Clone, Copy)]
struct PushedBackElement {
    popped_at: PopOrder,
    pushed_back_at: PopOrder,
    hash: u64,
}

/// Puts back popped elements that never reached their client, once the group no longer stores the pop's reply.
pub(super) fn push_back_popped(
    space: &mut Keyspace<'_>,
    command: &[&[u8]],
    reply: &mut Reply,
) -> Outcome {
    let call = Call::from_args(space, command);
    match call.id() {
        Some(Id::LPUSH | Id::RPUSH | Id::ZADD) => call.run(space, reply),
        _ => Err(SYNTAX),
    }
}

/// Pushes back the elements popped for a blocked client. Returns false and changes nothing if none was popped, the
/// command was exactly-once (`ONCE`), or the key has since changed its type or moved to another group.
pub(super) fn undo_pop(space: &mut Keyspace<'_>, command: &[&[u8]], waiter: &Waiter) -> bool {
    let Call { scope, args: all, command } = Call::from_args(space, command);
    let Some(command) = command else { return false };
    let (args, texts) = (Args { command, all }, strings_in_reply(&waiter.reply));
    let (key, end, elements) = match (args.id(), &texts[..]) {
        (Id::BLPOP | Id::BRPOP, [key, elements @ ..]) => {
            (*key, Some(CollectionEnd::from_is_last(args.id() == Id::BRPOP)), elements)
        }
        (Id::BLMPOP, [key, elements @ ..]) => {
            let keys = decimal::read(args[2]).and_then(|it| usize::try_from(it).ok());
            let side = keys.and_then(|keys| args.get(3 + keys));
            let is_right = side.is_some_and(|it| arg_eq(it, "RIGHT"));
            (*key, Some(CollectionEnd::from_is_last(is_right)), elements)
        }
        (Id::BZPOPMIN | Id::BZPOPMAX | Id::BZMPOP, [key, pairs @ ..]) => (*key, None, pairs),
        (Id::BLMOVE, [_]) => {
            (args[1], Some(CollectionEnd::from_is_last(arg_eq(args[3], "RIGHT"))), &texts[..])
        }
        (Id::BRPOPLPUSH, [_]) => (args[1], Some(CollectionEnd::Last), &texts[..]),
        _ => return false,
    };
    let (slot, kind) =
        (Slot::of_key(key), if end.is_some() { Kind::List } else { Kind::SortedSet });
    let queue_id = queue_id_of(kind, scope.database, key);
    let source = waiter.popped_key_state.unwrap_or_default();
    let expiry = if source.queue_id == queue_id { source.expiry_before_pop } else { 0 };
    space.is_push_back_locked |=
        args.keys().any(|key| space.tables().is_slot_locked(Slot::of_key(key)))
            || space.in_scope(slot, scope, |space| space.check_key_locks(args).is_err());
    space.tables().serves_slot(slot)
        && space.in_scope(slot, scope, |space| {
            if space.collection_or_empty(key, kind).is_err() || !undo_move(space, args, elements) {
                return false;
            }
            let is_new = !space.contains(key);
            if is_new && (1..=space.slot_ms()).contains(&expiry) {
                return true;
            }
            let is_restored = match end {
                Some(end) => {
                    push_back_to_list(space, key, queue_id, end, elements, source.pop_order)
                }
                None => push_back_to_sorted_set(space, key, elements),
            };
            if is_new && expiry != 0 {
                space.set_expiry(key, expiry);
            }
            is_restored
        })
}

/// Removes a moved element from its destination list. Returns false if it is already gone or inaccessible.
fn undo_move(space: &mut Keyspace<'_>, args: Args<'_>, elements: &[&[u8]]) -> bool {
    let count: &[u8] = match args.id() {
        Id::BLMOVE if arg_eq(args[4], "RIGHT") => b"-1",
        Id::BLMOVE | Id::BRPOPLPUSH => b"1",
        _ => return true,
    };
    let mut reply = Reply::default();
    let outcome = space.run_command(&[b"LREM", args[2], count, elements[0]], &mut reply);
    outcome.is_ok() && *reply.bytes_from(0) == *b":1\r\n"
}

/// Puts popped members back. A member that was added again meanwhile keeps its newer score.
fn push_back_to_sorted_set(space: &mut Keyspace<'_>, key: &[u8], pairs: &[&[u8]]) -> bool {
    let mut command = vec![b"ZADD", key, b"NX"];
    command.extend(pairs.as_chunks().0.iter().flat_map(|&[first, second]| [second, first]));
    space.run_command(&command, &mut Reply::default()).is_ok()
}

/// Pushes popped elements back in their original order. Several clients may disconnect at once and return elements in
/// any order, so a record tracks when each returned element was popped.
fn push_back_to_list(
    space: &mut Keyspace<'_>,
    key: &[u8],
    queue_id: u64,
    end: CollectionEnd,
    elements: &[&[u8]],
    popped_at: PopOrder,
) -> bool {
    let is_last = end == CollectionEnd::Last;
    let name = [&locate_queue(queue_id).1[..], &[u8::from(is_last)]].concat();
    let mut run = pushed_back_elements(space, &name, key, is_last);
    let precedes =
        |it: &&PushedBackElement| it.popped_at < popped_at && popped_at < it.pushed_back_at;
    let earlier = run.iter().take_while(precedes).count();
    let mut command = vec![if is_last { b"RPUSH" } else { &b"LPUSH"[..] }, key];
    command.extend(elements.iter().rev());
    if space.run_command(&command, &mut Reply::default()).is_err() {
        return false;
    }
    if earlier > 0 {
        _ = space.modify_collection(key, Kind::List, |list| {
            list.remove_range(end.rank_range(elements.len(), list.len()));
            for (depth, element) in (earlier..).zip(elements) {
                list.insert(if is_last { list.len() - depth } else { depth }, element);
            }
        });
    }
    let pushed_back_at = pop_order(space, 0);
    let to_record =
        |value: &&[u8]| PushedBackElement { popped_at, pushed_back_at, hash: element_hash(value) };
    run.splice(earlier..earlier, elements.iter().take(ORDERED_PUSH_BACKS_MAX).map(to_record));
    let words = run.iter().take(ORDERED_PUSH_BACKS_MAX);
    let words =
        words.flat_map(|it| it.popped_at.into_iter().chain(it.pushed_back_at).chain([it.hash]));
    let record: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
    space.put_internal_record(&name, &record, space.slot_ms() + RECORD_TTL_MS);
    true
}

/// Lists the elements pushed back for disconnected clients that are still at one end of a list, outermost first.
fn pushed_back_elements(
    space: &Keyspace<'_>,
    name: &[u8],
    key: &[u8],
    is_last: bool,
) -> Vec<PushedBackElement> {
    let (Some(record), Ok(list)) =
        (space.internal_record(name), space.collection_or_empty(key, Kind::List))
    else {
        return Vec::new();
    };
    let words: Vec<u64> =
        record.short_value().as_chunks().0.iter().map(|it| u64::from_le_bytes(*it)).collect();
    let read = |words: &[u64; 7]| PushedBackElement {
        popped_at: [words[0], words[1], words[2]],
        pushed_back_at: [words[3], words[4], words[5]],
        hash: words[6],
    };
    let run: Vec<PushedBackElement> = words.as_chunks().0.iter().map(read).collect();
    let ranks = CollectionEnd::from_is_last(is_last).rank_range(run.len(), list.len());
    let hashes: Vec<u64> =
        list.range_directed(ranks, is_last).map(|it| element_hash(it.value)).collect();
    let is_still_there = |rest: &&[PushedBackElement]| {
        rest.iter().map(|it| &it.hash).eq(hashes.iter().take(rest.len()))
    };
    (0..run.len()).map(|popped| &run[popped..]).find(is_still_there).unwrap_or_default().to_vec()
}

fn element_hash(value: &[u8]) -> u64 {
    content_hash::of_bytes(0, &value[..value.len().min(ELEMENT_HASH_PREFIX_BYTES)])
        ^ value.len() as u64
}

/// The number of leading bytes hashed to identify a list element, which bounds the cost for large elements.
const ELEMENT_HASH_PREFIX_BYTES: usize = 1_024;

/// Saves what is needed to undo a pop from `key`. `serial` orders the pops if one command wakes several clients.
pub(super) fn capture_popped_key_state(
    space: &Keyspace<'_>,
    key: &[u8],
    queue_id: u64,
    serial: u32,
) -> Option<PoppedKeyState> {
    space.rules().returns_elements().then(|| PoppedKeyState {
        queue_id,
        expiry_before_pop: space.expiry(key),
        pop_order: pop_order(space, serial),
    })
}

fn pop_order(space: &Keyspace<'_>, serial: u32) -> PopOrder {
    let position = space.group_position.log_position;
    [space.slot_ms(), position.index.0, u64::from(position.within_entry) << 32 | u64::from(serial)]
}
