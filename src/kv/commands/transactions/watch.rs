//! The *sign* of a key, which shows whether it has changed. A client gets it from `WATCH`, and its `EXEC` compares it.
//!
//! ```text
//! VERSION k ──▶ its sign, or null: it is not there
//!                                     └──▶ WATCH k, within an entry: a sign in any case
//! EXEC n (k sign)* … ──▶ null if the sign is another by now
//! UNWATCH (k sign)*  ──▶ no EXEC will come
//! ```
//!
//! A sign is the version of the key, or the mark that its absence has (`marks`). No sign ever comes back:
//!  versions name the group and the entry of a change, marks their command's place in it too.
//! Outside database 0 it begins with the database and its stored number, which `SWAPDB` changes. A hash's sign ends
//! with the number of fields that are due and not removed yet, if there are any.

use sunstar_base::scope::database_of;
use sunstar_store::slots::Mark;

use crate::calls::failure::{Failure, NOT_AN_INTEGER, wrong_arity};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, number};

/// The sign of a key that was changed in the very entry that watches it. It equals no other sign.
const CHANGING: &str = "-";

/// The sign of an absent key in the cluster's first version.
const WAS_ABSENT: &[u8] = b"0";

/// `VERSION`: the sign of each key, null for one that is not there.
///
/// In a group of the first cluster version: the entry of each key's last change, 0 if it is not there.
pub(crate) fn version(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.array(args.len() - 1);
    for key in &args[1..] {
        let version = version_of(space, key);
        if space.has_marks() {
            let sign = version.and_then(|_| sign_of(space, key));
            reply.maybe_bulk(sign.as_deref().map(str::as_bytes));
        } else {
            reply.integer(version.unwrap_or(0).cast_signed());
        }
    }
    Ok(())
}

/// `WATCH`: the sign of each key. A key that does not exist gets a mark.
pub(crate) fn watch(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.array(args.len() - 1);
    for key in &args[1..] {
        // A later change within this entry would give the key the same version as an earlier one has.
        let is_changing = version_of(space, key) == Some(space.tables().moment().version);
        if !space.has(key) {
            space.mark(key);
        }
        let sign = sign_of(space, key).filter(|_| !is_changing);
        reply.bulk(sign.as_deref().unwrap_or(CHANGING).as_bytes());
    }
    Ok(())
}

/// `UNWATCH`: the clients that got these signs no longer watch the keys.
pub(crate) fn unwatch(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (pairs, rest) = args[1..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err(wrong_arity(args[0]));
    }
    for [key, sign] in pairs {
        forget(space, key, sign);
    }
    reply.ok();
    Ok(())
}

/// Releases the mark of a key that a client with this sign no longer watches.
pub(super) fn forget(space: &mut Keyspace<'_>, key: &[u8], response: &[u8]) {
    space.in_database(database_in(response), |space| {
        if !space.has(key) && sign_of(space, key).is_some_and(|sign| sign.as_bytes() == response) {
            space.release(key);
        }
    });
}

/// Whether a key still has this sign, so that nothing has happened to it.
pub(crate) fn is_unchanged(
    space: &mut Keyspace<'_>,
    key: &[u8],
    response: &[u8],
) -> Result<bool, Failure> {
    // A `WATCH` from before the upgrade keeps the meaning that it had.
    if space.has_marks() && response != WAS_ABSENT {
        let sign = space.in_database(database_in(response), |space| sign_of(space, key));
        return Ok(sign.is_some_and(|sign| sign.as_bytes() == response));
    }
    let response = number::natural(response).ok_or(NOT_AN_INTEGER)?;
    Ok(response == version_of(space, key).unwrap_or(0))
}

fn sign_of(space: &Keyspace<'_>, key: &[u8]) -> Option<String> {
    let prefix = match (space.scope.database, space.stored_database(space.slot_of(key))) {
        (0, 0) => String::new(),
        (database, stored) => format!("{database}:{stored}:"),
    };
    if let Some(entry) = space.entry(key) {
        let version = entry.meta().version;
        return Some(match space.hidden_fields(key, entry) {
            0 => format!("{prefix}{version}"),
            hidden => format!("{prefix}{version}-{hidden}"),
        });
    }
    let Mark { version, position } = space.mark_of(key)?;
    Some(format!("{prefix}{version}.{position}"))
}

fn database_in(sign: &[u8]) -> u8 {
    let end = sign.iter().position(|&byte| byte == b':');
    end.and_then(|end| database_of(&sign[..end]).ok()).unwrap_or(0)
}

fn version_of(space: &Keyspace<'_>, key: &[u8]) -> Option<u64> {
    space.entry(key).map(|entry| entry.meta().version)
}

#[cfg(test)]
mod tests;
