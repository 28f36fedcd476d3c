//! Replays an append-only log in a local state machine, loading only the keys that its commands name.
//!
//! A key that Sunstar cannot hold, or on which a command cannot be run, is *lost*. It then holds a placeholder: a string
//! that says why. Commands rename, move, expire, overwrite and delete it like any key, and whatever is computed from it
//! is lost too. **Invariant:** every key is as in Redis, or holds a placeholder.

use std::hash::BuildHasher;

use sunstar_base::call::call_of;
use sunstar_base::collections::Set;
use sunstar_base::decimal;
use sunstar_base::limits::DATABASES;
use sunstar_base::scope::database_of;
use sunstar_cli::failure::Failure;
use sunstar_commands::Id;
use sunstar_rdb::{Decoding, Item, Record, Value};

use super::commands::Argv;
use super::replay_machine::{ReplayError, ReplayMachine};
use super::translation::{self, KeyAccess};
use crate::libraries::Libraries;
use crate::options::DatabaseFilter;
use crate::selection::{ImportAction, action_for_key};
use crate::skipped::{SkipLog, SkipOrigin, SkipReason, SkippedItem};
use crate::target::{KeyContent, KeyWrite};

pub(super) struct AofReplay {
    machine: ReplayMachine,
    libraries: Libraries,
    now_ms: i64,
    /// Hashes of the key names that the AOF's commands use, in any database. These keys are loaded for the replay.
    aof_key_hashes: Set<u64>,
    /// Whether the replay needs all snapshot keys, because a command such as `SORT … BY` reads keys it does not name.
    needs_all_snapshot_keys: bool,
    /// Maps each snapshot database to its number after all `SWAPDB`s, or to `None` if it was flushed.
    database_map: [Option<u8>; DATABASES as usize],
    selected_database: u64,
    /// A random prefix that marks a value as a placeholder for an unimportable key. An index into `skip_reasons` follows.
    skip_marker_prefix: [u8; 16],
    skip_reasons: Vec<SkipReason>,
}

impl AofReplay {
    pub(super) fn new(now_ms: i64) -> Self {
        Self {
            machine: ReplayMachine::new(),
            libraries: Libraries::default(),
            now_ms,
            aof_key_hashes: Set::default(),
            needs_all_snapshot_keys: false,
            database_map: std::array::from_fn(|database| u8::try_from(database).ok()),
            selected_database: 0,
            skip_marker_prefix: fastrand::u128(..).to_le_bytes(),
            skip_reasons: Vec::new(),
        }
    }

    /// First pass over the AOF: records a command's keys, so that they are loaded from the snapshot for the replay.
    pub(super) fn record_command_keys(&mut self, words: Argv) {
        for words in translation::translate_command(words, self.now_ms) {
            self.needs_all_snapshot_keys |= translation::has_sort_patterns(&words);
            for key in translation::command_keys(&words) {
                self.aof_key_hashes.insert(self.aof_key_hashes.hasher().hash_one(key.name));
            }
        }
    }

