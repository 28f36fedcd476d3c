//! Sends a script's source only to a group that has asked for it (`schema/scripts.md`).
//!
//! ```text
//! its sources are held ───────▶ sent with their names ─▶ executed
//!                                      └─▶ put off, with all behind it ─▶ sent again with the sources ─▶ executed
//! ```
//!
//! A call that is put off had no effect, and keeps its place among its caller's others, as when it lacks memory.

use std::collections::BTreeSet;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use sunstar_base::collections::Map;
use sunstar_base::sources::{self, Name};

use super::stray::Stray;

/// The sources of the calls that have no outcome yet.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// Each with how often `users` names it.
    held: Map<Name, (Arc<[u8]>, usize)>,
    /// By ticket: the first name, and the others, which only a transaction has.
    users: Map<u64, (Name, Vec<Name>)>,
}

impl Sources {
    /// If the call brings sources: holds them until its ticket is released, and returns it with their names alone.
    #[inline]
    pub(super) fn withhold(&mut self, ticket: u64, call: &[u8]) -> Option<Vec<u8>> {
        let (list, rest) = sources::split(call)?;
        let mut brought = sources::read(list).filter(|(_, source)| !source.is_empty()).peekable();
        brought.peek()?;
        for (name, source) in brought {
            self.hold(ticket, name, || source.into());
        }
        let mut call = Vec::new();
        sources::write(sources::read(list).map(|(name, _)| (name, &[][..])), &mut call);
        call.extend_from_slice(rest);
        Some(call)
    }

    /// Holds a source until the ticket is released.
    pub(super) fn hold(&mut self, ticket: u64, name: &Name, source: impl FnOnce() -> Arc<[u8]>) {
        self.held.entry(*name).or_insert_with(|| (source(), 0)).1 += 1;
        self.users
            .entry(ticket)
            .and_modify(|(_, more)| more.push(*name))
            .or_insert((*name, Vec::new()));
    }

    /// The command of this ticket has its outcome.
    #[inline]
    pub(super) fn release(&mut self, ticket: u64) {
        if !self.users.is_empty() {
            self.release_held(ticket);
        }
    }

    fn release_held(&mut self, ticket: u64) {
        let Some((first, more)) = self.users.remove(&ticket) else { return };
        for name in std::iter::once(first).chain(more) {
            if let Entry::Occupied(mut held) = self.held.entry(name) {
                held.get_mut().1 -= 1;
                if held.get().1 == 0 {
                    held.remove();
                }
            }
        }
    }

    /// Puts its sources back into a call, except those that the calls before it have `brought`. Returns whether it has
    /// all that it names.
    pub(super) fn supply(&self, stray: &mut Stray, brought: &mut BTreeSet<Name>) -> bool {
        let Some((list, rest)) = stray.call().and_then(sources::split) else { return true };
        let supplied = sources::read(list).map(|(name, _)| {
            let (source, _) = self.held.get(name)?;
            Some((name, if brought.insert(*name) { &source[..] } else { &[] }))
        });
        let Some(supplied) = supplied.collect::<Option<Vec<_>>>() else { return false };
        let mut call = Vec::new();
        sources::write(supplied, &mut call);
        call.extend_from_slice(rest);
        stray.set_call(call);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_held_once_and_until_its_last_call_ends() {
        let (mut held, mut call) = (Sources::default(), Vec::new());
        sources::write([(&[b'a'; 40], &[b'x'; 1_000][..])], &mut call);
        for ticket in [1, 2] {
            assert!(held.withhold(ticket, &call).is_some_and(|named| named.len() < 100));
        }
        for (ticket, left) in [(3, 1), (2, 1), (2, 1), (1, 0)] {
            held.release(ticket);
            assert_eq!(held.held.len(), left);
        }
        assert!(held.users.is_empty());
    }
}
