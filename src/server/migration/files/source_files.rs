//! Determines which files hold the data of one Redis instance, and where their commands start.
//!
//! Naming the directory, its manifest or any listed file imports the whole log. A base or increment without its
//! manifest is refused, and so is a log with an empty RDB base or a later increment that is not listed. An RDB file
//! beside a newer log gives a warning.

use std::ops::Range;
use std::path::Path;

use sunstar_cli::errln;
use sunstar_cli::failure::Failure;
use sunstar_rdb::Decoding;

use super::commands::{Argv, CommandReader};
use super::input_file::{InputFile, read_error};
use super::manifest;
use super::replay::AofReplay;
use crate::report::{ProgressPrinter, Report};

pub(super) const INCOMPLETE_LOG_ERROR: &str = "it is only a part of an append-only log, and lacks writes: name the whole \
                                     appendonlydir, with its manifest";
pub(super) const UNEXPECTED_COMMANDS_ERROR: &str = "commands follow a snapshot that does not announce them: start Redis on this \
                                   append-only file, and import from that Redis";
const REPAIR_HINT: &str = "copy the log again, or cut it there with `redis-check-aof --fix`";

/// The data files of one Redis instance, in the order in which Redis loads them. Never empty.
pub(super) struct SourceFiles {
    files: Vec<InputFile>,
    pub(super) has_manifest: bool,
}

impl SourceFiles {
    /// Opens a standalone RDB or AOF file. Rejects a part of a multi-part AOF by its file name, because the contents
    /// may not tell: a Redis replica can reuse its primary's plain RDB file as its AOF base.
    pub(super) fn from_file(path: &Path) -> Result<Self, Failure> {
        let (part, name) = (InputFile::open(path)?, path.to_string_lossy());
        if [".base.rdb", ".base.aof", ".incr.aof"].iter().any(|end| name.ends_with(end))
            || manifest::has_aof_file_name(path)
        {
            return Err(part.error(INCOMPLETE_LOG_ERROR));
        }
        if let Some(log) = manifest::find_newer_aof_dir(path) {
            errln!("warning: {} is newer than {part}, and is not imported", log.display());
        }
        Ok(Self { files: vec![part], has_manifest: false })
    }

    pub(super) fn from_manifest(path: &Path) -> Result<Self, Failure> {
        let open = |file: &Path| {
            if file.exists() {
                return InputFile::open(file);
            }
            Err(Failure::general(format!(
                "{} is missing from the append-only log: copy the directory again, while Redis does not rewrite it",
                file.display()
            )))
        };
        let files = manifest::listed_files(path).map_err(|cause| read_error(path, cause))?;
        let parts = files.iter().map(|file| open(file)).collect::<Result<_, _>>()?;
        if let Some(name) = manifest::find_unlisted_aof(path, &files) {
            return Err(Failure::general(format!(
                "{} does not list {name}, which has later writes: copy the directory again or, if that file is not \
                 part of the log, move it away",
                path.display()
            )));
        }
        Ok(Self { files: parts, has_manifest: true })
    }

    pub(super) fn into_snapshot(self) -> Option<InputFile> {
        let has_snapshot = self.snapshot().is_some();
        self.files.into_iter().next().filter(|_| has_snapshot)
    }

    /// Replays the logged commands in a local state machine. Returns `None` if there are no commands.
    pub(super) fn replay(
        &self,
        now_ms: i64,
        report: &mut Report,
    ) -> Result<Option<AofReplay>, Failure> {
        let Report { progress, skipped, .. } = report;
        let (mut replay, mut ranges) = (AofReplay::new(now_ms), Vec::new());
        for (number, part) in self.files.iter().enumerate() {
            let range = self.first_command_offset(number, progress)?..part.size;
            let whole = read_commands(part, &range, "reading", progress, |words| {
                replay.record_command_keys(words);
                Ok(())
            })?;
            self.check_truncation(number, whole)?;
            ranges.push(range.start..whole);
        }
        if ranges.iter().all(Range::is_empty) {
            return Ok(None);
        }
        if let Some(part) = self.snapshot() {
            part.read_snapshot("loading", Decoding::Whole, progress, |item| {
                replay.load_if_needed(item, skipped)
            })?;
        }
        for (part, range) in self.files.iter().zip(&ranges) {
            replay.begin_file();
            read_commands(part, range, "replaying", progress, |words| {
                replay.run_command(words, skipped).map_err(|failure| part.error(failure.text))
            })?;
        }
        Ok(Some(replay))
    }

    fn snapshot(&self) -> Option<&InputFile> {
        let first = &self.files[0];
        // An empty file can only be a command log, because even a snapshot without keys has a header.
        let is_commands = first.begins_with_commands()
            || self.has_manifest && first.size == 0 && !first.is_named_rdb();
        (!is_commands).then_some(first)
    }

    fn first_command_offset(
        &self,
        number: usize,
        progress: &mut ProgressPrinter,
    ) -> Result<u64, Failure> {
        Ok(match self.snapshot().filter(|_| number == 0) {
            None => 0,
            Some(part) if part.may_have_commands() => part
                .read_snapshot("reading", Decoding::Whole, progress, |_| Ok(()))?
                .commands_offset
                .unwrap_or(part.size),
            Some(part) => part.size,
        })
    }

    /// Tolerates an incomplete command or transaction at the end of the last file, as Redis does after a crash.
    fn check_truncation(&self, number: usize, whole: u64) -> Result<(), Failure> {
        let part = &self.files[number];
        if whole == part.size {
            return Ok(());
        }
        if number + 1 < self.files.len() || whole == 0 && !self.has_manifest {
            return Err(part.error(format!(
                "this append-only file is truncated after byte {whole}: copy it again"
            )));
        }
        errln!(
            "warning: {part} is truncated: its last {} bytes are an incomplete command or transaction, and are left out",
            part.size - whole
        );
        Ok(())
    }
}

/// Passes each command in `range` to `visit`. Returns the offset after the last one that leaves no transaction open.
fn read_commands(
    part: &InputFile,
    range: &Range<u64>,
    activity: &str,
    progress: &mut ProgressPrinter,
    mut visit: impl FnMut(Argv) -> Result<(), Failure>,
) -> Result<u64, Failure> {
    let mut commands =
        CommandReader::new(part.range_reader(range.start, range.end)?, range.clone());
    progress.begin_pass();
    loop {
        let done = commands.valid_length - range.start;
        progress.show_pass(activity, part, done, range.end - range.start);
        match commands.next() {
            Ok(Some(words)) => visit(words)?,
            Ok(None) => return Ok(commands.valid_length),
            Err(error) => {
                let at = commands.valid_length;
                return Err(part.error(format!("after byte {at}, {error}; {REPAIR_HINT}")));
            }
        }
    }
}
