//! Runs a log's commands on the keys that they name.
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
use sunstar_rdb::{Item, Record, Value};

use super::commands::Words;
use super::dialect::{self, Key};
use super::machine::{Machine, Refusal};
use crate::libraries::Libraries;
use crate::options::Databases;
use crate::selection::{Selected, Selection};
use crate::skipped::{Origin, Reason, Skip, Skipped};
use crate::target::{Content, Sizes, Write};

pub(super) struct Replay {
    machine: Machine,
    libraries: Libraries,
    now_ms: i64,
    /// Hashes of the names in the commands, whatever their database. The machine has the keys with these names.
    named: Set<u64>,
    /// Whether it has all keys instead.
    has_all: bool,
    /// Where the other keys of each database of the snapshot are by now. `None`: they were flushed.
    places: [Option<u8>; DATABASES as usize],
    selected: u64,
    /// A placeholder is this random number, which no real value begins with, and a position in `reasons`.
    mark: [u8; 16],
    reasons: Vec<Reason>,
}

impl Replay {
    pub(super) fn new(now_ms: i64) -> Self {
        Self {
            machine: Machine::new(),
            libraries: Libraries::default(),
            now_ms,
            named: Set::default(),
            has_all: false,
            places: std::array::from_fn(|database| u8::try_from(database).ok()),
            selected: 0,
            mark: fastrand::u128(..).to_le_bytes(),
            reasons: Vec::new(),
        }
    }

    /// First step, for every command: notes which keys it needs.
    pub(super) fn expect(&mut self, words: Words) {
        for words in dialect::translate(words, self.now_ms) {
            self.has_all |= dialect::has_patterns(&words);
            for key in dialect::keys(&words) {
                self.named.insert(self.named.hasher().hash_one(key.name));
            }
        }
    }

