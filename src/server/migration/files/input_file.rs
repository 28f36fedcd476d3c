//! One file of an import: a snapshot, commands, or a snapshot with commands after it.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use sunstar_cli::failure::Failure;
use sunstar_rdb::{Decoding, Item, Reader};

use crate::report::ProgressPrinter;
use crate::skipped::describe_rdb_error;

/// An input file. It stays open between passes, since Redis may rename a newer file over it.
pub(super) struct InputFile {
    path: PathBuf,
    file: File,
    /// The file's size when it was opened. Data that Redis appends later is ignored.
    pub(super) size: u64,
    first_bytes: Vec<u8>,
}

/// The RDB auxiliary field with which Redis before version 7 marks a snapshot at the start of a log.
const AOF_PREAMBLE_FIELD: &[u8] = b"aof-preamble\xc0\x01";
const PEEK_BYTES: u64 = 512;
const BUFFER_BYTES: usize = 256 << 10;

impl InputFile {
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let open = || {
            let mut file = match path {
                _ if path == "-" => copy_to_temp_file(io::stdin())?,
                _ if path.is_file() => File::open(path)?,
                _ => copy_to_temp_file(File::open(path)?)?,
            };
            let (size, mut first_bytes) = (file.metadata()?.len(), Vec::new());
            file.rewind()?;
            (&file).take(PEEK_BYTES).read_to_end(&mut first_bytes)?;
            io::Result::Ok(Self { path: path.to_owned(), file, size, first_bytes })
        };
        open().map_err(|error| read_error(path, error))
    }

    pub(super) fn is_named_rdb(&self) -> bool {
        self.path.extension().is_some_and(|it| it == "rdb")
    }

    pub(super) fn begins_with_commands(&self) -> bool {
        matches!(self.first_bytes[..], [b'*' | b'#', ..])
    }

    /// Returns whether commands may follow the file's snapshot. Only reading the whole snapshot can confirm it.
    pub(super) fn may_have_commands(&self) -> bool {
        let mut last_code = [0];
        let read = self.file.read_exact_at(&mut last_code, self.size.saturating_sub(9));
        let is_marked =
            self.first_bytes.windows(AOF_PREAMBLE_FIELD.len()).any(|it| it == AOF_PREAMBLE_FIELD);
        is_marked || read.is_err() || last_code != [0xFF]
    }

    /// Passes each item of the file's leading snapshot to `visit`.
    pub(super) fn read_snapshot(
        &self,
        activity: &str,
        decoding: Decoding,
        progress: &mut ProgressPrinter,
        mut visit: impl FnMut(Item) -> Result<(), Failure>,
    ) -> Result<SnapshotInfo, Failure> {
        let mut input = self.range_reader(0, self.size)?;
        let reader = Reader::new(&mut input).map_err(|error| {
            hint_for_non_rdb_file(&self.first_bytes)
                .map_or_else(|| self.error(error), |text| self.error(text))
        })?;
        let mut reader = reader.with_decoding(decoding);
        progress.begin_pass();
        loop {
            let at = reader.position();
            progress.show_pass(activity, self, at, self.size);
            match reader.next_item() {
                Ok(Some(item)) => visit(item)?,
                Ok(None) => break,
                Err(error) => {
                    let (cause, remedy) = describe_rdb_error(&reader, &error);
                    let remedy = remedy.as_deref().unwrap_or("copy or save it again");
                    return Err(self.error(format!("after byte {at}, {cause}; {remedy}")));
                }
            }
        }
        let (is_aof_base, end) = (reader.is_aof_base(), reader.position());
        let has_commands = has_trailing_commands(input).map_err(|error| self.error(error))?;
        Ok(SnapshotInfo { is_aof_base, commands_offset: has_commands.then_some(end) })
    }

    pub(super) fn range_reader(&self, start: u64, end: u64) -> Result<impl BufRead, Failure> {
        (&self.file).seek(SeekFrom::Start(start)).map_err(|error| self.error(error))?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, (&self.file).take(end - start)))
    }

    pub(super) fn error(&self, cause: impl Display) -> Failure {
        Failure::general(format!("{self}: {cause}"))
    }
}

impl Display for InputFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.path.display().fmt(f)
    }
}

/// Facts about a snapshot that are known once it has been read.
pub(super) struct SnapshotInfo {
    /// Whether the snapshot is marked as the base of an append-only log.
    pub(super) is_aof_base: bool,
    /// The offset of the commands that follow the snapshot, if any.
    pub(super) commands_offset: Option<u64>,
}

pub(super) fn read_error(path: &Path, cause: impl Display) -> Failure {
    Failure::usage(format!("cannot read {}: {cause}", path.display()))
}

/// Copies a pipe into a file that can be read twice. Of other data than Redis', it copies only enough to refuse it.
fn copy_to_temp_file(mut pipe: impl Read) -> io::Result<File> {
    let (mut file, mut start) = (tempfile::tempfile()?, Vec::new());
    pipe.by_ref().take(PEEK_BYTES).read_to_end(&mut start)?;
    file.write_all(&start)?;
    if matches!(start[..], [b'*' | b'#', ..]) || Reader::new(&start[..]).is_ok() {
        io::copy(&mut pipe, &mut file)?;
    }
    Ok(file)
}

/// Returns whether commands follow a snapshot. Rejects other data, except the end marker of `redis-cli --rdb -`.
fn has_trailing_commands(input: impl Read) -> io::Result<bool> {
    let mut rest = Vec::new();
    input.take(4_096).read_to_end(&mut rest)?;
    match rest.trim_ascii() {
        [] => Ok(false),
        marker if marker.len() == 40 && marker.iter().all(u8::is_ascii_hexdigit) => Ok(false),
        [b'*' | b'#', ..] => Ok(true),
        _ => Err(io::Error::other(
            "data follows the snapshot: give each snapshot as a file of its own",
        )),
    }
}

/// Recognizes common non-RDB formats from a file's first bytes, and returns advice for the user.
fn hint_for_non_rdb_file(start: &[u8]) -> Option<&'static str> {
    const ARCHIVE_HINT: &str = "it is an archive: extract the RDB file or the appendonlydir first";
    Some(match start {
        [] => "it is empty",
        [0x1F, 0x8B, ..] => "it is compressed: use `gzip -dc FILE | sunstar import - …`",
        [0x28, 0xB5, 0x2F, 0xFD, ..] => {
            "it is compressed: use `zstd -dc FILE | sunstar import - …`"
        }
        [0xFD, b'7', b'z', ..] => "it is compressed: use `xz -dc FILE | sunstar import - …`",
        [b'B', b'Z', b'h', ..] => "it is compressed: use `bzip2 -dc FILE | sunstar import - …`",
        [b'P', b'K', ..] => ARCHIVE_HINT,
        _ if start.get(257..262) == Some(b"ustar") => ARCHIVE_HINT,
        [b'f', b'i', b'l', b'e', b' ', ..] => {
            "it is the manifest of an append-only log: name its directory"
        }
        [0xFF, 0xFE, ..] | [0xEF, 0xBB, 0xBF, ..] => {
            "it was saved as text: copy it again in binary mode"
        }
        _ => return None,
    })
}
