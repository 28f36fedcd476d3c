//! One file of an import: a snapshot, commands, or a snapshot with commands after it.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use sunstar_cli::failure::Failure;
use sunstar_rdb::{Item, Reader};

use crate::report::Progress;
use crate::skipped::unreadable_item;

/// Stays open between the passes, since Redis may rename a newer file over it.
pub(super) struct Part {
    path: PathBuf,
    file: File,
    /// When it was opened. What Redis appends later is ignored.
    pub(super) size: u64,
    /// Its first bytes.
    start: Vec<u8>,
}

/// The property of a snapshot that Redis before 7 writes at the start of its log.
const PREAMBLE: &[u8] = b"aof-preamble\xc0\x01";
const START_BYTES: u64 = 512;
const BUFFER_BYTES: usize = 256 << 10;

impl Part {
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let open = || {
            let mut file = match path {
                _ if path == "-" => spool(io::stdin())?,
                _ if path.is_file() => File::open(path)?,
                _ => spool(File::open(path)?)?,
            };
            let (size, mut start) = (file.metadata()?.len(), Vec::new());
            file.rewind()?;
            (&file).take(START_BYTES).read_to_end(&mut start)?;
            io::Result::Ok(Self { path: path.to_owned(), file, size, start })
        };
        open().map_err(|error| unreadable(path, error))
    }

    pub(super) fn is_named_rdb(&self) -> bool {
        self.path.extension().is_some_and(|it| it == "rdb")
    }

    pub(super) fn begins_with_commands(&self) -> bool {
        matches!(self.start[..], [b'*' | b'#', ..])
    }

    /// Whether commands may follow its snapshot. Only reading all of that tells for sure.
    pub(super) fn may_go_on(&self) -> bool {
        let mut last_code = [0];
        let read = self.file.read_exact_at(&mut last_code, self.size.saturating_sub(9));
        let is_marked = self.start.windows(PREAMBLE.len()).any(|it| it == PREAMBLE);
        is_marked || read.is_err() || last_code != [0xFF]
    }

    /// Hands over the items of the snapshot that it begins with.
    pub(super) fn read_snapshot(
        &self,
        activity: &str,
        progress: &mut Progress,
        mut take: impl FnMut(Item) -> Result<(), Failure>,
    ) -> Result<Ending, Failure> {
        let mut input = self.input(0, self.size)?;
        let mut reader = Reader::new(&mut input).map_err(|error| {
            advice(&self.start).map_or_else(|| self.failed(error), |text| self.failed(text))
        })?;
        loop {
            let at = reader.position();
            self.show(activity, at, progress);
            match reader.next_item() {
                Ok(Some(item)) => take(item)?,
                Ok(None) => break,
                Err(error) => {
                    let (cause, remedy) = unreadable_item(&reader, &error);
                    let remedy = remedy.as_deref().unwrap_or("copy or save it again");
                    return Err(self.failed(format!("after byte {at}, {cause}; {remedy}")));
                }
            }
        }
        let (is_base, end) = (reader.is_aof_base(), reader.position());
        let has_commands = has_commands(input).map_err(|error| self.failed(error))?;
        Ok(Ending { is_base, commands: has_commands.then_some(end) })
    }

    pub(super) fn input(&self, start: u64, end: u64) -> Result<impl BufRead, Failure> {
        (&self.file).seek(SeekFrom::Start(start)).map_err(|error| self.failed(error))?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, (&self.file).take(end - start)))
    }

    pub(super) fn show(&self, activity: &str, at: u64, progress: &mut Progress) {
        progress.show(|| format!("{activity} {self}: {}%", at * 100 / self.size.max(1)));
    }

    pub(super) fn failed(&self, cause: impl Display) -> Failure {
        Failure::failed(format!("{self}: {cause}"))
    }
}

impl Display for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.path.display().fmt(f)
    }
}

/// What is known of a snapshot once it is read.
pub(super) struct Ending {
    /// It says that it begins an append-only log.
    pub(super) is_base: bool,
    /// Where commands begin, if any follow it.
    pub(super) commands: Option<u64>,
}

pub(super) fn unreadable(path: &Path, cause: impl Display) -> Failure {
    Failure::usage(format!("cannot read {}: {cause}", path.display()))
}

/// Copies a pipe into a file that can be read twice.
fn spool(mut pipe: impl Read) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    io::copy(&mut pipe, &mut file)?;
    Ok(file)
}

/// Refuses other data after a snapshot, except the 40-digit end marker that `redis-cli --rdb -` leaves there.
fn has_commands(input: impl Read) -> io::Result<bool> {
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

/// What to do with a file that begins like this instead of with an RDB header.
fn advice(start: &[u8]) -> Option<&'static str> {
    const ARCHIVE: &str = "it is an archive: extract the RDB file or the appendonlydir first";
    Some(match start {
        [] => "it is empty",
        [0x1F, 0x8B, ..] => "it is compressed: use `gzip -dc FILE | sunstar import - …`",
        [0x28, 0xB5, 0x2F, 0xFD, ..] => {
            "it is compressed: use `zstd -dc FILE | sunstar import - …`"
        }
        [0xFD, b'7', b'z', ..] => "it is compressed: use `xz -dc FILE | sunstar import - …`",
        [b'B', b'Z', b'h', ..] => "it is compressed: use `bzip2 -dc FILE | sunstar import - …`",
        [b'P', b'K', ..] => ARCHIVE,
        _ if start.get(257..262) == Some(b"ustar") => ARCHIVE,
        [b'f', b'i', b'l', b'e', b' ', ..] => {
            "it is the manifest of an append-only log: name its directory"
        }
        [0xFF, 0xFE, ..] | [0xEF, 0xBB, 0xBF, ..] => {
            "it was saved as text: copy it again in binary mode"
        }
        _ => return None,
    })
}
