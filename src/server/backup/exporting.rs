//! `sunstar export` and `SYNC`: one cut, as an RDB file.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use sunstar_rdb::Writer;
use tempfile::{NamedTempFile, TempDir};

use super::arguments;
use super::choosing::{self, Origin};
use super::links::Links;
use super::outage::Retries;
use super::progress::{date, note};
use super::reading::{Choice, Totals, Unpacked};
use super::store::Store;
use super::summary::{Summary, report};
use super::taking::{Job, take_by};
use crate::io::Source;
use crate::server::failure::Failure;
use crate::server::remote::master::governing;

/// How long a node tries without progress, for a client that waits.
const SYNC_TIMEOUT: Duration = Duration::from_secs(20);

/// Which servers are to load a file.
#[derive(Clone, Copy)]
struct Dialect {
    has_functions: bool,
    is_for_redis_8_8: bool,
    is_for_valkey: bool,
}

pub(crate) fn export_command() -> Command {
    let file = Arg::new("file")
        .value_name("FILE")
        .required(true)
        .value_parser(value_parser!(PathBuf))
        .help("The RDB file to write");
    let force = Arg::new("force")
        .long("force")
        .action(ArgAction::SetTrue)
        .help("Replace the file if it exists");
    let backup = Arg::new("backup")
        .long("backup")
        .value_name("DIR|URL")
        .help("Convert this backup instead of reading the cluster");
    let without_functions = Arg::new("without-functions")
        .long("without-functions")
        .action(ArgAction::SetTrue)
        .help("Leave out function libraries, with which Redis 5 and 6 refuse the file");
    let for_redis_8_8 = Arg::new("for-redis-8.8")
        .long("for-redis-8.8")
        .action(ArgAction::SetTrue)
        .help("Encode streams as Redis 8.8 does, which differs for values of three lengths and after XNACK");
    let for_valkey = Arg::new("for-valkey")
        .long("for-valkey")
        .action(ArgAction::SetTrue)
        .conflicts_with("for-redis-8.8")
        .help("Encode hash fields that expire as Valkey 9 does, and not as Redis 7.4");
    governing("export", "Write one moment of the cluster to an RDB file that Redis loads")
        .args([file, force, backup, without_functions, for_redis_8_8, for_valkey])
        .args(arguments::choice_arguments().map(|choice| choice.requires("backup")))
        .args(arguments::copy_arguments())
        .after_help("The cluster keeps serving. TMPDIR needs room for twice the size of a backup.")
}

pub(crate) fn export(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    report(matches, write(matches))
}

fn write(matches: &ArgMatches) -> Result<Summary, Failure> {
    let path: &PathBuf = matches.get_one("file").expect("required");
    let name = path.display();
    // The final rename would replace a pipe or device instead of writing to it.
    if path == Path::new("-") || path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(Failure::usage(format!("{name} is not a regular file; name one")));
    }
    if path.exists() && !matches.get_flag("force") {
        return Err(Failure::failed(format!("{name} exists; add --force to replace it")));
    }
    let unwritable = |error: io::Error| Failure::failed(format!("cannot write {name}: {error}"));
    let directory = path.with_file_name(".");
    let file = NamedTempFile::new_in(&directory).map_err(unwritable)?;
    let dialect = Dialect {
        has_functions: !matches.get_flag("without-functions"),
        is_for_redis_8_8: matches.get_flag("for-redis-8.8"),
        is_for_valkey: matches.get_flag("for-valkey"),
    };
    let (mut backup, origin) = unpack(matches)?;
    let (totals, cut) = (convert(&mut backup, file.as_file(), dialect, unwritable)?, backup.cut);
    publish(file, path, &directory).map_err(unwritable)?;
    let text = format!("{name} holds the cluster as of {}: {totals}", date(cut.time));
    let summary = Summary { text, json: totals.json(&cut) };
    Ok(if matches.contains_id("backup") { origin.added_to(summary) } else { summary })
}

/// The file for a node's answer to `SYNC`. It has no name.
pub(crate) fn export_for_sync(source: Source) -> Result<File, String> {
    let make = || {
        let (directory, location) = temporary_location()?;
        let links = Links::of_node(&source);
        take_by(links, &location, Job::plain(0, SYNC_TIMEOUT))?;
        let store = Store::open(&location, &Retries::within(SYNC_TIMEOUT))?;
        let mut backup = Unpacked::read(&store, Choice::Newest)?;
        drop(directory);
        let file = tempfile::tempfile().map_err(no_room)?;
        let dialect =
            Dialect { has_functions: true, is_for_redis_8_8: false, is_for_valkey: false };
        convert(&mut backup, &file, dialect, no_room).map(|_| file)
    };
    make().map_err(|failure| failure.text)
}

fn convert(
    backup: &mut Unpacked,
    file: &File,
    Dialect { has_functions, is_for_redis_8_8, is_for_valkey }: Dialect,
    unwritable: impl Fn(io::Error) -> Failure,
) -> Result<Totals, Failure> {
    let (mut writer, mut is_warned) = (None, false);
    let cut = backup.cut.clone();
    let totals = backup.for_each_slot("exporting", |content| {
        let ahead = cut.dates.of(content.slot());
        let date = |expiry| (expiry != 0).then(|| ahead.saturating_add_unsigned(expiry));
        // The first slot has the libraries, which decide the version in the header.
        let writer = writer.get_or_insert_with(|| {
            let libraries = content.libraries().into_iter().filter(|_| has_functions);
            Writer::with_libraries(file, libraries)
                .for_redis_8_8(is_for_redis_8_8)
                .for_valkey(is_for_valkey)
        });
        for database in content.databases() {
            writer.select(database);
            for (key, value, expiry) in content.strings(database) {
                writer.string(key, &value, date(expiry)).map_err(&unwritable)?;
            }
            for (key, mut value, expiry) in content.collections(database) {
                value.postpone(ahead);
                if !is_for_redis_8_8 && !is_warned && value.is_disputed() {
                    is_warned = true;
                    note(&format!(
                        "warning: Redis 8.8 cannot load this file, because of the stream \"{}\": for that version, add --for-redis-8.8",
                        key.escape_ascii()
                    ));
                }
                writer.collection(key, &value, date(expiry)).map_err(&unwritable)?;
            }
        }
        Ok(())
    })?;
    writer.unwrap_or_else(|| Writer::new(file)).finish_file().map_err(&unwritable)?;
    Ok(totals)
}

/// The named backup, or a temporary one of the cluster.
fn unpack(matches: &ArgMatches) -> Result<(Unpacked, Origin), Failure> {
    let read = |location| choosing::read(matches, &arguments::store(matches, location)?);
    if let Some(location) = matches.get_one::<String>("backup") {
        return read(location.as_str());
    }
    let (_directory, location) = temporary_location()?;
    let job = Job::plain(arguments::rate(matches), arguments::timeout(matches));
    take_by(Links::new(matches)?, &location, job)?;
    read(&location)
}

/// A directory that goes when it is dropped, and a place for a backup in it.
fn temporary_location() -> Result<(TempDir, String), Failure> {
    let directory = TempDir::with_prefix("sunstar-export-").map_err(no_room)?;
    // The store creates this one, for its owner only.
    let location = directory.path().join("backup").to_string_lossy().into_owned();
    Ok((directory, location))
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn no_room(error: io::Error) -> Failure {
    Failure::failed(format!("{error}; set TMPDIR to a writable directory with room"))
}

fn publish(file: NamedTempFile, path: &Path, directory: &Path) -> io::Result<()> {
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(directory)?.sync_all()
}
