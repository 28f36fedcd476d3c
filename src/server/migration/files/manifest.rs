//! The manifest of an append-only log: lines such as `file appendonly.aof.2.base.rdb seq 2 type b`.

use std::fs;
use std::path::{Path, PathBuf};

use super::part::unreadable;
use crate::server::failure::Failure;

/// The manifest of the log that `path` stands for: as its directory, Redis' directory, the manifest or one of the files.
pub(super) fn manifest_of(path: &Path) -> Result<Option<PathBuf>, Failure> {
    let Some(real) = path.canonicalize().ok().filter(|_| path != "-") else { return Ok(None) };
    if !real.is_dir() {
        let lists_it = |manifest: &PathBuf| {
            *manifest == real || files(manifest).is_ok_and(|files| files.contains(&real))
        };
        return Ok(real.parent().and_then(|directory| manifests(directory).find(lists_it)));
    }
    let inner = real.join("appendonlydir");
    let mut all: Vec<_> = manifests(&real).chain(manifests(&inner)).collect();
    let cause = match all.len() {
        0 => "it is a directory without the manifest of an append-only log: name the files in it",
        // Only Redis' configuration tells which of them is current.
        1 if inner.is_dir() && real.join("dump.rdb").exists() => {
            "it holds both dump.rdb and an append-only log: name the one that Redis loads"
        }
        1 => return Ok(all.pop()),
        _ => "it holds several append-only logs: name their manifests",
    };
    Err(unreadable(path, cause))
}

/// The base, then the increments. *History* files are those of before the last rewrite.
pub(super) fn files(manifest: &Path) -> Result<Vec<PathBuf>, String> {
    let text = fs::read_to_string(manifest).map_err(|error| error.to_string())?;
    let (mut bases, mut increments) = (Vec::new(), Vec::new());
    for part in manifest_parts(&text) {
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
    Ok(bases.into_iter().chain(increments).map(|name| manifest.with_file_name(name)).collect())
}

/// Without the one that Redis is about to rename.
fn manifests(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let lasting = entries.filter(|it| !it.file_name().as_encoded_bytes().starts_with(b"temp-"));
    let paths = lasting.map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "manifest") && path.is_file())
}

/// The name and type of each file in a manifest; `None` for a line that is malformed.
pub fn manifest_parts(manifest: &str) -> Vec<Option<(&str, &str)>> {
    manifest.lines().filter(|it| !it.starts_with('#') && !it.trim().is_empty()).map(part).collect()
}

/// A name with spaces is in quotes. No name may lead out of the directory.
fn part(line: &str) -> Option<(&str, &str)> {
    let mut words = Vec::new();
    for (number, stretch) in line.split('"').enumerate() {
        match number % 2 {
            0 => words.extend(stretch.split_ascii_whitespace()),
            _ => words.push(stretch),
        }
    }
    let value =
        |key| words.as_chunks().0.iter().find(|[own, _]| *own == key).map(|[_, value]| *value);
    value("file").filter(|name| !name.contains('/')).zip(value("type"))
}
