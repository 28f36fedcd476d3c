//! `sunstar export`: one cut, as an RDB file.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use sunstar_rdb::Writer;
use tempfile::NamedTempFile;

use super::progress::{date, note};
use super::reading::Unpacked;
use super::summary::{Summary, report};
use super::{arguments, taking};
use crate::server::failure::Failure;
use crate::server::remote::master::governing;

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
    let (mut writer, has_functions) = (None, !matches.get_flag("without-functions"));
    let (is_for_redis_8_8, mut is_warned) = (matches.get_flag("for-redis-8.8"), false);
    let mut backup = unpack(matches)?;
    let cut = backup.cut.clone();
    let totals = backup.for_each_slot("exporting", |content| {
        let ahead = cut.dates.of(content.slot());
        let date = |expiry| (expiry != 0).then(|| ahead.saturating_add_unsigned(expiry));
        // The first slot has the libraries, which decide the version in the header.
        let writer = writer.get_or_insert_with(|| {
            let libraries = content.libraries().into_iter().filter(|_| has_functions);
            Writer::with_libraries(file.as_file(), libraries)
                .for_redis_8_8(is_for_redis_8_8)
                .for_valkey(matches.get_flag("for-valkey"))
        });
        for database in content.databases() {
            writer.select(database);
            for (key, value, expiry) in content.strings(database) {
                writer.string(key, &value, date(expiry)).map_err(unwritable)?;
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
                writer.collection(key, &value, date(expiry)).map_err(unwritable)?;
            }
        }
        Ok(())
    })?;
    writer.unwrap_or_else(|| Writer::new(file.as_file())).finish_file().map_err(unwritable)?;
    publish(file, path, &directory).map_err(unwritable)?;
    let text = format!("{name} holds the cluster as of {}: {totals}", date(cut.time));
    Ok(Summary { text, json: totals.json(&cut) })
}

/// The named backup, or a temporary one of the cluster.
fn unpack(matches: &ArgMatches) -> Result<Unpacked, Failure> {
    let read = |location| {
        Unpacked::read(&arguments::store(matches, location)?, arguments::choice(matches))
    };
    if let Some(location) = matches.get_one::<String>("backup") {
        return read(location.as_str());
    }
    let directory = tempfile::TempDir::with_prefix("sunstar-export-")
        .map_err(|error| Failure::failed(format!("{error}; set TMPDIR to a writable directory")))?;
    // The store creates this one, for its owner only.
    let location = directory.path().join("backup").to_string_lossy().into_owned();
    taking::take(matches, &location, false)?;
    read(&location)
}

fn publish(file: NamedTempFile, path: &Path, directory: &Path) -> io::Result<()> {
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(directory)?.sync_all()
}
