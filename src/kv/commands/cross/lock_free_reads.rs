//! Lock-free reads across groups. If no key's version stamp changes between two rounds of reads, all replies were valid
//! together at some instant between the rounds.

use sunstar_base::limits::KEY_MAX;
use sunstar_base::resp::{Protocol, Writer};
use sunstar_base::{Index, Slot};
use sunstar_commands::Id;
use sunstar_store::collection::Kind;
use sunstar_store::encoding::content_hash;
use sunstar_store::indexes::LockMode;
use sunstar_store::slots::{PREFETCH_BATCH, SlotTables};
use sunstar_store::table::{Entry, Location, Name};
use sunstar_txn::Answer;
use sunstar_txn::dating::ValidityWindow;
use sunstar_txn::encoding::take_argument;
use sunstar_txn::envelope::strip_cross_age_prefix;

use super::answers::write_answer;
use crate::calls::call::Call;
use crate::calls::failure::Failure;
use crate::calls::keyspace::GroupLogPosition;
use crate::calls::{Keyspace, Outcome, Reply};
use crate::commands::keyspace::slots::key_count_in_run;
use crate::locks::conflicts::{is_unlocked, readable_run};
use crate::state::State;
use crate::state::applied::index_of_version;

/// The largest value that the fast path for a pipelined `GET` returns. It is far below every reply limit.
const FAST_PATH_BYTES_MAX: usize = 4 << 10;

/// Replies with a hash of the versions of a read's keys, by which the gateway detects concurrent changes (`STAMP`). If
/// `wants_reply`, also runs the read (`PEEK`).
pub(crate) fn read_with_version_hash(
    space: &mut Keyspace<'_>,
    mut call: Call<'_>,
    wants_reply: bool,
    reply: &mut Reply,
) -> Outcome {
    call.scope.is_across = true;
    let mut validity = ValidityWindow::default();
    let stamp = space.in_scope(space.slot, call.scope, |space| {
        let counters =
            [space.group_position.group.0.into(), space.tables().last_bulk_removal_version()];
        let first = content_hash::of_counters(space.rules(), counters);
        if call.id() == Some(Id::CALL_COUNTSLOTS) {
            return Ok(key_set_checksum(space, first));
        }
        let mut ahead = call.keys();
        call.keys().enumerate().try_fold(first, |stamp, (at, key)| {
            if wants_reply && at.is_multiple_of(PREFETCH_BATCH) {
                space.prefetch(ahead.by_ref().take(PREFETCH_BATCH));
            }
            space.check_key(key)?;
            // Do not stop at a locked key: collecting every conflict lets the read wait for all locks at once.
            _ = space.check_key_lock(key, LockMode::Shared);
            sunstar_meter::charge_bytes(20, key.len());
            // A missing key has no version. To notice a create and delete, use that of the slot's last key removal.
            let entry = space.entry(key);
            validity = validity.intersect(validity_window(space, key, entry));
            let key_stamp = match entry {
                Some(entry) => [1 + space.expired_field_count(key, entry), entry.meta().version],
                None => [0, space.tables().last_key_removal_version(Slot::of_key(key))],
            };
            Ok::<_, Failure>(content_hash::of_words(stamp, &key_stamp))
        })
    });
    if matches!(stamp, Err(Failure::SlotNotServed)) {
        return write_answer(reply, &Answer::Foreign);
    }
    if space.may_queue_for_lock() {
        return Err(Failure::Locked);
    }
    let mut rest = Vec::new();
    if !wants_reply {
        validity.write(&mut rest);
    }
    write_answer(reply, &Answer::Stamped(stamp?, &rest))?;
    if wants_reply { call.run(space, reply) } else { Ok(()) }
}

/// Returns the time window in which a read of `key` is valid. Clocks differ slightly, so keys with the same expiry may
/// expire at different moments in different groups.
fn validity_window(space: &Keyspace<'_>, key: &[u8], entry: Option<&Entry>) -> ValidityWindow {
    let (any, slot) = (ValidityWindow::default(), Slot::of_key(key));
    let Some(entry) = entry else { return ValidityWindow { locked_at: space.unix_ms(), ..any } };
    let [_, next] = space.tables().previous_and_next_expiry(slot, entry);
    let to_unix_ms =
        |deadline: u64| deadline.saturating_add_signed(space.tables().wall_clock_offset_ms(slot));
    // Fields of a hash may have expired at any earlier time, so a reply about it is known to hold only from now on.
    let locked_at = if entry.kind() == Some(Kind::Hash) { space.unix_ms() } else { any.locked_at };
    ValidityWindow { locked_at, key_expiry: next.map_or(any.key_expiry, to_unix_ms), ..any }
}

