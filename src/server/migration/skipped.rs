//! Counts and lists the items that an import skips. Memory holds a few examples; `--skipped-file` gets all.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use serde_json::{Value, json};
use sunstar_base::limits::{LONG_KEY_MAX, LONG_VALUE_MAX};
use sunstar_cli::failure::Failure;
use sunstar_rdb::{Error, Reader, TypeName};

/// A key or library that is not imported, with the reason.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SkippedItem {
    pub(super) reason: SkipReason,
    pub(super) name: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SkipReason {
    UnsupportedType(TypeName),
    OtherDatabase(u64),
    /// The key is longer than the given limit, in bytes.
    KeyTooLong,
    ValueTooLarge,
    /// A node of a Redis Cluster holds the key but not its slot, so no client sees it.
    UnownedSlot,
    /// A command in an append-only log cannot be replayed. Holds its name and, if Sunstar ran it, its error.
    ReplayFailed(String),
    UnreadableLibrary,
    /// A function library was read but cannot be loaded, for the given reason.
    BadLibrary(String),
    ModuleData,
}

#[derive(Clone, Copy)]
pub(super) enum SkipOrigin {
    /// The skipped item was in the RDB snapshot of the source file or primary with this index.
    RdbSnapshot(usize),
    /// The item is a write made after the source's RDB snapshot. Each write counts, even if it is to the same key.
    WriteAfterSnapshot,
    /// The merged function libraries of all sources.
    Libraries,
}

pub(super) struct SkipLog {
    by_reason: BTreeMap<SkipReason, SkipCounts>,
    file: Option<BufWriter<File>>,
    allows_skipping: bool,
}

#[derive(Default)]
struct SkipCounts {
    count_by_snapshot: BTreeMap<usize, u64>,
    libraries: u64,
    writes_after_snapshot: u64,
    examples: Vec<String>,
}

const EXAMPLES_MAX: usize = 3;
const PRINTED_KEY_BYTES_MAX: usize = 60;

impl SkipLog {
    pub(super) fn new(list: Option<&Path>, allows_skipping: bool) -> Result<Self, Failure> {
        let list =
            list.map(File::create_new).transpose().map_err(|error| skip_log_error(&error))?;
        Ok(Self { by_reason: BTreeMap::new(), file: list.map(BufWriter::new), allows_skipping })
    }

    pub(super) fn add(&mut self, skip: SkippedItem, origin: SkipOrigin) -> Result<(), Failure> {
        let SkippedItem { reason, name } = skip;
        if let Some(list) = &mut self.file {
            writeln!(list, "{reason}\t{}", quote_key(&name))
                .map_err(|error| skip_log_error(&error))?;
        }
        let row = self.by_reason.entry(reason).or_default();
        match origin {
            SkipOrigin::RdbSnapshot(number) => {
                *row.count_by_snapshot.entry(number).or_default() += 1;
            }
            SkipOrigin::Libraries => row.libraries += 1,
            SkipOrigin::WriteAfterSnapshot => row.writes_after_snapshot += 1,
        }
        if row.examples.len() < EXAMPLES_MAX {
            let (shown, rest) = name.split_at(name.len().min(PRINTED_KEY_BYTES_MAX));
            let example = quote_key(shown) + if rest.is_empty() { "" } else { "…" };
            if !row.examples.contains(&example) {
                row.examples.push(example);
            }
        }
        Ok(())
    }

    /// Resets the counts of items skipped in a source's snapshot, because a newer snapshot is about to replace it.
    pub(super) fn reset_snapshot_counts(&mut self, snapshot: usize) {
        for row in self.by_reason.values_mut() {
            row.count_by_snapshot.remove(&snapshot);
        }
    }

    pub(super) fn check_skips_allowed(&self) -> Result<(), Failure> {
        if self.allows_skipping || self.by_reason.is_empty() {
            return Ok(());
        }
        let has_commands =
            self.by_reason.keys().any(|reason| matches!(reason, SkipReason::ReplayFailed(_)));
        let list =
            if self.file.is_some() { "" } else { ", and --skipped-file FILE to list all of it" };
        let advice = if has_commands {
            ". Keys that are skipped for a command may arrive after BGREWRITEAOF, or from the running Redis"
        } else {
            ""
        };
        Err(Failure::general(format!(
            "the source holds data that cannot be imported: add --skip-unsupported to go on \
             without it{list}{advice}"
        )))
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.file.as_mut().map_or(Ok(()), Write::flush).map_err(|error| skip_log_error(&error))
    }

    pub(super) fn to_json(&self) -> Value {
        let rows = self.by_reason.iter().map(|(reason, row)| {
            json!({
                "reason": reason.to_string(),
                "count": row.item_count(),
                "changes": row.writes_after_snapshot,
                "examples": row.examples,
            })
        });
        rows.collect()
    }
}

impl SkipCounts {
    fn item_count(&self) -> u64 {
        self.count_by_snapshot.values().sum::<u64>() + self.libraries
    }
}

impl fmt::Display for SkipLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (reason, row) in &self.by_reason {
            write!(f, "skipped, {reason}: {}", row.item_count())?;
            if row.writes_after_snapshot > 0 {
                write!(f, ", and {} later changes", row.writes_after_snapshot)?;
            }
            writeln!(f, " (such as {})", row.examples.join(", "))?;
        }
        Ok(())
    }
}

impl fmt::Display for SkipReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnsupportedType(kind) => write!(f, "type {kind}"),
            Self::OtherDatabase(number) => write!(f, "database {number}"),
            Self::KeyTooLong => write!(f, "key above {} KiB", LONG_KEY_MAX >> 10),
            Self::ValueTooLarge => write!(f, "value above {} MiB", LONG_VALUE_MAX >> 20),
            Self::UnownedSlot => f.write_str("slot of another node"),
            Self::UnreadableLibrary => f.write_str("function library"),
            Self::BadLibrary(cause) => write!(f, "function library ({cause})"),
            Self::ReplayFailed(name) => write!(f, "command {name}"),
            Self::ModuleData => f.write_str("module data"),
        }
    }
}

/// Quotes and escapes a key so that `redis-cli` accepts it and it is safe to print to a terminal.
pub(super) fn quote_key(name: &[u8]) -> String {
    format!("\"{}\"", name.escape_ascii())
}

/// Describes where and why reading a snapshot failed, with a remedy if one is known.
pub(super) fn describe_rdb_error(
    reader: &Reader<impl io::BufRead>,
    error: &Error,
) -> (String, Option<String>) {
    let key = reader.failed_key().map(|it| quote_key(&it[..it.len().min(PRINTED_KEY_BYTES_MAX)]));
    let cause = key.map_or_else(|| error.to_string(), |key| format!("at the key {key}, {error}"));
    let version = reader
        .unknown_version()
        .filter(|_| matches!(error, Error::UnknownType(_) | Error::Invalid(_)));
    let remedy = |version| {
        format!("it has RDB version {version}, so import from the running Redis with --scan")
    };
    (cause, version.map(remedy))
}

fn skip_log_error(error: &io::Error) -> Failure {
    let exists = error.kind() == io::ErrorKind::AlreadyExists;
    let remedy = if exists { "; remove it, or name a new file" } else { "" };
    Failure::general(format!("cannot write --skipped-file: {error}{remedy}"))
}
