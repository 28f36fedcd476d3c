//! Imports RDB files and append-only logs. The checksum comes last, so all files are read before anything is written.
//!
//! A log has a *base*, which is a snapshot or commands, and *increments* with the commands since. A manifest
//! lists them. Before Redis 7 all is in one file.
//!
//! The commands are not sent to the target. It expires keys by itself, so a key that the log renews later would be
//! gone; commands may span groups; and a rejected log must leave the target unchanged. They run in a state machine in
//! this process instead (`replay.rs`), whose clock is frozen: as when Redis loads a log, nothing expires.
//!
//! ```text
//! commands ─▶ the names of their keys
//! snapshot ─┬─ keys with such a name ─▶ state machine ◀─ commands
//!           └─ all others ───────────────────┴─▶ selection
//! ```
//!
//! Source: "Redis persistence" in Redis' documentation, and logs that Redis 7.2 to 8.8 and Valkey 9 wrote.

mod commands;
mod input_file;
mod manifest;
mod replay;
mod replay_machine;
mod source_files;
#[cfg(test)]
mod tests;
mod translation;

use std::collections::BTreeSet;

use sunstar_base::SlotSet;
use sunstar_cli::errln;
use sunstar_cli::failure::Failure;
use sunstar_rdb::Decoding;

use super::libraries::{Libraries, LibrarySync};
use super::options::{DatabaseFilter, Options};
use super::report::{ProgressPrinter, Report, unix_time_ms};
use super::selection::ImportAction;
use super::skipped::SkipOrigin;
use super::target::{KeyContent, KeyWrite, TargetCluster};
use super::write_batch::{BATCH_BYTES_MAX, BATCH_KEYS_MAX};
pub use commands::parse_aof_commands;
use input_file::InputFile;
pub use manifest::parse_manifest_entries;
use replay::AofReplay;
use source_files::SourceFiles;

/// When checking whether the target evicted imported keys, ignore keys that expire within this time: the target's clock
/// may be ahead, so they may simply have expired.
const EXPIRY_MARGIN_MS: i64 = 60_000;

/// A pass over a source. The first checks it, and changes nothing.
#[derive(Clone, Copy)]
struct Pass {
    activity: &'static str,
    decoding: Decoding,
}

const CHECKING: Pass = Pass { activity: "checking", decoding: Decoding::Whole };
const IMPORTING: Pass = Pass { activity: "importing", decoding: Decoding::KeepPacked };
const COMPARING: Pass = Pass { activity: "comparing", decoding: Decoding::KeepPacked };

pub(super) fn import(options: &Options, report: &mut Report) -> Result<(), Failure> {
    let database_filter = DatabaseFilter(options.database);
    let layouts = open_sources(options)?;
    let mut target = TargetCluster::connect(options)?;
    target.check_empty(options, database_filter)?;
    let (now, mut registry, mut sources) = (unix_time_ms(), LibrarySync::new(options), Vec::new());
    for (number, layout) in layouts.into_iter().enumerate() {
        let (source, mut libraries) =
            (FileSource::read(layout, now, report)?, Libraries::default());
        source.for_each_action(CHECKING, database_filter, &mut report.progress, |selected| {
            match selected {
                ImportAction::Write(write) if has_expired(&write, now) => report.expired_keys += 1,
                ImportAction::Write(write) => {
                    report.imported_keys += 1;
                    target.check_permission(write)?;
                }
                ImportAction::Library(code) => libraries.add(code),
                ImportAction::Skip(skip) => {
                    report.skipped.add(skip, SkipOrigin::RdbSnapshot(number))?;
                }
            }
            Ok(())
        })?;
        let libraries = source.aof_replay.as_ref().map_or(libraries, AofReplay::libraries);
        registry.set_libraries(number, libraries, &mut report.skipped)?;
        sources.push(source);
    }
    target.finish_acl_checks()?;
    registry.report_differences(&mut report.skipped)?;
    report.skipped.check_skips_allowed()?;
    report.skipped.flush()?;
    // Store function libraries first, so that the target's keys are untouched if it rejects a library.
    registry.update_target_libraries(&mut target, &mut report.skipped)?;
    report.library_count = registry.target_library_count();
    report.skipped.check_skips_allowed()?;
    if options.dry_run {
        return Ok(());
    }
    report.may_have_written_keys = true;
    if options.flush {
        target.clear(&SlotSet::full(), database_filter.databases())?;
    }
    let expected = target.count_keys(database_filter).map(|before| before + report.imported_keys);
    for source in &sources {
        source.for_each_action(IMPORTING, database_filter, &mut report.progress, |selected| {
            match selected {
                ImportAction::Write(write) if !has_expired(&write, now) => target.push(&write),
                _ => Ok(()),
            }
        })?;
        target.flush()?;
    }
    target.await_eviction();
    // Too few keys in the target need not mean eviction: some may have expired or overwritten others. So check each key.
    if expected
        .zip(target.count_keys(database_filter))
        .is_none_or(|(expected, found)| found < expected)
    {
        check_nothing_evicted(&sources, database_filter, &mut target, &mut report.progress)?;
    }
    Ok(())
}

