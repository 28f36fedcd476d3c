//! Internal commands with which `RENAME` and the like store a value in another slot, or remove its source key. They are
//! not in the command table, so clients cannot nest them. Each carries the client's command, for keyspace events.
//!
//! A small value is sent inline. A larger one is uploaded in pieces (*staged*) under a temporary name, then renamed.

use sunstar_base::Slot;
use sunstar_commands::{Command, Flags, KeyspaceEventRule};
use sunstar_store::indexes::LockMode;
use sunstar_store::table::Entry;
use sunstar_store::table::records::{PIECEWISE_TRANSFER_PREFIX, temp_txn_value_record_name};
use sunstar_txn::encoding::take_word;

use crate::calls::call::Call;
use crate::calls::failure::MALFORMED;
use crate::calls::{Args, Keyspace, Outcome, Reply};
use crate::commands::notifications;

/// The internal request `INSTALL key times form value command…`, which stores a value moved from another slot. `times`
/// holds the source's clock reading and the key's expiry. `form` is the value's encoding, or
/// [`UPLOADED_VALUE_ENCODING`] if `value` names an earlier upload, or empty to remove the key.
pub(crate) const STORE_VALUE_REQUEST: &[u8] = b"INSTALL";
pub(crate) const UPLOADED_VALUE_ENCODING: &[u8] = b"staged";

/// The internal request `VACATE key command…`, which removes the source key of a value moved to another slot.
pub(crate) const REMOVE_KEY_REQUEST: &[u8] = b"VACATE";

/// `CARRY command key element`: a push or `SADD` of an element moved from another slot. Gateways send it once cluster
/// version 6 is active, even if the receiving group has not adopted that version yet.
pub(crate) const ADD_ELEMENT_REQUEST: &[u8] = b"CARRY";

pub(super) fn is_transfer_request(space: &Keyspace<'_>, call: Call<'_>) -> bool {
    call.command.is_none()
        && matches!(call.args[0], STORE_VALUE_REQUEST | REMOVE_KEY_REQUEST | ADD_ELEMENT_REQUEST)
        && space.rules().has_rehearsals()
}

/// Executes a transaction's request: an ordinary command, or an internal one that moves data between slots.
#[inline]
pub(crate) fn run_request(space: &mut Keyspace<'_>, call: Call<'_>, reply: &mut Reply) -> Outcome {
    if !is_transfer_request(space, call) {
        return call.run(space, reply);
    }
    if let [ADD_ELEMENT_REQUEST, ref command @ ..] = *call.args {
        return space
            .in_scope(space.slot, call.scope, |space| add_moved_element(space, command, reply));
    }
    space.in_scope(space.slot, call.scope, |space| match *call.args {
        [STORE_VALUE_REQUEST, key, times, form, value, ref command @ ..] => {
            let args = check_and_parse(space, key, command)?;
            let entry = decode_moved_value(space, form, value)?;
            store_moved_value(space, key, entry.as_ref(), times, args)
        }
        [REMOVE_KEY_REQUEST, key, ref command @ ..] => {
            let args = check_and_parse(space, key, command)?;
            if let KeyspaceEventRule::Rename(label, _) = args.command.event {
                let database = space.scope.database;
                space.tables_mut().events_mut().add_key_event(label, database, key);
            }
            space.remove(key);
            Ok(())
        }
        _ => Err(MALFORMED),
    })?;
    reply.ok();
    Ok(())
}

fn add_moved_element(space: &mut Keyspace<'_>, command: &[&[u8]], reply: &mut Reply) -> Outcome {
    let [b"LPUSH" | b"RPUSH" | b"SADD", _, _] = *command else { return Err(MALFORMED) };
    let adds_data = space.adds_data;
    let outcome = space.run_command(command, reply);
    space.adds_data = adds_data;
    outcome
}

/// Checks that `key` is accessible and unlocked, and parses `all` as the client's command that moves the value.
fn check_and_parse<'a>(space: &Keyspace<'_>, key: &[u8], all: &'a [&'a [u8]]) -> Outcome<Args<'a>> {
    space.check_key(key)?;
    space.check_key_lock(key, LockMode::Exclusive)?;
    let command = all.first().and_then(|name| Command::by_call_name(name));
    let is_store =
        |it: &&Command| it.arity_ok(all.len()) && it.id.is_keyed() && it.has(Flags::WRITE);
    Ok(Args { command: command.filter(is_store).ok_or(MALFORMED)?, all })
}

fn decode_moved_value(
    space: &mut Keyspace<'_>,
    form: &[u8],
    value: &[u8],
) -> Outcome<Option<Entry>> {
    sunstar_meter::charge_bytes(30, value.len());
    match form {
        [] => Ok(None),
        UPLOADED_VALUE_ENCODING if value.first() == Some(&PIECEWISE_TRANSFER_PREFIX) => {
            let (entry, before) =
                (space.internal_record(value).cloned(), space.tables().journal_bytes());
            let entry = entry.ok_or(MALFORMED)?;
            // Leave an empty record: cleanup deletes uploaded values in order, and a gap would make it miss the rest.
            space.put_internal_record(value, &[], 0);
            let journaled = space.tables().journal_bytes() - before;
            let shared = entry.big_value_memory().bytes_for(space.rules());
            space.tables_mut().subtract_journal_bytes(shared.min(journaled));
            Ok(Some(entry))
        }
        &[flags] => {
            let rules = space.rules();
            space.state_mut().moved_values.decode(rules, flags, value).map(Some).ok_or(MALFORMED)
        }
        _ => Err(MALFORMED),
    }
}

fn store_moved_value(
    space: &mut Keyspace<'_>,
    key: &[u8],
    entry: Option<&Entry>,
    mut times: &[u8],
    args: Args<'_>,
) -> Outcome {
    let (sent_at, expiry) = take_word(&mut times).zip(take_word(&mut times)).ok_or(MALFORMED)?;
    space.adds_data |= args.command.has(Flags::DENYOOM);
    space.slot = Slot::of_key(key);
    let put = |space: &mut Keyspace<'_>| {
        let lag_ms = space.slot_ms().wrapping_sub(sent_at).cast_signed();
        match entry {
            Some(entry) => space.store_copy(key, entry, expiry, lag_ms),
            None => _ = space.remove(key),
        }
        Ok(())
    };
    let records_events = space.tables().event_recorder().records_key_events();
    if records_events { notifications::run_recording_events(space, args, put) } else { put(space) }
}

/// Removes the temporary records of the values that a transaction uploaded to the slot. They are numbered without gaps.
pub(crate) fn remove_uploaded_values(space: &mut Keyspace<'_>, nonce: u64) {
    for name in (0..).map(|number| temp_txn_value_record_name(nonce, number)) {
        if space.internal_record(&name).is_none() {
            return;
        }
        space.internal_record_cursor(&name).remove();
    }
}