    /// Second step, for every item of the snapshot: takes it if the commands need it.
    pub(super) fn load(&mut self, item: Item, skipped: &mut Skipped) -> Result<(), Failure> {
        match item {
            Item::Library(code) => self.libraries.add(code),
            Item::Key(Record { database, key: Some(key), value, expiry_ms })
                if let Some(database) = ALL.find(database)
                    && self.holds(&key) =>
            {
                match EVERYTHING.key(database, key, value, expiry_ms) {
                    Ok(write) => self.put(&write, skipped)?,
                    Err(skip) => self.lose(database, skip, expiry_ms, skipped)?,
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Each file begins in database 0.
    pub(super) const fn begin_file(&mut self) {
        self.selected = 0;
    }

    /// Third step, for every command.
    pub(super) fn run(&mut self, words: Words, skipped: &mut Skipped) -> Result<(), Failure> {
        match (&words[0][..], &words[1..]) {
            (b"SELECT", [number]) if let Some(number @ 0..) = decimal::read(number) => {
                self.selected = number.cast_unsigned();
            }
            (b"FLUSHALL", _) => (self.machine, self.places) = (Machine::new(), Default::default()),
            (b"FLUSHDB", _) => ALL.find(self.selected).into_iter().for_each(|it| self.flush(it)),
            (b"SWAPDB", [one, other])
                if let (Ok(one), Ok(other)) = (database_of(one), database_of(other)) =>
            {
                self.swap(one, other);
            }
            (b"SELECT" | b"SWAPDB", _) => {
                return Err(Failure::failed(format!(
                    "it holds `{}`, but Sunstar has the databases 0 to 15: start Redis on the log, and import from there",
                    words.join(&b' ').escape_ascii()
                )));
            }
            (b"FUNCTION", _) => {
                self.libraries.follow(&words).or_else(|skip| skipped.add(skip, Origin::Stream))?;
            }
            _ => {
                for words in dialect::translate(words, self.now_ms) {
                    match ALL.find(self.selected) {
                        Some(database) => self.write(database, &words, skipped)?,
                        None => self.write_elsewhere(&words, skipped)?,
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) fn libraries(&self) -> Libraries {
        self.libraries.clone()
    }

    /// An item of the snapshot, in its present database, unless the machine has it or it was flushed.
    pub(super) fn untouched(&self, mut item: Item) -> Option<Item> {
        if let Item::Key(Record { database, key, .. }) = &mut item
            && let Some(first) = ALL.find(*database)
        {
            let is_held = key.as_ref().is_some_and(|key| self.holds(key));
            *database = self.places[usize::from(first)].filter(|_| !is_held)?.into();
        }
        Some(item)
    }

    /// Hands over the keys that the machine has.
    pub(super) fn for_each(
        &self,
        selection: Selection,
        mut take: impl FnMut(Selected) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.machine.for_each(|record| {
            // A placeholder that has expired counts as any other such key.
            if let Value::String(value) = &record.value
                && let Some(reason) = self.reason_in(value)
                && record.expiry_ms.is_none_or(|date| date > self.now_ms)
            {
                return take(Selected::Skip(Skip { reason, name: record.key.unwrap_or_default() }));
            }
            take(selection.item(Item::Key(record))?)
        })
    }

    fn holds(&self, key: &[u8]) -> bool {
        self.has_all || self.named.contains(&self.named.hasher().hash_one(key))
    }

    fn put(&mut self, write: &Write, skipped: &mut Skipped) -> Result<(), Failure> {
        let Write { database, expiry_ms, .. } = *write;
        match write.calls().try_for_each(|call| self.machine.call(database, &call).map(drop)) {
            Ok(()) => Ok(()),
            Err(refusal) => {
                let skip = Skip { reason: reason_of(b"RESTORE", refusal), name: write.key.clone() };
                self.lose(database, skip, expiry_ms, skipped)
            }
        }
    }

    fn flush(&mut self, database: u8) {
        self.machine.flush(database);
        for place in &mut self.places {
            place.take_if(|place| *place == database);
        }
    }

    fn swap(&mut self, one: u8, other: u8) {
        let call = call_of(["SWAPSLOTS", &one.to_string(), &other.to_string()]);
        self.machine.call(0, &call).expect("the databases exist");
        for place in self.places.iter_mut().flatten().filter(|it| [one, other].contains(it)) {
            *place = one + other - *place;
        }
    }

    fn write(&mut self, database: u8, words: &Words, skipped: &mut Skipped) -> Result<(), Failure> {
        let keys = dialect::keys(words);
        let Err(reason) = self.execute(database, words, &keys) else { return Ok(()) };
        let written: Vec<_> = keys.iter().filter(|key| key.is_written).map(|it| it.name).collect();
        // It may have changed more than the keys that are known, so deleting those does not make up for it.
        if written.is_empty() || dialect::row(words).is_none() {
            let name = written.first().copied().or(words.get(1).map(Vec::as_slice));
            let skip = Skip { reason: reason.clone(), name: name.unwrap_or_default().to_vec() };
            skipped.add(skip, Origin::Stream)?;
        }
        // Without an expiry: the key may have been emptied and made anew.
        written.into_iter().try_for_each(|name| {
            self.lose(database, Skip { reason: reason.clone(), name: name.to_vec() }, None, skipped)
        })
    }

    /// Runs a command, or returns why the keys that it writes are lost.
    fn execute(&mut self, database: u8, words: &Words, keys: &[Key<'_>]) -> Result<(), Reason> {
        let name = || words[0].escape_ascii().take(64).map(char::from).collect();
        let command = dialect::row(words).ok_or_else(|| Reason::Command(name()))?;
        if !keys.is_empty() && keys.iter().all(|key| !key.is_written) || command.reads() {
            return Ok(());
        }
        let may_meet_placeholder = !self.reasons.is_empty();
        if may_meet_placeholder && dialect::has_patterns(words) {
            return Err(Reason::Command(name()));
        }
        // A placeholder may lack the expiry of its key.
        if may_meet_placeholder && (!ignores_value(command.id) || dialect::keeps_expiry(words)) {
            for key in keys.iter().filter(|key| key.is_input) {
                self.reason_of_key(database, key.name).map_or(Ok(()), Err)?;
            }
        }
        match self.machine.call(database, &call_of(words)) {
            // A placeholder was in the way, of a key that Redis no longer had.
            Ok(reply) if may_meet_placeholder && command.id == Id::MOVE && reply == b":0\r\n" => {
                Err(Reason::Command(name()))
            }
            Ok(_) => Ok(()),
            // Nothing is lost by failing to delete a key that cannot exist.
            Err(_) if command.id == Id::DEL => Ok(()),
            Err(refusal) => Err(reason_of(&words[0], refusal)),
        }
    }

    /// A command in a database that Sunstar lacks.
    fn write_elsewhere(&mut self, words: &Words, skipped: &mut Skipped) -> Result<(), Failure> {
        let reason = Reason::Database(self.selected);
        let skip = |name: &[u8]| Skip { reason: reason.clone(), name: name.to_vec() };
        if let Some((database, key)) = dialect::destination(words)
            && let Some(database) = ALL.find(database.cast_unsigned())
        {
            return self.lose(database, skip(key), None, skipped);
        }
        let keys = dialect::keys(words);
        let mut written = keys.iter().filter(|key| key.is_written && words[0] != b"DEL");
        written.try_for_each(|key| skipped.add(skip(key.name), Origin::Stream))
    }

    /// Gives a key a placeholder, or reports it at once if even that cannot be.
    fn lose(
        &mut self,
        database: u8,
        skip: Skip,
        expiry_ms: Option<i64>,
        skipped: &mut Skipped,
    ) -> Result<(), Failure> {
        let known = self.reasons.iter().position(|reason| *reason == skip.reason);
        let number = known.unwrap_or_else(|| {
            self.reasons.push(skip.reason.clone());
            self.reasons.len() - 1
        });
        let content = Content::String([&self.mark[..], &number.to_le_bytes()].concat());
        let write = Write { database, key: skip.name.clone(), content, expiry_ms };
        let is_held = write.calls().all(|call| self.machine.call(database, &call).is_ok());
        if is_held { Ok(()) } else { skipped.add(skip, Origin::Stream) }
    }

    fn reason_of_key(&mut self, database: u8, key: &[u8]) -> Option<Reason> {
        let reply = self.machine.call(database, &call_of([b"GETRANGE", key, b"0", b"31"])).ok()?;
        let start = reply.iter().position(|&byte| byte == b'\n')? + 1;
        self.reason_in(reply[start..].strip_suffix(b"\r\n")?)
    }

    fn reason_in(&self, value: &[u8]) -> Option<Reason> {
        let number = usize::from_le_bytes(value.strip_prefix(&self.mark)?.try_into().ok()?);
        self.reasons.get(number).cloned()
    }
}

const ALL: Databases = Databases(None);
/// What the machine can hold. The target may take less.
pub(super) const EVERYTHING: Selection = Selection { databases: ALL, sizes: Sizes::LONG };

/// Whether a command does the same to a placeholder as to the value that it stands for.
const fn ignores_value(id: Id) -> bool {
    matches!(
        id,
        Id::COPY
            | Id::DEL
            | Id::EXPIRE
            | Id::EXPIREAT
            | Id::MOVE
            | Id::PERSIST
            | Id::PEXPIRE
            | Id::PEXPIREAT
            | Id::RENAME
            | Id::SET
    )
}

fn reason_of(command: &[u8], refusal: Refusal) -> Reason {
    match refusal {
        Refusal::TooLarge => Reason::ValueTooLarge(Sizes::LONG.value_max),
        Refusal::Error(error) => Reason::Command(format!("{} ({error})", command.escape_ascii())),
    }
}
