//! The manifest of an append-only log: lines such as `file appendonly.aof.2.base.rdb seq 2 type b`.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use sunstar_cli::failure::Failure;
use sunstar_cli::text_file;

use super::input_file::read_error;

/// Finds a log's manifest. `path` may be the log's directory, Redis' directory, the manifest or one of its files.
pub(super) fn find_manifest(path: &Path) -> Result<Option<PathBuf>, Failure> {
    let Some(real) = path.canonicalize().ok().filter(|_| path != "-") else { return Ok(None) };
    if !real.is_dir() {
        let lists_it = |manifest: &PathBuf| {
            *manifest == real || listed_files(manifest).is_ok_and(|files| files.contains(&real))
        };
        return Ok(real.parent().and_then(|directory| list_manifests(directory).find(lists_it)));
    }
    let inner = real.join("appendonlydir");
    let mut all: Vec<_> = list_manifests(&real).chain(list_manifests(&inner)).collect();
    let cause = match all.len() {
        0 => {
            "it is a directory without the manifest of an append-only log: name the directory that has the manifest, or the files"
        }
        // A directory with both `dump.rdb` and an AOF is ambiguous: only Redis' configuration says which is current.
        1 if inner.is_dir() && real.join("dump.rdb").exists() => {
            "it holds both dump.rdb and an append-only log: name the one that Redis loads"
        }
        1 => return Ok(all.pop()),
        _ => "it holds several append-only logs: name their manifests",
    };
    Err(read_error(path, cause))
}

/// Returns the base file, then the increments. Ignores history files, which predate the last rewrite.
pub(super) fn listed_files(manifest: &Path) -> Result<Vec<PathBuf>, String> {
    let text = text_file::read(manifest).map_err(|error| error.to_string())?;
    let (mut bases, mut increments) = (Vec::new(), Vec::new());
    for part in parse_manifest_entries(&text) {
        match part {
            Some((name, "b")) => bases.push(name),
            Some((name, "i")) => increments.push(name),
            Some((_, "h")) => {}
            _ => return Err("a line of this manifest is malformed: copy it again".to_owned()),
        }
    }
    if bases.len() > 1 || bases.len() + increments.len() == 0 {
        return Err("this manifest lists no file, or several bases: copy it again".to_owned());
    }
    let path = |name| unescape_name(name).map(|name| manifest.with_file_name(name));
    let paths: Option<_> = bases.into_iter().chain(increments).map(path).collect();
    paths.ok_or_else(|| "a name in this manifest is malformed: copy it again".to_owned())
}

/// Finds a non-empty incremental AOF file newer than all `listed` ones, which proves that the manifest is stale.
pub(super) fn find_unlisted_aof(manifest: &Path, listed: &[PathBuf]) -> Option<String> {
    let log = manifest.file_stem()?.to_str()?;
    let number = |path: &PathBuf| {
        let rest = path.file_name()?.to_str()?.strip_prefix(log)?.strip_prefix('.')?;
        rest.strip_suffix(".incr.aof")?.parse::<u64>().ok()
    };
    let last = listed.iter().filter_map(number).max();
    let is_later =
        |path: &PathBuf| number(path) > last && path.metadata().is_ok_and(|it| it.len() > 0);
    Some(list_directory(manifest.parent()?).find(is_later)?.file_name()?.to_str()?.to_owned())
}

/// Returns whether a file is named like part of an AOF (`.2.base`, `.2.incr`), even if copying added to its name.
pub(super) fn has_aof_file_name(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let words: Vec<_> = name.split(['.', ' ']).skip(1).collect();
    words.windows(2).any(|it| it[0].parse::<u64>().is_ok() && matches!(it[1], "base" | "incr"))
}

/// Returns the `appendonlydir` next to `file`, if its log was modified more recently than `file`.
pub(super) fn find_newer_aof_dir(file: &Path) -> Option<PathBuf> {
    let modified = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
    let (directory, saved) = (file.with_file_name("appendonlydir"), modified(file)?);
    let mut parts = list_manifests(&directory).filter_map(|it| listed_files(&it).ok()).flatten();
    parts.any(|part| modified(&part) > Some(saved)).then_some(directory)
}

/// Lists the manifests in `directory`, except Redis' temporary one and macOS `._` attribute files.
fn list_manifests(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    list_directory(directory).filter(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_temporary =
            name.strip_prefix("temp-").is_some_and(|it| path.with_file_name(it).exists());
        let is_manifest = path.extension().is_some_and(|it| it == "manifest") && path.is_file();
        is_manifest && !is_temporary && !name.starts_with("._")
    })
}

fn list_directory(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Undoes the escapes of Redis, such as `\xc3` and `\"`.
fn unescape_name(name: &str) -> Option<OsString> {
    let (mut rest, mut bytes) = (name.as_bytes(), Vec::new());
    while let Some(&byte) = rest.split_off_first() {
        bytes.push(match (byte == b'\\').then(|| rest.split_off_first()).flatten() {
            None => byte,
            Some(b'x') => {
                u8::from_str_radix(str::from_utf8(rest.split_off(..2)?).ok()?, 16).ok()?
            }
            Some(b'a') => 7,
            Some(b'b') => 8,
            Some(b't') => b'\t',
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(&other) => other,
        });
    }
    (!bytes.contains(&b'/')).then(|| OsString::from_vec(bytes))
}

/// The name and type of each file in a manifest; `None` for a line that is malformed.
pub fn parse_manifest_entries(manifest: &str) -> Vec<Option<(&str, &str)>> {
    let lines = manifest.lines().filter(|it| !it.starts_with('#') && !it.trim().is_empty());
    lines.map(parse_line).collect()
}

/// Parses a manifest line into file name and type. Names may be quoted, and must not contain `/`.
fn parse_line(line: &str) -> Option<(&str, &str)> {
    let (mut words, mut is_escaped) = (Vec::new(), false);
    let is_quote = |character| {
        let is_plain = !is_escaped;
        is_escaped = is_plain && character == '\\';
        is_plain && character == '"'
    };
    for (number, segment) in line.split(is_quote).enumerate() {
        match number % 2 {
            0 => words.extend(segment.split_ascii_whitespace()),
            _ => words.push(segment),
        }
    }
    let value =
        |key| words.as_chunks().0.iter().find(|[own, _]| *own == key).map(|[_, value]| *value);
    value("file").filter(|name| !name.contains('/')).zip(value("type"))
}
