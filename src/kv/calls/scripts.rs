//! Runs a script where its entry is applied. Calls and records: `schema/scripts.md`.
//!
//! The call carries the source and the user's rights, so a replica needs nothing else, in whichever group the slot is.

mod builtins;
mod host;
pub(super) mod registry;

use sunstar_base::grants::Grants;
use sunstar_base::{Mistake, makes};
use sunstar_lua::Invocation;

use self::host::Host;
use super::failure::{Failure, SYNTAX, fixed};
use super::keyspace::Keyspace;
use super::number;
use super::reply::{ELEMENTS_BYTES_MAX, Reply};
use crate::content_hash;

/// `RUN` and `RUN_RO`, with `flags grants function source numkeys key* arg*`.
pub(super) fn run(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    let &[name, _, grants, function, source, count, ref rest @ ..] = args else {
        return Err(SYNTAX);
    };
    let count = number::natural(count).and_then(|count| usize::try_from(count).ok());
    let (keys, args) = count.and_then(|count| rest.split_at_checked(count)).ok_or(SYNTAX)?;
    let identity = || content_hash::of_bytes(content_hash::of_bytes(0, function), source);
    let overruns = if space.is_in_entry() { &space.tables().overruns[..] } else { &[] };
    if !overruns.is_empty() && overruns.contains(&identity()) {
        return Err(fixed("ERR not executed: the same script has just exceeded a limit"));
    }
    let seed = if makes(Mistake::ScriptSeededLocally) {
        std::ptr::from_ref(space.tables()).addr()
    } else {
        space.draw(usize::MAX)
    };
    let invocation = Invocation {
        source,
        function: (!function.is_empty()).then_some(function),
        keys,
        args,
        seed: seed as u64,
        reply_max: ELEMENTS_BYTES_MAX.saturating_sub(reply.len()),
    };
    // As in Redis Cluster, a script may use keys that it did not declare if they are here.
    space.scope.is_across = true;
    let grants = (!grants.is_empty()).then(|| Grants::read(grants));
    space.is_scripted = true;
    let mut host = Host { space, grants, may_write: name == b"RUN" };
    let result = sunstar_lua::run(&invocation, &mut host);
    space.is_scripted = false;
    // A pipeline of a script that loops would otherwise stop every replica for minutes.
    if result.starts_with(b"-ERR Script exceeded") && space.is_in_entry() {
        space.tables_mut().overruns.push(identity());
    }
    reply.encoded(&result);
    reply.check()
}
