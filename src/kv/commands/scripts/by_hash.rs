//! `SOURCES list call…`: resolves the script sources that a call refers to by hash, and caches those that it includes.

use std::rc::Rc;

use sunstar_base::sources::{self, Name};

use crate::calls::failure::{Failure, MALFORMED, static_error};
use crate::calls::{Keyspace, Outcome};
use crate::state::sources::script_sha1;

/// The error for an unknown script hash. [`has_missing_source`] normally catches that earlier, but cannot look into a
/// command that is uploaded in pieces.
const SOURCE_MISSING: Failure =
    static_error("NOSCRIPT the group does not have the source: send it with the call");

/// Returns whether the call refers to a script source that is neither included nor cached.
#[inline]
pub(crate) fn has_missing_source(space: &Keyspace<'_>, call: &[u8]) -> bool {
    sources::split(call).is_some_and(|(list, _)| {
        space.rules().keeps_scripts()
            && sources::read(list)
                .any(|(name, it)| it.is_empty() && find_source(space, name).is_none())
    })
}

/// Makes the script sources listed in `list` available to the running call, and caches the new ones.
pub(crate) fn load_sources(space: &mut Keyspace<'_>, list: &[u8]) -> Outcome {
    let mut new = Vec::new();
    for (name, included) in sources::read(list) {
        sunstar_meter::charge_bytes(20, included.len());
        let source = match find_source(space, name) {
            Some(cached) if included.is_empty() || *cached == *included => cached,
            None if included.is_empty() => return Err(SOURCE_MISSING),
            _ if script_sha1(included) != *name => return Err(MALFORMED),
            _ => {
                new.push(*name);
                included.into()
            }
        };
        space.script_sources.insert(*name, source);
    }
    // Cache the new scripts only now. Doing so earlier could evict a script that this call refers to by hash.
    for name in new {
        let source = space.script_sources[&name].clone();
        if space.is_in_log_entry() {
            space.state_mut().script_sources.insert(name, source);
        } else {
            space.state().scripts_received_in_reads.borrow_mut().insert(name, source);
        }
    }
    Ok(())
}

fn find_source(space: &Keyspace<'_>, name: &Name) -> Option<Rc<[u8]>> {
    let state = space.state();
    let from_read_cache =
        || state.scripts_received_in_reads.borrow().get(name).filter(|_| !space.is_in_log_entry());
    state.script_sources.get(name).or_else(from_read_cache)
}