    /// Second pass: loads a snapshot key or library into the replay's state machine if the AOF's commands need it.
    pub(super) fn load_if_needed(
        &mut self,
        item: Item,
        skipped: &mut SkipLog,
    ) -> Result<(), Failure> {
        match item {
            Item::Library(code) => self.libraries.add(code),
            Item::Key(Record { database, key: Some(key), value, expiry_ms })
                if let Some(database) = ALL_DATABASES.find(database)
                    && self.is_key_replayed(&key) =>
            {
                match action_for_key(database, key, value, expiry_ms) {
                    Ok(write) => self.store_key(&write, skipped)?,
                    Err(skip) => self.set_skip_marker(database, skip, expiry_ms, skipped)?,
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Selects database 0, in which each log file starts.
    pub(super) const fn begin_file(&mut self) {
        self.selected_database = 0;
    }

    /// Third pass: executes an AOF command on the keys that were loaded from the snapshot.
    pub(super) fn run_command(
        &mut self,
        words: Argv,
        skipped: &mut SkipLog,
    ) -> Result<(), Failure> {
        match (&words[0][..], &words[1..]) {
            (b"SELECT", [number]) if let Some(number @ 0..) = decimal::read(number) => {
                self.selected_database = number.cast_unsigned();
            }
            (b"FLUSHALL", _) => {
                (self.machine, self.database_map) = (ReplayMachine::new(), Default::default());
            }
            (b"FLUSHDB", _) => {
                if let Some(database) = ALL_DATABASES.find(self.selected_database) {
                    self.flush_database(database);
                }
            }
            (b"SWAPDB", [one, other])
                if let (Ok(one), Ok(other)) = (database_of(one), database_of(other)) =>
            {
                self.swap_databases(one, other);
            }
            (b"SELECT" | b"SWAPDB", _) => {
                return Err(Failure::general(format!(
                    "it holds `{}`, but Sunstar has the databases 0 to 15: start Redis on the log, and import from there",
                    words.join(&b' ').escape_ascii()
                )));
            }
            (b"FUNCTION", _) => {
                let applied = self.libraries.apply_command(&words);
                applied.or_else(|skip| skipped.add(skip, SkipOrigin::WriteAfterSnapshot))?;
            }
            _ => {
                for words in translation::translate_command(words, self.now_ms) {
                    match ALL_DATABASES.find(self.selected_database) {
                        Some(database) => self.write(database, &words, skipped)?,
                        None => self.skip_other_db(&words, skipped)?,
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) fn libraries(&self) -> Libraries {
        self.libraries.clone()
    }

    /// Updates an RDB item's database number to that after the AOF replay; `None` if its key was replayed or flushed.
    pub(super) fn keep_if_not_replayed(&self, mut item: Item) -> Option<Item> {
        if let Item::Key(Record { database, key, .. }) = &mut item
            && let Some(first) = ALL_DATABASES.find(*database)
        {
            let is_held = key.as_ref().is_some_and(|key| self.is_key_replayed(key));
            *database = self.database_map[usize::from(first)].filter(|_| !is_held)?.into();
        }
        Some(item)
    }

    /// Calls `visit` with the action (write or skip) that `selection` chooses for each key left by the AOF replay.
    pub(super) fn for_each_key(
        &self,
        selection: DatabaseFilter,
        mut visit: impl FnMut(ImportAction) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.machine.for_each_key(|record| {
            // A key that cannot be imported holds a placeholder value. Report it as skipped, unless it has expired anyway.
            if let Value::String(value) = &record.value
                && let Some(reason) = self.decode_skip_marker(value)
                && record.expiry_ms.is_none_or(|expiry| expiry > self.now_ms)
            {
                let name = record.key.unwrap_or_default();
                return visit(ImportAction::Skip(SkippedItem { reason, name }));
            }
            visit(selection.action_for_item(Item::Key(record), Decoding::Whole)?)
        })
    }

    fn is_key_replayed(&self, key: &[u8]) -> bool {
        self.needs_all_snapshot_keys
            || self.aof_key_hashes.contains(&self.aof_key_hashes.hasher().hash_one(key))
    }

    fn store_key(&mut self, write: &KeyWrite, skipped: &mut SkipLog) -> Result<(), Failure> {
        let KeyWrite { database, expiry_ms, .. } = *write;
        let stored =
            write.commands().try_for_each(|call| self.machine.execute(database, &call).map(drop));
        let Err(refusal) = stored else { return Ok(()) };
        let skip =
            SkippedItem { reason: skip_reason(b"RESTORE", refusal), name: write.key.clone() };
        self.set_skip_marker(database, skip, expiry_ms, skipped)
    }

    fn flush_database(&mut self, database: u8) {
        self.machine.flush_database(database);
        for mapped in &mut self.database_map {
            mapped.take_if(|mapped| *mapped == database);
        }
    }

    fn swap_databases(&mut self, one: u8, other: u8) {
        let call = call_of(["SWAPSLOTS", &one.to_string(), &other.to_string()]);
        self.machine.execute(0, &call).expect("the databases exist");
        for mapped in self.database_map.iter_mut().flatten().filter(|it| [one, other].contains(it))
        {
            *mapped = one + other - *mapped;
        }
    }

    fn write(&mut self, database: u8, words: &Argv, skipped: &mut SkipLog) -> Result<(), Failure> {
        let keys = translation::command_keys(words);
        let Err(reason) = self.execute(database, words, &keys) else { return Ok(()) };
        let written: Vec<_> = keys.iter().filter(|key| key.is_written).map(|it| it.name).collect();
        // Report the failed command itself if it may write unknown keys, which cannot be marked as skipped.
        if written.is_empty() || translation::command_spec(words).is_none() {
            let name = written.first().copied().or(words.get(1).map(Vec::as_slice));
            let skip =
                SkippedItem { reason: reason.clone(), name: name.unwrap_or_default().to_vec() };
            skipped.add(skip, SkipOrigin::WriteAfterSnapshot)?;
        }
        // Mark each key that the command writes as skipped, with a placeholder. Give it no TTL: the key may be a new one.
        written.into_iter().try_for_each(|name| {
            let skip = SkippedItem { reason: reason.clone(), name: name.to_vec() };
            self.set_skip_marker(database, skip, None, skipped)
        })
    }

    /// Executes a command, or returns why the keys that it writes cannot be imported.
    fn execute(
        &mut self,
        database: u8,
        words: &Argv,
        keys: &[KeyAccess<'_>],
    ) -> Result<(), SkipReason> {
        let name = || words[0].escape_ascii().take(64).map(char::from).collect();
        let command =
            translation::command_spec(words).ok_or_else(|| SkipReason::ReplayFailed(name()))?;
        if !keys.is_empty() && keys.iter().all(|key| !key.is_written) || command.is_read() {
            return Ok(());
        }
        let may_meet_placeholder = !self.skip_reasons.is_empty();
        if may_meet_placeholder && translation::has_sort_patterns(words) {
            return Err(SkipReason::ReplayFailed(name()));
        }
        // `SET … KEEPTTL` also depends on the old key, because a skipped key's placeholder value may lack the real expiry.
        if may_meet_placeholder
            && (!is_value_agnostic_command(command.id) || translation::keeps_expiry(words))
        {
            for key in keys.iter().filter(|key| key.is_read) {
                self.skip_reason_of_key(database, key.name).map_or(Ok(()), Err)?;
            }
        }
        match self.machine.execute(database, &call_of(words)) {
            // `MOVE` did nothing, because the target database still has the dummy that stands in for a key that was
            // skipped.
            Ok(reply) if may_meet_placeholder && command.id == Id::MOVE && reply == b":0\r\n" => {
                Err(SkipReason::ReplayFailed(name()))
            }
            Ok(_) => Ok(()),
            // Ignore a failed `DEL`, because a key that is rejected here cannot have been stored.
            Err(_) if command.id == Id::DEL => Ok(()),
            Err(refusal) => Err(skip_reason(&words[0], refusal)),
        }
    }

    /// Handles a command in a database that Sunstar does not support.
    fn skip_other_db(&mut self, words: &Argv, skipped: &mut SkipLog) -> Result<(), Failure> {
        let reason = SkipReason::OtherDatabase(self.selected_database);
        let skip = |name: &[u8]| SkippedItem { reason: reason.clone(), name: name.to_vec() };
        if let Some((database, key)) = translation::move_or_copy_target(words)
            && let Some(database) = ALL_DATABASES.find(database.cast_unsigned())
        {
            return self.set_skip_marker(database, skip(key), None, skipped);
        }
        let keys = translation::command_keys(words);
        let mut written = keys.iter().filter(|key| key.is_written && words[0] != b"DEL");
        written.try_for_each(|key| skipped.add(skip(key.name), SkipOrigin::WriteAfterSnapshot))
    }

    /// Marks an unimportable key by storing a placeholder value. If that fails, reports the key as skipped at once.
    fn set_skip_marker(
        &mut self,
        database: u8,
        skip: SkippedItem,
        expiry_ms: Option<i64>,
        skipped: &mut SkipLog,
    ) -> Result<(), Failure> {
        let known = self.skip_reasons.iter().position(|reason| *reason == skip.reason);
        let number = known.unwrap_or_else(|| {
            self.skip_reasons.push(skip.reason.clone());
            self.skip_reasons.len() - 1
        });
        let content =
            KeyContent::String([&self.skip_marker_prefix[..], &number.to_le_bytes()].concat());
        let write = KeyWrite { database, key: skip.name.clone(), content, expiry_ms };
        let is_held = write.commands().all(|call| self.machine.execute(database, &call).is_ok());
        if is_held { Ok(()) } else { skipped.add(skip, SkipOrigin::WriteAfterSnapshot) }
    }

    fn skip_reason_of_key(&mut self, database: u8, key: &[u8]) -> Option<SkipReason> {
        let reply =
            self.machine.execute(database, &call_of([b"GETRANGE", key, b"0", b"31"])).ok()?;
        let start = reply.iter().position(|&byte| byte == b'\n')? + 1;
        self.decode_skip_marker(reply[start..].strip_suffix(b"\r\n")?)
    }

    fn decode_skip_marker(&self, value: &[u8]) -> Option<SkipReason> {
        let number =
            usize::from_le_bytes(value.strip_prefix(&self.skip_marker_prefix)?.try_into().ok()?);
        self.skip_reasons.get(number).cloned()
    }
}

pub(super) const ALL_DATABASES: DatabaseFilter = DatabaseFilter(None);

/// Whether a command ignores the key's value, so that it can be replayed even if the value cannot be imported.
const fn is_value_agnostic_command(id: Id) -> bool {
    matches!(id, Id::COPY | Id::DEL | Id::MOVE | Id::RENAME | Id::SET)
        || matches!(id, Id::EXPIRE | Id::EXPIREAT | Id::PERSIST | Id::PEXPIRE | Id::PEXPIREAT)
}

fn skip_reason(command: &[u8], refusal: ReplayError) -> SkipReason {
    match refusal {
        ReplayError::TooLarge => SkipReason::ValueTooLarge,
        ReplayError::CommandFailed(error) => {
            SkipReason::ReplayFailed(format!("{} ({error})", command.escape_ascii()))
        }
    }
}
