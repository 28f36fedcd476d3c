//! The folder of a release.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Data directories with strings and sessions.
pub(crate) const STRINGS: &str = "strings";

/// Data directories and a backup with all types.
pub(crate) const TYPED: &str = "typed";

/// Data directories and a backup with long values, taken amid transactions across groups.
pub(crate) const ACROSS: &str = "across";

/// The same with consumer groups, fields that expire, and the cluster's settings and policy.
pub(crate) const CONSUMERS: &str = "consumers";

/// Data directories and a backup with packed streams, compact collections and lifetimes.
pub(crate) const COMPACT: &str = "compact";

/// Data directories and a backup with random numbers in their logs, and groups that were split and replaced.
pub(crate) const DRAWN: &str = "drawn";

/// Data directories and backups with feeds, groups that left and came back, and encryption.
pub(crate) const FEEDS: &str = "feeds";

/// Data directories and a backup with feeds whose histories were trimmed to make room for keys.
pub(crate) const TRIMMED: &str = "trimmed";

/// Directories of the Raft server's hosts.
pub(crate) const EMBEDDED: &str = "embedded";

/// A data directory with an entry at which the release aborted.
pub(crate) const ABORTED: &str = "aborted";

/// The lists of what was offered.
pub(crate) const SURFACE: &str = "surface";

const PARTS: [&str; 11] =
    [STRINGS, TYPED, ACROSS, CONSUMERS, COMPACT, DRAWN, FEEDS, TRIMMED, EMBEDDED, ABORTED, SURFACE];

/// A recorded release. One that lacked a feature, or was not recorded in full, lacks a part.
#[derive(Debug)]
pub(crate) struct Release {
    pub(crate) name: String,
    folder: PathBuf,
}

impl Release {
    /// The folder of a part, if the release has it.
    pub(crate) fn part(&self, part: &str) -> Option<PathBuf> {
        Some(self.folder.join(part)).filter(|folder| folder.exists())
    }
}

/// All releases in `releases`. A part that no check would read is an error.
pub(crate) fn all(releases: &Path) -> io::Result<Vec<Release>> {
    let release = |name: String| {
        let folder = releases.join(&name);
        let parts = entries(&folder)?;
        if parts.is_empty() || parts.iter().any(|it| !PARTS.contains(&&**it)) {
            return Err(io::Error::other(format!(
                "{}: not a release: {parts:?}",
                folder.display()
            )));
        }
        Ok(Release { name, folder })
    };
    entries(releases)?.into_iter().map(release).collect()
}

/// Has `write` fill a folder, which then becomes the release called `name`. No release is ever overwritten.
pub(crate) fn create(
    releases: &Path,
    name: &str,
    write: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    if name.is_empty() || name.starts_with('.') || name.contains('/') {
        return Err(io::Error::new(
            ErrorKind::InvalidInput,
            format!("`{name}` cannot name a release"),
        ));
    }
    let folder = releases.join(name);
    if folder.exists() {
        let text = format!("{} is recorded already", folder.display());
        return Err(io::Error::new(ErrorKind::AlreadyExists, text));
    }
    fs::create_dir_all(releases)?;
    let draft = tempfile::Builder::new().prefix(".recording-").tempdir_in(releases)?;
    write(draft.path())?;
    fs::rename(draft.path(), &folder)?;
    println!("recorded {}", folder.display());
    Ok(())
}

/// The sorted names in a folder, without hidden ones.
pub(crate) fn entries(folder: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(|error| named(folder, &error))? {
        names.push(entry?.file_name().display().to_string());
    }
    names.retain(|name| !name.starts_with('.'));
    names.sort();
    Ok(names)
}

/// The lines of a recorded file. None is empty, so an empty one is an error and not a check that passes.
pub(crate) fn read_lines(file: &Path) -> io::Result<Vec<String>> {
    let text = fs::read_to_string(file).map_err(|error| named(file, &error))?;
    if text.trim().is_empty() {
        return Err(named(file, &io::Error::other("is empty")));
    }
    Ok(text.lines().map(str::to_owned).collect())
}

pub(crate) fn write_lines(file: &Path, lines: impl IntoIterator<Item = String>) -> io::Result<()> {
    fs::write(file, lines.into_iter().map(|line| line + "\n").collect::<String>())
}

pub(crate) fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_is_found_once_it_is_complete_and_is_never_overwritten() {
        let releases = tempfile::tempdir().unwrap();
        let releases = releases.path();
        let write = |folder: &Path| fs::create_dir(folder.join(TYPED));
        assert!(create(releases, "1.0", |_| Err(ErrorKind::Other.into())).is_err());
        assert!(create(releases, "../1.0", write).is_err());
        assert_eq!(fs::read_dir(releases).unwrap().count(), 0);

        create(releases, "1.0", write).unwrap();
        assert_eq!(create(releases, "1.0", write).unwrap_err().kind(), ErrorKind::AlreadyExists);
        let found = all(releases).unwrap();
        assert!(found[0].part(TYPED).is_some() && found[0].part(STRINGS).is_none());

        fs::create_dir(releases.join("1.0/misspelt")).unwrap();
        assert!(all(releases).is_err());
    }
}
