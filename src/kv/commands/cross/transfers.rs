//! Requests that set a key to a value from another slot, or remove the key that it has come from. They have no rows, so
//! no other call can contain them. Each names the client's command, whose keyspace events it sends.
//!
//! A value of one part is in the request. A larger one was *staged* in a record, part by part, and is only renamed.

use sunstar_base::Slot;
use sunstar_commands::{Command, Event, Flags};
use sunstar_store::collection::Form;
use sunstar_store::indexes::LockMode;
use sunstar_store::table::Entry;
use sunstar_store::table::records::{STAGED, staged_value_name};
use sunstar_txn::encoding::take_word;

use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome};
use crate::commands::notifications;

/// `INSTALL key times form value command…`. The times are the time of the value's former slot, and its expiry there. The form
/// is that of a part, or [`IS_STAGED`] if the value names a record, or empty if the key is to be removed.
pub(crate) const INSTALL: &[u8] = b"INSTALL";
pub(crate) const IS_STAGED: &[u8] = b"staged";

/// `VACATE key command…`: removes the key that a value was moved from.
pub(crate) const VACATE: &[u8] = b"VACATE";

/// `CARRY command key element`: a push or `SADD` of an element that another slot gives up. Gateways send it once cluster
/// version 6 is in force, when the receiving group may still be about to take that version up.
pub(crate) const CARRY: &[u8] = b"CARRY";

pub(super) fn is_one(space: &Keyspace<'_>, call: Call<'_>) -> bool {
    call.command.is_none()
        && matches!(call.args[0], INSTALL | VACATE | CARRY)
        && space.rules().has_rehearsals()
}

/// Executes any request.
#[inline]
pub(crate) fn run(space: &mut Keyspace<'_>, call: Call<'_>, reply: &mut Reply) -> Outcome {
    if !is_one(space, call) {
        return call.run(space, reply);
    }
    if let [CARRY, ref command @ ..] = *call.args {
        return space.within(space.slot, call.scope, |space| carry(space, command, reply));
    }
    space.within(space.slot, call.scope, |space| match *call.args {
        [INSTALL, key, times, form, value, ref command @ ..] => {
            let args = enter(space, key, command)?;
            let entry = value_of(space, form, value)?;
            install(space, key, entry.as_ref(), times, args)
        }
        [VACATE, key, ref command @ ..] => {
            if let Event::Rename(label, _) = enter(space, key, command)?.command.event {
                let database = space.scope.database;
                space.tables_mut().recorder_mut().add_key(label, database, key);
            }
            space.remove(key);
            Ok(())
        }
        _ => Err(MALFORMED),
    })?;
    reply.ok();
    Ok(())
}

fn carry(space: &mut Keyspace<'_>, command: &[&[u8]], reply: &mut Reply) -> Outcome {
    let [b"LPUSH" | b"RPUSH" | b"SADD", _, _] = *command else { return Err(MALFORMED) };
    let brings_data = space.brings_data;
    let outcome = space.call(command, reply);
    space.brings_data = brings_data;
    outcome
}

/// Checks the key against the locks, and returns the client's command.
fn enter<'a>(space: &Keyspace<'_>, key: &[u8], all: &'a [&'a [u8]]) -> Result<Args<'a>, Failure> {
    space.check_key(key)?;
    space.use_key(key, LockMode::Exclusive)?;
    let command = all.first().and_then(|name| Command::of_call(name));
    let is_store =
        |it: &&Command| it.accepts(all.len()) && it.id.is_keyed() && it.has(Flags::WRITE);
    Ok(Args { command: command.filter(is_store).ok_or(MALFORMED)?, all })
}

fn value_of(space: &mut Keyspace<'_>, form: &[u8], value: &[u8]) -> Result<Option<Entry>, Failure> {
    sunstar_meter::charge_bytes(30, value.len());
    match form {
        [] => Ok(None),
        IS_STAGED if value.first() == Some(&STAGED) => {
            let (entry, before) = (space.record(value).cloned(), space.tables().journal_bytes());
            let entry = entry.ok_or(MALFORMED)?;
            // The record stays, emptied, or `unstage` would not find the records after it.
            space.put_record(value, &[], 0);
            let kept = space.tables().journal_bytes() - before;
            let shared = entry.shared_cost().by(space.rules());
            space.tables_mut().note_shared(shared.min(kept));
            Ok(Some(entry))
        }
        &[flags] => {
            let form = Form::checked(flags, value).filter(|it| !it.is_further());
            Ok(Some(Entry::of_part(form.ok_or(MALFORMED)?, value)))
        }
        _ => Err(MALFORMED),
    }
}

fn install(
    space: &mut Keyspace<'_>,
    key: &[u8],
    entry: Option<&Entry>,
    mut times: &[u8],
    args: Args<'_>,
) -> Outcome {
    let (sent_at, expiry) = take_word(&mut times).zip(take_word(&mut times)).ok_or(MALFORMED)?;
    space.brings_data |= args.command.has(Flags::DENYOOM);
    space.slot = Slot::of_key(key);
    let put = |space: &mut Keyspace<'_>| {
        let behind = space.now_ms().wrapping_sub(sent_at).cast_signed();
        match entry {
            Some(entry) => space.store_copy(key, entry, expiry, behind),
            None => _ = space.remove(key),
        }
        Ok(())
    };
    if space.tables().recorder().wants_keys() {
        notifications::observe(space, args, put)
    } else {
        put(space)
    }
}

/// Removes what a transaction has staged in the slot. Its values are numbered without gaps.
pub(crate) fn unstage(space: &mut Keyspace<'_>, nonce: u64) {
    for name in (0..).map(|number| staged_value_name(nonce, number)) {
        if space.record(&name).is_none() {
            return;
        }
        space.record_cursor(&name).remove();
    }
}
