//! Which files hold the data of one Redis, and where their commands are.

use std::ops::Range;
use std::path::Path;

use sunstar_cli::failure::Failure;

use super::commands::{Commands, Words};
use super::manifest;
use super::part::{Part, unreadable};
use super::replay::Replay;
use crate::report::{Progress, Report};

pub(super) const INCOMPLETE: &str = "it is only a part of an append-only log, and lacks writes: name the whole \
                                     appendonlydir, with its manifest";
pub(super) const UNMARKED: &str = "commands follow a snapshot that does not announce them: start Redis on this \
                                   append-only file, and import from that Redis";
const REPAIR: &str = "copy the log again, or cut it there with `redis-check-aof --fix`";

/// The files with the data of one Redis, in the order in which it loads them. There is at least one.
pub(super) struct Layout {
    parts: Vec<Part>,
    pub(super) has_manifest: bool,
}

impl Layout {
    /// A file that no manifest lists. A replica may adopt its primary's snapshot as a base, so the name counts as well as
    /// the mark in the file.
    pub(super) fn of_file(path: &Path) -> Result<Self, Failure> {
        let (part, name) = (Part::open(path)?, path.to_string_lossy());
        if [".base.rdb", ".base.aof", ".incr.aof"].iter().any(|end| name.ends_with(end))
            || manifest::is_named_as_part(path)
        {
            return Err(part.failed(INCOMPLETE));
        }
        if let Some(log) = manifest::newer_log_beside(path) {
            eprintln!("warning: {} is newer than {part}, and is not imported", log.display());
        }
        Ok(Self { parts: vec![part], has_manifest: false })
    }

    pub(super) fn of_manifest(path: &Path) -> Result<Self, Failure> {
        let open = |file: &Path| {
            if file.exists() {
                return Part::open(file);
            }
            Err(Failure::failed(format!(
                "{} is missing from the append-only log: copy the directory again, while Redis does not rewrite it",
                file.display()
            )))
        };
        let files = manifest::files(path).map_err(|cause| unreadable(path, cause))?;
        let parts = files.iter().map(|file| open(file)).collect::<Result<_, _>>()?;
        if let Some(name) = manifest::unlisted_increment(path, &files) {
            return Err(Failure::failed(format!(
                "{} does not list {name}, which has later writes: copy the directory again or, if that file is not \
                 part of the log, move it away",
                path.display()
            )));
        }
        Ok(Self { parts, has_manifest: true })
    }

    pub(super) fn into_snapshot(self) -> Option<Part> {
        let has_snapshot = self.snapshot().is_some();
        self.parts.into_iter().next().filter(|_| has_snapshot)
    }

    /// Runs the commands, if there are any.
    pub(super) fn replay(
        &self,
        now_ms: i64,
        report: &mut Report,
    ) -> Result<Option<Replay>, Failure> {
        let Report { progress, skipped, .. } = report;
        let (mut replay, mut ranges) = (Replay::new(now_ms), Vec::new());
        for (number, part) in self.parts.iter().enumerate() {
            let range = self.commands_start(number, progress)?..part.size;
            let whole = read(part, &range, "reading", progress, |words| {
                replay.expect(words);
                Ok(())
            })?;
            self.check_end(number, whole)?;
            ranges.push(range.start..whole);
        }
        if ranges.iter().all(Range::is_empty) {
            return Ok(None);
        }
        if let Some(part) = self.snapshot() {
            part.read_snapshot("loading", progress, |item| replay.load(item, skipped))?;
        }
        for (part, range) in self.parts.iter().zip(&ranges) {
            replay.begin_file();
            read(part, range, "replaying", progress, |words| {
                replay.run(words, skipped).map_err(|failure| part.failed(failure.text))
            })?;
        }
        Ok(Some(replay))
    }

    fn snapshot(&self) -> Option<&Part> {
        let first = &self.parts[0];
        // Commands may be none, but even a snapshot without keys has a header.
        let is_commands = first.begins_with_commands()
            || self.has_manifest && first.size == 0 && !first.is_named_rdb();
        (!is_commands).then_some(first)
    }

    fn commands_start(&self, number: usize, progress: &mut Progress) -> Result<u64, Failure> {
        Ok(match self.snapshot().filter(|_| number == 0) {
            None => 0,
            Some(part) if part.may_go_on() => {
                part.read_snapshot("reading", progress, |_| Ok(()))?.commands.unwrap_or(part.size)
            }
            Some(part) => part.size,
        })
    }

    /// A crash leaves the last file with half a command or transaction. Redis drops that too.
    fn check_end(&self, number: usize, whole: u64) -> Result<(), Failure> {
        let part = &self.parts[number];
        if whole == part.size {
            return Ok(());
        }
        if number + 1 < self.parts.len() || whole == 0 && !self.has_manifest {
            return Err(part.failed(format!(
                "this append-only file is truncated after byte {whole}: copy it again"
            )));
        }
        eprintln!(
            "warning: {part} is truncated: its last {} bytes are an incomplete command or transaction, and are left out",
            part.size - whole
        );
        Ok(())
    }
}

/// Hands over the commands in a range, and returns where the last one ends that leaves no transaction open.
fn read(
    part: &Part,
    range: &Range<u64>,
    activity: &str,
    progress: &mut Progress,
    mut take: impl FnMut(Words) -> Result<(), Failure>,
) -> Result<u64, Failure> {
    let mut commands = Commands::new(part.input(range.start, range.end)?, range.clone());
    loop {
        part.show(activity, commands.whole, progress);
        match commands.next() {
            Ok(Some(words)) => take(words)?,
            Ok(None) => return Ok(commands.whole),
            Err(error) => {
                return Err(
                    part.failed(format!("after byte {}, {error}; {REPAIR}", commands.whole))
                );
            }
        }
    }
}
