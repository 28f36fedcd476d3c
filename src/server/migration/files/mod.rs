//! Imports RDB files and append-only logs. The checksum comes last, so all files are read before anything is written.
//!
//! A log has a *base*, which is a snapshot or commands, and *increments* with the commands since. A manifest
//! lists them. Before Redis 7 all is in one file.
//!
//! The commands are not sent to the target. It expires keys by itself, so a key that the log renews later would be gone;
//! commands may span groups; and a log that is refused must leave the target alone. They run in a state machine in this
//! process instead (`replay.rs`), whose clock stands still, as Redis' does while it loads.
//!
//! ```text
//! commands ─▶ the names of their keys
//! snapshot ─┬─ keys with such a name ─▶ state machine ◀─ commands
//!           └─ all others ───────────────────┴─▶ selection
//! ```
//!
//! Source: "Redis persistence" in Redis' documentation, and logs that Redis 7.2 to 8.8 and Valkey 9 wrote.

mod commands;
mod dialect;
mod layout;
mod machine;
mod manifest;
mod part;
mod replay;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use sunstar_base::SlotSet;
use sunstar_cli::failure::Failure;

use super::libraries::{Libraries, Registry};
use super::options::{Databases, Options};
use super::report::{Progress, Report, date_ms};
use super::selection::{Selected, Selection};
use super::skipped::Origin;
use super::target::{BATCH_BYTES_MAX, BATCH_KEYS_MAX, Content, Target, Write};
pub use commands::log_commands;
use layout::Layout;
pub use manifest::manifest_parts;
use part::Part;
use replay::Replay;

/// A key that expires this soon may be gone when the target is asked, by the target's clock.
const CLOCK_MARGIN_MS: i64 = 60_000;

pub(super) fn import(options: &Options, report: &mut Report) -> Result<(), Failure> {
    let databases = Databases(options.database);
    let layouts = open(options)?;
    let mut target = Target::connect(options)?;
    target.check_empty(options, databases)?;
    let selection = Selection { databases, sizes: target.sizes()? };
    let (now, mut registry, mut sources) = (date_ms(), Registry::new(options), Vec::new());
    for (number, layout) in layouts.into_iter().enumerate() {
        let (source, mut libraries) = (Source::read(layout, now, report)?, Libraries::default());
        source.for_each("checking", selection, &mut report.progress, |selected| {
            match selected {
                Selected::Write(write) if has_expired(&write, now) => report.expired += 1,
                Selected::Write(write) => {
                    report.keys += 1;
                    target.check(write)?;
                }
                Selected::Library(code) => libraries.add(code),
                Selected::Skip(skip) => report.skipped.add(skip, Origin::Snapshot(number))?,
            }
            Ok(())
        })?;
        let libraries = source.replay.as_ref().map_or(libraries, Replay::libraries);
        registry.set(number, libraries, &mut report.skipped)?;
        sources.push(source);
    }
    target.finish_checks()?;
    registry.report_differences(&mut report.skipped)?;
    report.skipped.check()?;
    report.skipped.flush()?;
    // Before the keys, which then stay if the target refuses a library.
    registry.store(&mut target, &mut report.skipped)?;
    report.libraries = registry.count();
    report.skipped.check()?;
    if options.dry_run {
        return Ok(());
    }
    report.has_begun = true;
    if options.flush {
        target.clear(&SlotSet::full(), databases.all())?;
    }
    let expected = target.count(databases).map(|before| before + report.keys);
    for source in &sources {
        source.for_each(
            "importing",
            selection,
            &mut report.progress,
            |selected| match selected {
                Selected::Write(write) if !has_expired(&write, now) => target.push(write),
                _ => Ok(()),
            },
        )?;
        target.flush()?;
    }
    // Keys also go missing from the count if they have expired, or have replaced others.
    if expected.zip(target.count(databases)).is_none_or(|(expected, found)| found < expected) {
        check_nothing_evicted(&sources, selection, &mut target, &mut report.progress)?;
    }
    Ok(())
}

/// Looks for every key that cannot have expired. A target at its `maxmemory` accepts writes, and evicts others for them.
fn check_nothing_evicted(
    sources: &[Source],
    selection: Selection,
    target: &mut Target,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let (mut keys, mut bytes, mut absent) = (Vec::new(), 0, 0);
    for source in sources {
        source.for_each("comparing", selection, progress, |selected| {
            let Selected::Write(write) = selected else { return Ok(()) };
            let may_be_gone = match &write.content {
                Content::None => true,
                Content::String(_) => false,
                Content::Collection(value) => value.has_deadlines(),
            };
            if !may_be_gone && !has_expired(&write, date_ms() + CLOCK_MARGIN_MS) {
                bytes += write.key.len();
                keys.push((write.database, write.key));
            }
            if keys.len() >= BATCH_KEYS_MAX || bytes >= BATCH_BYTES_MAX {
                (absent, bytes) = (absent + target.count_absent(&std::mem::take(&mut keys))?, 0);
            }
            Ok(())
        })?;
    }
    match absent + target.count_absent(&keys)? {
        0 => Ok(()),
        absent => Err(Failure::failed(format!(
            "the import is incomplete; the target has evicted {absent} of its keys, or a client has deleted them: raise \
             `maxmemory` or --memory"
        ))),
    }
}

/// Opens all files. A log counts once, however many of its files are named.
fn open(options: &Options) -> Result<Vec<Layout>, Failure> {
    let (mut layouts, mut manifests) = (Vec::new(), BTreeSet::new());
    for path in &options.sources {
        match manifest::manifest_of(path)? {
            None => layouts.push(Layout::of_file(path)?),
            Some(manifest) if manifests.insert(manifest.clone()) => {
                eprintln!("reading the whole append-only log of {}", manifest.display());
                layouts.push(Layout::of_manifest(&manifest)?);
            }
            Some(_) => {}
        }
    }
    Ok(layouts)
}

fn has_expired(write: &Write, now: i64) -> bool {
    write.expiry_ms.is_some_and(|date| date <= now)
}

/// The data of one Redis.
struct Source {
    snapshot: Option<Part>,
    /// Whether the snapshot is a file on its own, so that it must not be the base of a log.
    is_alone: bool,
    /// What the commands after the snapshot have made of it, if there are any.
    replay: Option<Replay>,
}

impl Source {
    fn read(layout: Layout, now_ms: i64, report: &mut Report) -> Result<Self, Failure> {
        let replay = layout.replay(now_ms, report)?;
        let is_alone = !layout.has_manifest && replay.is_none();
        Ok(Self { snapshot: layout.into_snapshot(), is_alone, replay })
    }

    fn for_each(
        &self,
        activity: &str,
        selection: Selection,
        progress: &mut Progress,
        mut take: impl FnMut(Selected) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if let Some(part) = &self.snapshot {
            let ending = part.read_snapshot(activity, progress, |item| {
                let item = match &self.replay {
                    Some(replay) => replay.untouched(item),
                    None => Some(item),
                };
                item.map_or(Ok(()), |item| take(selection.item(item)?))
            })?;
            if ending.commands.is_some() && !part.may_go_on() {
                return Err(part.failed(layout::UNMARKED));
            }
            if ending.is_base && self.is_alone {
                return Err(part.failed(layout::INCOMPLETE));
            }
        }
        self.replay.as_ref().map_or(Ok(()), |replay| replay.for_each(selection, take))
    }
}
