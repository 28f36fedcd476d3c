//! Reads of several groups without locks. If no key's stamp has changed between two rounds of reads, there was a moment
//! between them at which all replies were true together.

use sunstar_base::limits::KEY_MAX;
use sunstar_base::resp::{Protocol, Writer};
use sunstar_base::{Index, Slot};
use sunstar_commands::Id;
use sunstar_store::collection::Kind;
use sunstar_store::encoding::content_hash;
use sunstar_store::indexes::LockMode;
use sunstar_store::slots::SlotTables;
use sunstar_store::table::{Entry, Located, Name};
use sunstar_txn::Answer;
use sunstar_txn::dating::Validity;
use sunstar_txn::encoding::take_argument;
use sunstar_txn::envelope::split_aged;

use super::answers::write_answer;
use crate::calls::Outcome;
use crate::calls::call::Call;
use crate::calls::failure::Failure;
use crate::calls::keyspace::{Keyspace, Origin};
use crate::calls::reply::Reply;
use crate::commands::keyspace::slots::{keys_of, served_from};
use crate::locks::conflicts::is_open;
use crate::planted::{PlantedBug, is_planted};
use crate::state::State;
use crate::state::applied::index_in;

/// The longest value that is read without a keyspace. It is far below every limit on replies.
const DIRECT_BYTES_MAX: usize = 4 << 10;

/// `PEEK`, or `STAMP` if not `wants_reply`.
pub(crate) fn peek(
    space: &mut Keyspace<'_>,
    mut call: Call<'_>,
    wants_reply: bool,
    reply: &mut Reply,
) -> Outcome {
    call.scope.is_across = true;
    let mut validity = Validity::default();
    let stamp = space.within(space.slot, call.scope, |space| {
        let first = content_hash::of_counters(
            space.rules(),
            [space.origin.group.0.into(), space.tables().upheaval()],
        );
        if call.id() == Some(Id::CALL_COUNTSLOTS) {
            return Ok(stamp_of_slots(space, first));
        }
        call.keys().try_fold(first, |stamp, key| {
            space.check_key(key)?;
            // The read goes on past a lock, so that it waits for all its keys at once.
            _ = space.use_key(key, LockMode::Shared);
            sunstar_meter::charge_bytes(20, key.len());
            // A key that is not there has no version, and may have come and gone.
            let entry = space.entry(key);
            validity = validity.and(validity_of(space, key, entry));
            let sign = match entry {
                Some(entry) => [1 + space.hidden_fields(key, entry), entry.meta().version],
                None if is_planted(PlantedBug::StampMissesRemovals) => [0, 0],
                None => [0, space.tables().last_removal(Slot::of_key(key))],
            };
            Ok::<_, Failure>(content_hash::of_words(stamp, &sign))
        })
    });
    if matches!(stamp, Err(Failure::Elsewhere)) {
        return write_answer(reply, &Answer::Foreign);
    }
    if space.may_queue() {
        return Err(Failure::Locked);
    }
    let mut rest = Vec::new();
    if !wants_reply {
        validity.write(&mut rest);
    }
    write_answer(reply, &Answer::Stamped(stamp?, &rest))?;
    if wants_reply { call.run(space, reply) } else { Ok(()) }
}

/// The dates at which a key is as it was read. Clocks differ a little, so one group may still have a key when another has
/// lost one of the same expiry.
fn validity_of(space: &Keyspace<'_>, key: &[u8], entry: Option<&Entry>) -> Validity {
    let (any, slot) = (Validity::default(), Slot::of_key(key));
    let Some(entry) = entry else { return Validity { locked_at: space.date(), ..any } };
    let [_, next] = space.tables().deadlines_around(slot, entry);
    let date = |deadline: u64| deadline.saturating_add_signed(space.tables().date_ahead_ms(slot));
    // Fields that have expired leave no trace.
    let locked_at = if entry.kind() == Some(Kind::Hash) { space.date() } else { any.locked_at };
    Validity { locked_at, expiry: next.map_or(any.expiry, date), ..any }
}

/// A stamp that changes whenever a key comes or goes in the slots that `COUNTSLOTS` counts. It is a sum, so it does not
/// matter where locks have cut the slots into calls.
fn stamp_of_slots(space: &Keyspace<'_>, seed: u64) -> u64 {
    let stamp_of = |slot: Slot| {
        let (removal, keys) = (space.tables().last_removal(slot), keys_of(space, slot) as u64);
        if (removal, keys) == (0, 0) {
            return seed;
        }
        content_hash::of_words(seed, &[slot.number().into(), removal, keys])
    };
    served_from(space.tables(), space.slot).map(stamp_of).fold(0, u64::wrapping_add)
}

/// `AGE`: a read with the index of its keys' last change. A gateway knows which entries were committed before it sent a
/// pipeline. Replies that have been true since then were true together.
pub(crate) fn age(space: &mut Keyspace<'_>, call: Call<'_>, reply: &mut Reply) -> Outcome {
    let (slot, origin) = (space.slot, space.origin);
    let last = space.within(slot, call.scope, |space| {
        let change_of = |key| match space.entry(key) {
            Some(entry) if space.hidden_fields(key, entry) > 0 => origin.place.index,
            entry => last_change(space.tables(), origin, slot, entry),
        };
        call.keys().map(change_of).max().unwrap_or(index_of(origin, space.tables().upheaval()))
    });
    write_answer(reply, &Answer::Stamped(last.0, &[]))?;
    let start = reply.len();
    space.reply_head = start;
    let outcome = call.run(space, reply);
    reply.catch(start, outcome)
}

/// Answers `AGE GET key` as directly as a native read. `None` leaves the call to [`age`], and nothing has happened.
#[inline]
pub(crate) fn age_of_get(
    state: &State,
    origin: Origin,
    slot: Slot,
    call: &[u8],
) -> Option<Vec<u8>> {
    let mut rest = split_aged(call)?.strip_prefix(b"\x03\0\0\0GET")?;
    let (key, tables) = (take_argument(&mut rest).filter(|_| rest.is_empty())?, &state.tables);
    let (at, name) = (Located::of_key(key), Name::of_key(key));
    let is_plain = at.slot == slot && key.len() <= KEY_MAX && tables.moment().rules.locks_keys();
    if !(is_plain && tables.serves(slot) && is_open(tables, at, key, LockMode::Shared)) {
        return None;
    }
    let entry = tables.live_at(at, name);
    let value = match entry {
        Some(entry) => Some(entry.text()?.short().filter(|it| it.len() <= DIRECT_BYTES_MAX)?),
        None => None,
    };
    tables.touch(at, name);
    state.lookups.update(|it| it.and(entry.is_some()));
    let mut bytes = Vec::with_capacity(24 + value.map_or(0, <[u8]>::len));
    Answer::begin_stamped(last_change(tables, origin, slot, entry).0, &mut bytes);
    let mut writer = Writer::new(&mut bytes, Protocol::Resp3);
    match value {
        Some(value) => writer.bulk(value),
        None => writer.null(),
    }
    Some(bytes)
}

/// The last entry that may have changed a key of this slot, which has this entry or none.
fn last_change(tables: &SlotTables, origin: Origin, slot: Slot, entry: Option<&Entry>) -> Index {
    let version = entry.map_or_else(|| tables.last_removal(slot), |it| it.meta().version);
    index_of(origin, version).max(index_of(origin, tables.upheaval()))
}

/// The index of a version. One from another group's log has come with its slot, and `upheaval` has the index of that arrival.
fn index_of(origin: Origin, version: u64) -> Index {
    index_in(origin.group, version).filter(|&index| index <= origin.place.index).unwrap_or_default()
}
