//! `SOURCES list call…`: finds the sources that a call names, and keeps those that it brings.

use std::rc::Rc;

use sunstar_base::sources::{self, Name};

use crate::calls::failure::{Failure, MALFORMED, fixed};
use crate::calls::keyspace::Keyspace;
use crate::state::sources::name_of;

/// The error for a missing source in a staged call, which [`is_missing`] could not check first.
const NOT_KEPT: Failure =
    fixed("NOSCRIPT the group does not have the source: send it with the call");

/// Whether the call names a source that it does not bring and that is not here.
#[inline]
pub(crate) fn is_missing(space: &Keyspace<'_>, call: &[u8]) -> bool {
    sources::split(call).is_some_and(|(list, _)| {
        space.rules().keeps_scripts()
            && sources::read(list).any(|(name, it)| it.is_empty() && find(space, name).is_none())
    })
}

/// Gives `space` the script sources that `list` names, and stores the new ones.
pub(crate) fn load_sources(space: &mut Keyspace<'_>, list: &[u8]) -> Result<(), Failure> {
    let mut new = Vec::new();
    for (name, brought) in sources::read(list) {
        sunstar_meter::charge_bytes(20, brought.len());
        let source = match find(space, name) {
            Some(kept) if brought.is_empty() || *kept == *brought => kept,
            None if brought.is_empty() => return Err(NOT_KEPT),
            _ if name_of(brought) != *name => return Err(MALFORMED),
            _ => {
                new.push(*name);
                brought.into()
            }
        };
        space.sources.insert(*name, source);
    }
    // The new sources are stored only now, because they may displace those that the call names.
    for name in new {
        let source = space.sources[&name].clone();
        if space.is_in_entry() {
            space.state_mut().sources.insert(name, source);
        } else {
            space.state().read_sources.borrow_mut().insert(name, source);
        }
    }
    Ok(())
}

fn find(space: &Keyspace<'_>, name: &Name) -> Option<Rc<[u8]>> {
    let state = space.state();
    let of_reads = || state.read_sources.borrow().get(name).filter(|_| !space.is_in_entry());
    state.sources.get(name).or_else(of_reads)
}
