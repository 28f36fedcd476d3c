//! Counts and names what an import leaves behind. Only a few names stay in memory; a file gets all.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use serde_json::{Value, json};
use sunstar_cli::failure::Failure;
use sunstar_rdb::{Error, Kind, Reader};

/// Something that is not imported.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Skip {
    pub(super) reason: Reason,
    pub(super) name: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    Type(Kind),
    Database(u64),
    /// A collection, or a key of another database than 0, for a target that has neither.
    OldTarget,
    EmptyKey,
    /// These two have the limit, in bytes.
    KeyTooLong(usize),
    ValueTooLarge(usize),
    /// A node of a Redis Cluster holds the key but not its slot, so no client sees it.
    ForeignSlot,
    /// The command of an append-only log that cannot be run, and its error if Sunstar knows it.
    Command(String),
    /// A library of functions that cannot be read.
    Functions,
    /// One that can, and why it is not loaded.
    Library(String),
    ModuleData,
}

/// Where a skip was found.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    /// In the snapshot of the file or primary with this number.
    Snapshot(usize),
    /// In a later write. A key can be counted many times here.
    Stream,
    /// Among the libraries of all sources.
    Libraries,
}

pub(super) struct Skipped {
    rows: BTreeMap<Reason, Row>,
    list: Option<BufWriter<File>>,
    is_allowed: bool,
}

#[derive(Default)]
struct Row {
    by_snapshot: BTreeMap<usize, u64>,
    libraries: u64,
    changes: u64,
    examples: Vec<String>,
}

const EXAMPLES_MAX: usize = 3;
const EXAMPLE_BYTES_MAX: usize = 60;

impl Skipped {
    pub(super) fn new(list: Option<&Path>, is_allowed: bool) -> Result<Self, Failure> {
        let list = list.map(File::create_new).transpose().map_err(|error| unwritable(&error))?;
        Ok(Self { rows: BTreeMap::new(), list: list.map(BufWriter::new), is_allowed })
    }

    pub(super) fn add(&mut self, skip: Skip, origin: Origin) -> Result<(), Failure> {
        let Skip { reason, name } = skip;
        if let Some(list) = &mut self.list {
            writeln!(list, "{reason}\t{}", quoted(&name)).map_err(|error| unwritable(&error))?;
        }
        let row = self.rows.entry(reason).or_default();
        match origin {
            Origin::Snapshot(number) => *row.by_snapshot.entry(number).or_default() += 1,
            Origin::Libraries => row.libraries += 1,
            Origin::Stream => row.changes += 1,
        }
        if row.examples.len() < EXAMPLES_MAX {
            let (shown, rest) = name.split_at(name.len().min(EXAMPLE_BYTES_MAX));
            let example = quoted(shown) + if rest.is_empty() { "" } else { "…" };
            if !row.examples.contains(&example) {
                row.examples.push(example);
            }
        }
        Ok(())
    }

    /// Resets the counts of a snapshot that is about to be replaced.
    pub(super) fn forget(&mut self, snapshot: usize) {
        for row in self.rows.values_mut() {
            row.by_snapshot.remove(&snapshot);
        }
    }

    /// Fails if anything was skipped without the user's consent.
    pub(super) fn check(&self) -> Result<(), Failure> {
        if self.is_allowed || self.rows.is_empty() {
            return Ok(());
        }
        let has_commands = self.rows.keys().any(|reason| matches!(reason, Reason::Command(_)));
        let list =
            if self.list.is_some() { "" } else { ", and --skipped-file FILE to list all of it" };
        let advice = if has_commands {
            ". Keys that are skipped for a command may arrive after BGREWRITEAOF, or from the running Redis"
        } else {
            ""
        };
        Err(Failure::failed(format!(
            "the source holds data that cannot be imported: add --skip-unsupported to go on \
             without it{list}{advice}"
        )))
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.list.as_mut().map_or(Ok(()), Write::flush).map_err(|error| unwritable(&error))
    }

    pub(super) fn to_json(&self) -> Value {
        let rows = self.rows.iter().map(|(reason, row)| {
            json!({
                "reason": reason.to_string(),
                "count": row.count(),
                "changes": row.changes,
                "examples": row.examples,
            })
        });
        rows.collect()
    }
}

impl Row {
    fn count(&self) -> u64 {
        self.by_snapshot.values().sum::<u64>() + self.libraries
    }
}

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (reason, row) in &self.rows {
            write!(f, "skipped, {reason}: {}", row.count())?;
            if row.changes > 0 {
                write!(f, ", and {} later changes", row.changes)?;
            }
            writeln!(f, " (such as {})", row.examples.join(", "))?;
        }
        Ok(())
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Type(kind) => write!(f, "type {kind}"),
            Self::Database(number) => write!(f, "database {number}"),
            Self::OldTarget => f.write_str("needs cluster version 3"),
            Self::EmptyKey => f.write_str("empty key"),
            Self::KeyTooLong(limit) => write!(f, "key above {} KiB", limit >> 10),
            Self::ValueTooLarge(limit) => write!(f, "value above {} MiB", limit >> 20),
            Self::ForeignSlot => f.write_str("slot of another node"),
            Self::Functions => f.write_str("function library"),
            Self::Library(cause) => write!(f, "function library ({cause})"),
            Self::Command(name) => write!(f, "command {name}"),
            Self::ModuleData => f.write_str("module data"),
        }
    }
}

/// A key as `redis-cli` reads it, and safe for a terminal.
pub(super) fn quoted(name: &[u8]) -> String {
    format!("\"{}\"", name.escape_ascii())
}

/// Where and why reading a snapshot has failed, and the remedy if that is known.
pub(super) fn unreadable_item(
    reader: &Reader<impl io::Read>,
    error: &Error,
) -> (String, Option<String>) {
    let key = reader.failed_key().map(|it| quoted(&it[..it.len().min(EXAMPLE_BYTES_MAX)]));
    let cause = key.map_or_else(|| error.to_string(), |key| format!("at the key {key}, {error}"));
    let version = reader
        .newer_version()
        .filter(|_| matches!(error, Error::UnknownType(_) | Error::Invalid(_)));
    let remedy = |version| {
        format!("it has RDB version {version}, so import from the running Redis with --scan")
    };
    (cause, version.map(remedy))
}

fn unwritable(error: &io::Error) -> Failure {
    let exists = error.kind() == io::ErrorKind::AlreadyExists;
    let remedy = if exists { "; remove it, or name a new file" } else { "" };
    Failure::failed(format!("cannot write --skipped-file: {error}{remedy}"))
}
