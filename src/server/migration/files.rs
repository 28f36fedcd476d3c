//! Imports RDB files. The checksum comes last, so all files are read once before anything is written.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::Path;

use sunstar_rdb::Reader;

use super::append_only::{self, APPEND_ONLY, Standing};
use super::options::{Databases, Options};
use super::report::{Progress, Report, date_ms};
use super::selection::{Selected, select_item};
use super::skipped::Origin;
use super::target::{Target, Write};
use crate::base::SlotSet;
use crate::server::failure::Failure;

pub(super) fn import(options: &Options, report: &mut Report) -> Result<(), Failure> {
    let databases = Databases(options.database);
    let open = |path| Snapshot::open(path, databases);
    let snapshots: Vec<_> =
        options.sources.iter().map(AsRef::as_ref).map(open).collect::<Result<_, _>>()?;
    let mut target = Target::connect(options)?;
    target.check_empty(options, databases)?;
    let now = date_ms();
    for (number, snapshot) in snapshots.iter().enumerate() {
        snapshot.read("checking", &mut report.progress, |selected| {
            match selected {
                Selected::Write(write) if has_expired(&write, now) => report.expired += 1,
                Selected::Write(_) => report.keys += 1,
                Selected::Skip(skip) => report.skipped.add(skip, Origin::Snapshot(number))?,
            }
            Ok(())
        })?;
    }
    report.skipped.check()?;
    report.skipped.flush()?;
    if options.dry_run {
        return Ok(());
    }
    if options.flush {
        target.clear(&SlotSet::full(), databases.all())?;
    }
    for snapshot in &snapshots {
        snapshot.read("importing", &mut report.progress, |selected| match selected {
            Selected::Write(write) if !has_expired(&write, now) => target.push(write),
            _ => Ok(()),
        })?;
        target.flush()?;
    }
    Ok(())
}

fn has_expired(write: &Write, now: i64) -> bool {
    write.expiry_ms.is_some_and(|date| date <= now)
}

/// Stays open between the passes, since Redis may rename a newer file over it.
struct Snapshot<'a> {
    path: &'a Path,
    file: File,
    databases: Databases,
    standing: Standing,
}

impl<'a> Snapshot<'a> {
    fn open(path: &'a Path, databases: Databases) -> Result<Self, Failure> {
        let file = if path == "-" {
            spool(io::stdin())
        } else if append_only::manifests(path)
            .chain(append_only::manifests(&path.join("appendonlydir")))
            .next()
            .is_some()
        {
            Err(io::Error::other(append_only::DIRECTORY))
        } else if path.is_dir() {
            Err(io::Error::other("it is a directory: name the RDB files in it"))
        } else {
            File::open(path).and_then(|file| if path.is_file() { Ok(file) } else { spool(file) })
        };
        let unreadable = |error| Failure::usage(format!("cannot read {}: {error}", path.display()));
        Ok(Self { path, file: file.map_err(unreadable)?, databases, standing: Standing::of(path) })
    }

    fn read(
        &self,
        activity: &str,
        progress: &mut Progress,
        mut take: impl FnMut(Selected) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (mut input, size) = self.rewind().map_err(|error| self.failed(error))?;
        let advice = advice(input.buffer());
        let mut reader = Reader::new(&mut input)
            .map_err(|error| advice.map_or_else(|| self.failed(error), |text| self.failed(text)))?;
        loop {
            let at = reader.position();
            progress.show(|| {
                format!("{activity} {}: {}%", self.path.display(), at * 100 / size.max(1))
            });
            let item = reader.next_item();
            if self.standing == Standing::Base
                || self.standing == Standing::Unknown && reader.is_aof_base()
            {
                return Err(self.failed(append_only::BASE));
            }
            match item {
                Ok(Some(item)) => take(select_item(item, self.databases)?)?,
                Ok(None) => return check_end(input).map_err(|error| self.failed(error)),
                Err(error) => {
                    return Err(
                        self.failed(format!("after byte {at}, {error}; copy or save it again"))
                    );
                }
            }
        }
    }

    /// The file from its start, with a filled buffer, and its size.
    fn rewind(&self) -> io::Result<(BufReader<&File>, u64)> {
        let mut input = BufReader::with_capacity(256 << 10, &self.file);
        input.rewind()?;
        input.fill_buf()?;
        Ok((input, self.file.metadata()?.len()))
    }

    fn failed(&self, cause: impl Display) -> Failure {
        Failure::failed(format!("{}: {cause}", self.path.display()))
    }
}

/// Copies a pipe into a file that can be read twice.
fn spool(mut pipe: impl Read) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    io::copy(&mut pipe, &mut file)?;
    Ok(file)
}

/// Refuses data after the snapshot, except the 40-digit end marker that `redis-cli --rdb -` leaves there.
fn check_end(input: impl Read) -> io::Result<()> {
    let mut rest = Vec::new();
    input.take(4_096).read_to_end(&mut rest)?;
    match rest.trim_ascii() {
        [] => Ok(()),
        marker if marker.len() == 40 && marker.iter().all(u8::is_ascii_hexdigit) => Ok(()),
        [b'*' | b'#', ..] => Err(io::Error::other(APPEND_ONLY)),
        _ => Err(io::Error::other(
            "data follows the snapshot: give each snapshot as a file of its own",
        )),
    }
}

/// What to do with a file that begins like this instead of with an RDB header.
fn advice(start: &[u8]) -> Option<&'static str> {
    const ARCHIVE: &str = "it is an archive: extract the RDB file first";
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
        [b'*' | b'#', ..] | [b'f', b'i', b'l', b'e', b' ', ..] => APPEND_ONLY,
        [0xFF, 0xFE, ..] | [0xEF, 0xBB, 0xBF, ..] => {
            "it was saved as text: copy it again in binary mode"
        }
        _ => return None,
    })
}
