//! Imports Redis function libraries.
//!
//! Each primary of a Redis Cluster has its own libraries, while Sunstar has one set, which receives their union.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::call::call_of;
use sunstar_cli::failure::Failure;
use sunstar_rdb::payload;

use super::options::Options;
use super::skipped::{SkipLog, SkipOrigin, SkipReason, SkippedItem};
use super::target::TargetCluster;

/// The code of each Redis function library in one source file or server, by library name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Libraries(BTreeMap<Vec<u8>, Vec<u8>>);

impl Libraries {
    pub(super) fn add(&mut self, code: Vec<u8>) {
        self.0.insert(library_name(&code).to_vec(), code);
    }

    /// Applies a `FUNCTION` command that Redis has executed.
    ///
    /// # Errors
    /// If it is unknown or its payload cannot be read.
    pub(super) fn apply_command(&mut self, command: &[Vec<u8>]) -> Result<(), SkippedItem> {
        let action = command.get(1).map_or_default(|it| it.to_ascii_uppercase());
        match (&action[..], command) {
            (b"LOAD", [_, _, .., code]) => self.add(code.clone()),
            (b"DELETE", [_, _, name]) => _ = self.0.remove(name),
            (b"FLUSH", _) => self.0.clear(),
            (b"RESTORE", [_, _, dump, policy @ ..])
                if let Ok(all) = payload::read_functions(dump) =>
            {
                if policy.iter().any(|it| it.eq_ignore_ascii_case(b"FLUSH")) {
                    self.0.clear();
                }
                for code in all {
                    self.add(code);
                }
            }
            _ => {
                let name = [&b"FUNCTION "[..], &action].concat();
                return Err(SkippedItem { reason: SkipReason::UnreadableLibrary, name });
            }
        }
        Ok(())
    }
}

/// Returns the name from a first line such as `#!lua name=library`, or the whole line if it has none.
fn library_name(code: &[u8]) -> &[u8] {
    let line = code.split(|&byte| byte == b'\n').next().unwrap_or_default();
    let mut words = line.split(u8::is_ascii_whitespace).filter_map(|word| word.split_at_checked(5));
    match words.find(|(label, _)| label.eq_ignore_ascii_case(b"name=")) {
        Some((_, [b'"', name @ .., b'"'] | [b'\'', name @ .., b'\''] | name)) => name,
        None => line,
    }
}

/// Copies the sources' function libraries to the target and keeps them current, leaving its other libraries alone.
pub(super) struct LibrarySync {
    /// How to handle a library that the target already has: `REPLACE` it, or `ENSURE` that it is identical.
    on_conflict: &'static str,
    /// The libraries of each source, keyed by the index of the file or primary.
    by_source: BTreeMap<usize, Libraries>,
    /// Maps a library's code to its encoding for the target, or to `None` once it is reported as skipped.
    encoding_cache: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    target_libraries: Libraries,
    /// Whether the target cluster has been updated since any source's function libraries last changed.
    is_synced: bool,
}

