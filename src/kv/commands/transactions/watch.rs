//! A key's *sign*, which shows whether the key has changed. A client gets it from `WATCH`, and its
//! `EXEC` compares it.
//!
//! ```text
//! VERSION k ──▶ its sign, or null: it is not there
//!                                     └──▶ WATCH k, within an entry: a sign in any case
//! EXEC n (k sign)* … ──▶ null if the sign is another by now
//! UNWATCH (k sign)*  ──▶ no EXEC will come
//! ```
//!
//! A sign is the version of the key, or a mark if the key is absent (`watch_marks`). No sign is ever reused: versions name
//! the group and the entry of a change, marks their command's place in it too. Outside database 0 it begins with the
//! database and its stored number, which `SWAPDB` changes. A hash's sign ends with the number of fields that have
//! expired but are not removed yet, if there are any.

use sunstar_base::scope::database_of;
use sunstar_store::slots::WatchMarkId;

use crate::calls::failure::{NOT_AN_INTEGER, wrong_arity};
use crate::calls::{Args, Keyspace, Outcome, Reply, number};

/// The sign of a key that was changed in the same log entry that watches it. It never matches.
const NEVER_MATCHING_SIGN: &str = "-";

/// The sign of a missing key in cluster version 1.
const LEGACY_ABSENT_KEY_SIGN: &[u8] = b"0";

/// Handles `VERSION`: replies with each key's sign, or null for a missing key.
///
/// In cluster version 1, replies with the log index of each key's last change, or 0 for a missing key.
pub(crate) fn reply_signs(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.array(args.len() - 1);
    for key in &args[1..] {
        let version = key_version(space, key);
        if space.uses_watch_marks() {
            let sign = version.and_then(|_| sign_of(space, key));
            reply.maybe_bulk(sign.as_deref().map(str::as_bytes));
        } else {
            reply.integer(version.unwrap_or(0).cast_signed());
        }
    }
    Ok(())
}

/// Handles `WATCH`: replies with each key's sign. A missing key gets a marker record to carry its version.
pub(crate) fn watch(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.array(args.len() - 1);
    for key in &args[1..] {
        // All writes of one log entry give a key the same version. So if this entry has already written the key, `EXEC`
        // could miss a second write; return a sign that never matches instead.
        let is_changing = key_version(space, key) == Some(space.tables().log_context().key_version);
        if !space.contains(key) {
            space.mark_watched(key);
        }
        let sign = sign_of(space, key).filter(|_| !is_changing);
        reply.bulk(sign.as_deref().unwrap_or(NEVER_MATCHING_SIGN).as_bytes());
    }
    Ok(())
}

/// Handles `UNWATCH`: ends the watch for each pair of key and sign.
pub(crate) fn unwatch(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (pairs, []) = args[1..].as_chunks::<2>() else { return Err(wrong_arity(args[0])) };
    for [key, sign] in pairs {
        release_watch(space, key, sign);
    }
    reply.ok();
    Ok(())
}

/// Unwatches a missing key, releasing the record that `WATCH` stored for it. `response` is what `WATCH` returned.
pub(super) fn release_watch(space: &mut Keyspace<'_>, key: &[u8], response: &[u8]) {
    space.in_database(database_of_sign(response), |space| {
        if !space.contains(key)
            && sign_of(space, key).is_some_and(|sign| sign.as_bytes() == response)
        {
            space.release_watch_mark(key);
        }
    });
}

/// Returns whether a watched key is unchanged: its version still equals `response`, which `WATCH` returned.
pub(crate) fn is_unchanged(space: &mut Keyspace<'_>, key: &[u8], response: &[u8]) -> Outcome<bool> {
    // A client may have watched a missing key before the upgrade from cluster version 1. Its sign is then
    // compared by the old rules, below.
    if space.uses_watch_marks() && response != LEGACY_ABSENT_KEY_SIGN {
        let sign = space.in_database(database_of_sign(response), |space| sign_of(space, key));
        return Ok(sign.is_some_and(|sign| sign.as_bytes() == response));
    }
    let response = number::parse_u64(response).ok_or(NOT_AN_INTEGER)?;
    Ok(response == key_version(space, key).unwrap_or(0))
}

fn sign_of(space: &Keyspace<'_>, key: &[u8]) -> Option<String> {
    let prefix = match (space.scope.database, space.physical_database(space.slot_of(key))) {
        (0, 0) => String::new(),
        (database, stored) => format!("{database}:{stored}:"),
    };
    if let Some(entry) = space.entry(key) {
        let version = entry.meta().version;
        return Some(match space.expired_field_count(key, entry) {
            0 => format!("{prefix}{version}"),
            hidden => format!("{prefix}{version}-{hidden}"),
        });
    }
    let WatchMarkId { key_version: version, command_position } = space.watch_mark(key)?;
    Some(format!("{prefix}{version}.{command_position}"))
}

fn database_of_sign(sign: &[u8]) -> u8 {
    let end = sign.iter().position(|&byte| byte == b':');
    end.and_then(|end| database_of(&sign[..end]).ok()).unwrap_or(0)
}

fn key_version(space: &Keyspace<'_>, key: &[u8]) -> Option<u64> {
    space.entry(key).map(|entry| entry.meta().version)
}

#[cfg(test)]
mod tests;
