//! Recognises the parts of Redis' append-only log. Its base is an RDB file like any other, but lacks the writes since the
//! last rewrite, which are in the *increments* beside it. A manifest lists both.
//!
//! Source: "Redis persistence" in Redis' documentation, and `aof.c` of Redis 7.2.

use std::fs;
use std::path::{Path, PathBuf};

pub(super) const APPEND_ONLY: &str =
    "it is an append-only file: start Redis on it, and import from that Redis";
pub(super) const DIRECTORY: &str = "it holds an append-only log: start Redis on it with `--appendonly yes`, and \
                                    import from that Redis";
pub(super) const BASE: &str = "it is only the base of an append-only log, and lacks the writes since the last \
                               rewrite: start Redis on the whole appendonlydir with `--appendonly yes`, and import \
                               from that Redis, or the file that its SAVE writes";

/// What the surroundings of an RDB file say about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// Nothing. The file itself may still say that it is a base.
    Unknown,
    /// It is a base, and writes may be missing.
    Base,
    /// It is a base, and all increments of its manifest are empty.
    Whole,
}

impl Standing {
    /// A replica may adopt its primary's snapshot as a base, so the mark in the file alone would not do.
    pub(super) fn of(path: &Path) -> Self {
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
            return Self::Unknown;
        };
        let name = name.to_string_lossy();
        for manifest in manifests(directory).filter_map(|path| fs::read_to_string(path).ok()) {
            let parts = manifest_parts(&manifest);
            if parts.contains(&Some((&name, "b"))) {
                let adds_nothing = |part: &Option<(&str, &str)>| match *part {
                    Some((_, "b" | "h")) => true,
                    Some((file, _)) => {
                        fs::metadata(directory.join(file)).is_ok_and(|it| it.len() == 0)
                    }
                    None => false,
                };
                return if parts.iter().all(adds_nothing) { Self::Whole } else { Self::Base };
            }
        }
        if name.ends_with(".base.rdb") { Self::Base } else { Self::Unknown }
    }
}

pub(super) fn manifests(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "manifest") && path.is_file())
}

/// The name and type of each file in a manifest; `None` for a line that is malformed.
pub fn manifest_parts(manifest: &str) -> Vec<Option<(&str, &str)>> {
    manifest.lines().filter(|it| !it.starts_with('#')).map(part).collect()
}

/// Name and type in a line such as `file appendonly.aof.2.base.rdb seq 2 type b`.
fn part(line: &str) -> Option<(&str, &str)> {
    let words: Vec<_> = line.split_ascii_whitespace().collect();
    let value =
        |key| words.as_chunks().0.iter().find(|[own, _]| *own == key).map(|[_, value]| *value);
    value("file").zip(value("type"))
}
