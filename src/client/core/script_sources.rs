//! Sends a script's source only to a group that has asked for it (`schema/scripts.md`).
//!
//! ```text
//! its sources are held ───────▶ sent with their names ─▶ executed
//!                                      └─▶ deferred, with later calls ─▶ sent again with the sources ─▶ executed
//! ```
//!
//! A deferred call had no effect and keeps its order among the caller's calls, like a call deferred for lack of memory.

use std::collections::BTreeSet;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use sunstar_base::collections::Map;
use sunstar_base::sources::{self, Name};

use super::unrouted::UnroutedCommand;

#[derive(Debug, Default)]
pub(super) struct ScriptSources {
    /// Each script's source and reference count, by script name.
    by_name: Map<Name, (Arc<[u8]>, usize)>,
    /// By command ID (ticket), the hashes of the scripts that it runs: the first, and any others in a transaction.
    names_by_ticket: Map<u64, (Name, Vec<Name>)>,
}

impl ScriptSources {
    /// Returns `call` with only its scripts' hashes (`None` if it has no source), and keeps the sources for `ticket`.
    #[inline]
    pub(super) fn strip_sources(&mut self, ticket: u64, call: &[u8]) -> Option<Vec<u8>> {
        let (list, rest) = sources::split(call)?;
        let mut included = sources::read(list).filter(|(_, source)| !source.is_empty()).peekable();
        included.peek()?;
        for (name, source) in included {
            self.retain(ticket, name, || source.into());
        }
        let mut call = Vec::new();
        sources::write(sources::read(list).map(|(name, _)| (name, &[][..])), &mut call);
        call.extend_from_slice(rest);
        Some(call)
    }

    /// Keeps a script's source until the command with `ticket` has completed.
    pub(super) fn retain(&mut self, ticket: u64, name: &Name, source: impl FnOnce() -> Arc<[u8]>) {
        self.by_name.entry(*name).or_insert_with(|| (source(), 0)).1 += 1;
        let names = self.names_by_ticket.entry(ticket);
        names.and_modify(|(_, more)| more.push(*name)).or_insert((*name, Vec::new()));
    }

    #[inline]
    pub(super) fn release_for_ticket(&mut self, ticket: u64) {
        if !self.names_by_ticket.is_empty() {
            self.release_sources_of_ticket(ticket);
        }
    }

    fn release_sources_of_ticket(&mut self, ticket: u64) {
        let Some((first, more)) = self.names_by_ticket.remove(&ticket) else { return };
        for name in std::iter::once(first).chain(more) {
            if let Entry::Occupied(mut entry) = self.by_name.entry(name) {
                entry.get_mut().1 -= 1;
                if entry.get().1 == 0 {
                    entry.remove();
                }
            }
        }
    }

    /// Puts the source text back into a call that names scripts by hash, except for those in `sent_sources`, which
    /// earlier calls already carry. Returns false if a source is missing.
    pub(super) fn reinsert_sources(
        &self,
        command: &mut UnroutedCommand,
        sent_sources: &mut BTreeSet<Name>,
    ) -> bool {
        let encoded = command.call();
        let Some((list, rest)) = encoded.and_then(sources::split) else { return true };
        let supplied = sources::read(list).map(|(name, _)| {
            let (source, _) = self.by_name.get(name)?;
            Some((name, if sent_sources.insert(*name) { &source[..] } else { &[] }))
        });
        let Some(supplied) = supplied.collect::<Option<Vec<_>>>() else { return false };
        let mut call = Vec::new();
        sources::write(supplied, &mut call);
        call.extend_from_slice(rest);
        command.set_call(call);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_held_once_and_until_its_last_call_ends() {
        let (mut cache, mut call) = (ScriptSources::default(), Vec::new());
        sources::write([(&[b'a'; 40], &[b'x'; 1_000][..])], &mut call);
        for ticket in [1, 2] {
            assert!(cache.strip_sources(ticket, &call).is_some_and(|named| named.len() < 100));
        }
        for (ticket, left) in [(3, 1), (2, 1), (2, 1), (1, 0)] {
            cache.release_for_ticket(ticket);
            assert_eq!(cache.by_name.len(), left);
        }
        assert!(cache.names_by_ticket.is_empty());
    }
}