/// Checks that every unexpired key exists, because a target at `maxmemory` accepts writes by evicting other keys.
fn check_nothing_evicted(
    sources: &[FileSource],
    database_filter: DatabaseFilter,
    target: &mut TargetCluster,
    progress: &mut ProgressPrinter,
) -> Result<(), Failure> {
    let (mut keys, mut bytes, mut absent) = (Vec::new(), 0, 0);
    for source in sources {
        source.for_each_action(COMPARING, database_filter, progress, |selected| {
            let ImportAction::Write(write) = selected else { return Ok(()) };
            let may_be_gone = match &write.content {
                KeyContent::Deleted => true,
                KeyContent::String(_) | KeyContent::Dump(_) => false,
                KeyContent::Collection(value) => value.has_field_ttls(),
            };
            if !may_be_gone && !has_expired(&write, unix_time_ms() + EXPIRY_MARGIN_MS) {
                bytes += write.key.len();
                keys.push((write.database, write.key));
            }
            if keys.len() >= BATCH_KEYS_MAX || bytes >= BATCH_BYTES_MAX {
                (absent, bytes) =
                    (absent + target.count_absent_keys(&std::mem::take(&mut keys))?, 0);
            }
            Ok(())
        })?;
    }
    match absent + target.count_absent_keys(&keys)? {
        0 => Ok(()),
        absent => Err(Failure::general(format!(
            "the import is incomplete; the target has evicted {absent} of its keys, or a client has deleted them: raise \
             `maxmemory` or --memory"
        ))),
    }
}

/// Opens all source files. An append-only log is opened once, even if several of its files are named.
fn open_sources(options: &Options) -> Result<Vec<SourceFiles>, Failure> {
    let (mut layouts, mut manifests) = (Vec::new(), BTreeSet::new());
    for path in &options.sources {
        match manifest::find_manifest(path)? {
            None => layouts.push(SourceFiles::from_file(path)?),
            Some(manifest) if manifests.insert(manifest.clone()) => {
                errln!("reading the whole append-only log of {}", manifest.display());
                layouts.push(SourceFiles::from_manifest(&manifest)?);
            }
            Some(_) => {}
        }
    }
    Ok(layouts)
}

fn has_expired(write: &KeyWrite, now: i64) -> bool {
    write.expiry_ms.is_some_and(|expiry| expiry <= now)
}

/// The data of one Redis instance: a snapshot and any commands logged after it.
struct FileSource {
    snapshot: Option<InputFile>,
    /// Whether the RDB file was given without an append-only log. If so, it must not be marked as an AOF base.
    is_snapshot_only: bool,
    /// The result of replaying the commands logged after the snapshot, if there are any.
    aof_replay: Option<AofReplay>,
}

impl FileSource {
    fn read(layout: SourceFiles, now_ms: i64, report: &mut Report) -> Result<Self, Failure> {
        let aof_replay = layout.replay(now_ms, report)?;
        let is_snapshot_only = !layout.has_manifest && aof_replay.is_none();
        Ok(Self { snapshot: layout.into_snapshot(), is_snapshot_only, aof_replay })
    }

    fn for_each_action(
        &self,
        Pass { activity, decoding }: Pass,
        database_filter: DatabaseFilter,
        progress: &mut ProgressPrinter,
        mut visit: impl FnMut(ImportAction) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if let Some(part) = &self.snapshot {
            let info = part.read_snapshot(activity, decoding, progress, |item| {
                let item = match &self.aof_replay {
                    Some(replay) => replay.keep_if_not_replayed(item),
                    None => Some(item),
                };
                item.map_or(Ok(()), |item| visit(database_filter.action_for_item(item, decoding)?))
            })?;
            if info.commands_offset.is_some() && !part.may_have_commands() {
                return Err(part.error(source_files::UNEXPECTED_COMMANDS_ERROR));
            }
            if info.is_aof_base && self.is_snapshot_only {
                return Err(part.error(source_files::INCOMPLETE_LOG_ERROR));
            }
        }
        self.aof_replay
            .as_ref()
            .map_or(Ok(()), |replay| replay.for_each_key(database_filter, visit))
    }
}