impl LibrarySync {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            on_conflict: if options.flush || options.merge { "REPLACE" } else { "ENSURE" },
            by_source: BTreeMap::new(),
            encoding_cache: BTreeMap::new(),
            target_libraries: Libraries::default(),
            is_synced: true,
        }
    }

    /// Records the function libraries of one import source, and reports those that Sunstar's Lua cannot load.
    pub(super) fn set_libraries(
        &mut self,
        source: usize,
        libraries: Libraries,
        skipped: &mut SkipLog,
    ) -> Result<(), Failure> {
        for (name, code) in &libraries.0 {
            if !self.encoding_cache.contains_key(code) {
                let encoded = encode_library(code);
                if let Err(cause) = &encoded {
                    skip_library(name, cause, skipped)?;
                }
                self.encoding_cache.insert(code.clone(), encoded.ok());
            }
        }
        self.by_source.insert(source, libraries);
        self.is_synced = false;
        Ok(())
    }

    /// Reports function libraries that differ between sources. During a live import, a brief difference is normal.
    pub(super) fn report_differences(&self, skipped: &mut SkipLog) -> Result<(), Failure> {
        let wanted = self.merged_libraries();
        let all = self.by_source.values().flat_map(|libraries| &libraries.0);
        let names: BTreeSet<_> =
            all.filter(|&(name, code)| wanted.0[name] != *code).map(|(name, _)| name).collect();
        names
            .into_iter()
            .try_for_each(|name| skip_library(name, "the sources differ in it", skipped))
    }

    /// Updates the target's libraries. Deletes before loading, because a function may have moved between libraries.
    pub(super) fn update_target_libraries(
        &mut self,
        target: &mut TargetCluster,
        skipped: &mut SkipLog,
    ) -> Result<(), Failure> {
        if std::mem::replace(&mut self.is_synced, true) {
            return Ok(());
        }
        let wanted = self.merged_libraries();
        for (name, _) in
            self.target_libraries.0.extract_if(.., |name, code| wanted.0.get(name) != Some(code))
        {
            target.change_libraries(&[b"DISCARD", &name])?.map_err(Failure::general)?;
        }
        for (name, code) in wanted.0 {
            let encoded = self.encoding_cache.get_mut(&code).expect("`set_libraries` has seen it");
            let Some(library) = encoded.as_deref() else { continue };
            if self.target_libraries.0.contains_key(&name) {
                continue;
            }
            match target.change_libraries(&[b"RESTORE", self.on_conflict.as_bytes(), library])? {
                Ok(()) => _ = self.target_libraries.0.insert(name, code),
                Err(refusal) => {
                    *encoded = None;
                    skip_library(&name, &format!("the target says {refusal}"), skipped)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn target_library_count(&self) -> usize {
        self.target_libraries.0.len()
    }

    /// Returns the union of all sources' libraries. On a name conflict, the first source wins.
    fn merged_libraries(&self) -> Libraries {
        Libraries(self.by_source.values().rev().flat_map(|libraries| libraries.0.clone()).collect())
    }
}

/// Encodes a library's name, code and function names, as specified in `schema/values.md`.
fn encode_library(code: &[u8]) -> Result<Vec<u8>, String> {
    let library = sunstar_lua::describe_library(code)?;
    let functions = library.functions.iter().map(|function| function.name.as_bytes());
    Ok(call_of([library.name.as_bytes(), code].into_iter().chain(functions)))
}

fn skip_library(name: &[u8], cause: &str, skipped: &mut SkipLog) -> Result<(), Failure> {
    let reason = SkipReason::BadLibrary(cause.replace(char::is_control, " "));
    skipped.add(SkippedItem { reason, name: name.to_vec() }, SkipOrigin::Libraries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_follow_the_commands_that_changed_them() {
        let mut libraries = Libraries::default();
        let mut after = |words: &[&[u8]]| {
            let command: Vec<_> = [&[&b"FUNCTION"[..]], words].concat();
            let command: Vec<_> = command.into_iter().map(<[u8]>::to_vec).collect();
            libraries.apply_command(&command).ok()?;
            Some(libraries.0.keys().flatten().copied().map(char::from).collect::<String>())
        };
        let dump = payload::dump_functions([&b"#!lua name=c\n"[..]].into_iter());
        assert_eq!(after(&[b"load", b"#!lua name=a\r\n1"]).unwrap(), "a");
        assert_eq!(after(&[b"LOAD", b"REPLACE", b"#!lua NAME=\"a\"\n2"]).unwrap(), "a");
        assert_eq!(after(&[b"LOAD", b"#!lua name=b\n"]).unwrap(), "ab");
        assert_eq!(after(&[b"RESTORE", &dump]).unwrap(), "abc");
        assert_eq!(after(&[b"DELETE", b"a"]).unwrap(), "bc");
        assert_eq!(after(&[b"RESTORE", &dump, b"flush"]).unwrap(), "c");
        assert_eq!(after(&[b"RESTORE", b"damaged"]), None);
        assert_eq!(after(&[b"FLUSH", b"ASYNC"]).unwrap(), "");
    }
}