/// Returns a checksum that changes whenever a key is added to or removed from the slots that `COUNTSLOTS` counts. It is
/// a sum, so it does not depend on how locks split the slots among calls.
fn key_set_checksum(space: &Keyspace<'_>, seed: u64) -> u64 {
    /// An odd number that keeps later removals from making up for fewer keys.
    const REMOVAL_WEIGHT: u64 = 0x9e37_79b9_7f4a_7c15;
    let run = readable_run(space.tables(), space.slot);
    let removals = space.tables().removal_version_sum(run.clone()).wrapping_mul(REMOVAL_WEIGHT);
    let of_slots = seed.wrapping_mul(run.len() as u64).wrapping_add(removals);
    of_slots.wrapping_add(key_count_in_run(space, run) as u64)
}

/// Runs a read and also returns the log index of its keys' last change. A pipeline's reads are mutually consistent if
/// all those indexes were committed before the gateway sent the pipeline.
pub(crate) fn read_with_last_change_index(
    space: &mut Keyspace<'_>,
    call: Call<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (slot, origin) = (space.slot, space.group_position);
    let last = space.in_scope(slot, call.scope, |space| {
        let change_of = |key| match space.entry(key) {
            // A feed changes without the key that is spelled like its prefix.
            _ if matches!(call.id(), Some(Id::Feed(_))) => origin.log_position.index,
            Some(entry) if space.expired_field_count(key, entry) > 0 => origin.log_position.index,
            entry => last_change_index(space.tables(), origin, slot, entry),
        };
        let latest = call.keys().map(change_of).max();
        latest
            .unwrap_or(log_index_of_key_version(origin, space.tables().last_bulk_removal_version()))
    });
    write_answer(reply, &Answer::Stamped(last.0, &[]))?;
    let start = reply.len();
    space.txn_header_len = start;
    let outcome = call.run(space, reply);
    reply.catch_error(start, outcome)
}

/// Runs a plain `GET` and reports the log index of the key's last change, as a fast path of [`read_with_last_change_index`]. Returns
/// `None`, with no side effects, if the fast path does not apply.
#[inline]
pub(crate) fn get_with_last_change_index(
    state: &State,
    origin: GroupLogPosition,
    slot: Slot,
    call: &[u8],
) -> Option<Vec<u8>> {
    let mut rest = strip_cross_age_prefix(call)?.strip_prefix(b"\x03\0\0\0GET")?;
    let (key, tables) = (take_argument(&mut rest).filter(|_| rest.is_empty())?, &state.tables);
    let (at, name) = (Location::of_key(key), Name::of_user_key(key));
    let is_plain =
        at.slot == slot && key.len() <= KEY_MAX && tables.log_context().rules.locks_keys();
    if !(is_plain && tables.serves_slot(slot) && is_unlocked(tables, at, key, LockMode::Shared)) {
        return None;
    }
    let entry = tables.live_entry_hashed(at, name);
    let value = match entry {
        Some(entry) => {
            Some(entry.as_string()?.as_short().filter(|it| it.len() <= FAST_PATH_BYTES_MAX)?)
        }
        None => None,
    };
    tables.touch(at, name);
    state.lookup_counts.update(|it| it.with_hit_or_miss(entry.is_some()));
    let mut bytes = Vec::with_capacity(24 + value.map_or(0, <[u8]>::len));
    Answer::begin_stamped(last_change_index(tables, origin, slot, entry).0, &mut bytes);
    let mut writer = Writer::new(&mut bytes, Protocol::Resp3);
    match value {
        Some(value) => writer.bulk(value),
        None => writer.null(),
    }
    Some(bytes)
}

/// Returns the index of the last log entry that may have changed a key. `entry` is `None` for a missing key.
fn last_change_index(
    tables: &SlotTables,
    origin: GroupLogPosition,
    slot: Slot,
    entry: Option<&Entry>,
) -> Index {
    let version =
        entry.map_or_else(|| tables.last_key_removal_version(slot), |it| it.meta().version);
    log_index_of_key_version(origin, version)
        .max(log_index_of_key_version(origin, tables.last_bulk_removal_version()))
}

/// Returns the index of the log entry that last wrote a key, taken from the key's version. Returns 0 if the write was
/// in another group's log, before the slot moved here: that move's index is tracked separately.
fn log_index_of_key_version(origin: GroupLogPosition, version: u64) -> Index {
    let index = index_of_version(origin.group, version);
    index.filter(|&it| it <= origin.log_position.index).unwrap_or_default()
}
