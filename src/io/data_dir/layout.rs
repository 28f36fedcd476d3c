//! Locates the cores' directories, and distinguishes the active layout from stale ones.
//!
//! ```text
//! <data>/core-<c>/             layout 0, made at the first start
//! <data>/layout-<n>/core-<c>/  layout n, written when the number of cores changed (`rehoming`)
//! <data>/*.old                 a former layout that is being removed
//! ```
//! The superblock names the active layout. Any other was left by a crash during a layout change. Stale layouts are
//! removed only after the active one is verified to exist, so that restoring an outdated superblock from a copy cannot
//! destroy data.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use sunstar_base::collections::ColdSort;
use sunstar_wal::EndMark;

use super::error::{DataDirError, io_error};
use super::files::{create_directory, replace_file, sync_directory};

/// One numbered generation of the per-core directories in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DirLayout {
    data_dir: PathBuf,
    generation: u32,
}

impl DirLayout {
    pub(crate) fn new(data_dir: &Path, generation: u32) -> Self {
        Self { data_dir: data_dir.into(), generation }
    }

    pub(crate) fn generation(&self) -> u32 {
        self.generation
    }

    /// Returns the next generation of core directories, used when the core count or segment size changes.
    pub(crate) fn next_generation(&self) -> Self {
        Self { data_dir: self.data_dir.clone(), generation: self.generation + 1 }
    }

    /// The directory that holds the cores' directories.
    pub(crate) fn root(&self) -> PathBuf {
        match self.generation {
            0 => self.data_dir.clone(),
            number => self.data_dir.join(format!("{LAYOUT_DIR_PREFIX}{number}")),
        }
    }

    pub(crate) fn core_dir(&self, core: u16) -> PathBuf {
        self.root().join(format!("{CORE_DIR_PREFIX}{core}"))
    }

    /// Checks that the directories of `cores` cores exist.
    ///
    /// # Errors
    /// If a directory is missing. Other layouts must not be removed in that case.
    pub(crate) fn check_core_dirs(&self, cores: u16) -> Result<(), DataDirError> {
        match (0..cores).map(|core| self.core_dir(core)).find(|path| !path.is_dir()) {
            Some(path) => Err(DataDirError::CoreMissing { path }),
            None => Ok(()),
        }
    }

    /// Removes all other generations of core directories. Each is renamed first, so a crash leaves no partial one.
    ///
    /// # Errors
    /// If the file system fails.
    pub(crate) fn remove_other_layouts(&self) -> Result<(), DataDirError> {
        let others = self.other_layout_dirs()?;
        if others.is_empty() {
            return Ok(());
        }
        let mut obsolete = Vec::new();
        for path in others {
            let old = path.with_extension(OBSOLETE_DIR_EXTENSION);
            if path != old {
                tracing::info!(path = %path.display(), "removing a layout that does not count");
                fs::rename(&path, &old).map_err(io_error("rename", &path))?;
            }
            obsolete.push(old);
        }
        sync_directory(&self.data_dir)?;
        for path in obsolete {
            fs::remove_dir_all(&path).map_err(io_error("remove", &path))?;
        }
        sync_directory(&self.data_dir)
    }

    fn other_layout_dirs(&self) -> Result<Vec<PathBuf>, DataDirError> {
        let ours = self.root();
        let is_other = |path: &PathBuf| {
            // Keep `.old` directories of the active generation: the operator renamed those, not the server.
            let is_obsolete = dir_kind(path) == Some(DirKind::Obsolete);
            let first_name = if is_obsolete { path.with_extension("") } else { path.clone() };
            match dir_kind(&first_name) {
                Some(DirKind::Core) => self.generation > 0,
                Some(DirKind::Layout) => first_name != ours,
                Some(DirKind::Obsolete) | None => false,
            }
        };
        Ok(list_subdirs(&self.data_dir)?.into_iter().filter(is_other).collect())
    }
}

/// Returns the directory that contains generation `layout` of the per-core directories.
pub fn layout_root(data_dir: &Path, layout: u32) -> PathBuf {
    DirLayout::new(data_dir, layout).root()
}

/// Creates a core's directory with an empty end mark, which tells a log that has not begun from one that is lost.
///
/// # Errors
/// If the file system fails.
pub(super) fn create_core_dir(path: &Path) -> Result<(), DataDirError> {
    create_directory(path)?;
    replace_file(path, EndMark::FILE_NAME, &[])
}

/// Returns whether `data_dir` holds log data: a core directory of any generation with more than an end mark.
///
/// # Errors
/// If the file system fails.
pub(crate) fn has_log_data(data_dir: &Path) -> Result<bool, DataDirError> {
    for path in list_subdirs(data_dir)? {
        let has_log = match dir_kind(&path) {
            Some(DirKind::Core) => {
                let is_mark =
                    |it: fs::DirEntry| it.path().with_extension("").ends_with(EndMark::FILE_NAME);
                fs::read_dir(&path)
                    .map_err(io_error("list", &path))?
                    .any(|it| !it.is_ok_and(is_mark))
            }
            Some(DirKind::Layout) => has_log_data(&path)?,
            Some(DirKind::Obsolete) | None => false,
        };
        if has_log {
            return Ok(true);
        }
    }
    Ok(false)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DirKind {
    Core,
    Layout,
    Obsolete,
}

pub(super) fn dir_kind(path: &Path) -> Option<DirKind> {
    let name = path.file_name()?.to_str()?;
    let (name, is_old) = name.strip_suffix(".old").map_or((name, false), |stem| (stem, true));
    let is_numbered =
        |prefix: &str| name.strip_prefix(prefix).is_some_and(|it| it.parse::<u32>().is_ok());
    let kind = match (is_numbered(CORE_DIR_PREFIX), is_numbered(LAYOUT_DIR_PREFIX)) {
        (true, _) => DirKind::Core,
        (_, true) => DirKind::Layout,
        _ => return None,
    };
    Some(if is_old { DirKind::Obsolete } else { kind })
}

fn list_subdirs(path: &Path) -> Result<Vec<PathBuf>, DataDirError> {
    let list = || -> io::Result<Vec<_>> { fs::read_dir(path)?.map(|it| Ok(it?.path())).collect() };
    let mut paths = list().map_err(io_error("list", path))?;
    paths.retain(|path| path.is_dir());
    paths.cold_sort();
    Ok(paths)
}

const CORE_DIR_PREFIX: &str = "core-";
const LAYOUT_DIR_PREFIX: &str = "layout-";
const OBSOLETE_DIR_EXTENSION: &str = "old";

#[cfg(test)]
mod tests {
    use super::*;

    fn create_dirs(paths: &[&str]) -> tempfile::TempDir {
        let directory = tempfile::tempdir().expect("a temporary directory");
        for path in paths {
            fs::create_dir_all(directory.path().join(path)).expect("made");
        }
        directory
    }

    fn subdirectory_names(directory: &Path) -> Vec<String> {
        let name = |path: PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
        list_subdirs(directory).expect("listed").into_iter().map(name).collect()
    }

    const ALL_DIRS: [&str; 7] =
        ["core-0", "core-1", "core-2.old", "core-x", "layout-1/core-0", "layout-2/core-0", "lost"];

    #[test]
    fn only_other_layouts_are_discarded() {
        for (number, expected) in [
            (0, vec!["core-0", "core-1", "core-2.old", "core-x", "lost"]),
            (1, vec!["core-x", "layout-1", "lost"]),
            (2, vec!["core-x", "layout-2", "lost"]),
        ] {
            let directory = create_dirs(&ALL_DIRS);
            DirLayout::new(directory.path(), number).remove_other_layouts().expect("removed");
            assert_eq!(subdirectory_names(directory.path()), expected);
        }
    }

    #[test]
    fn check_requires_every_core_directory() {
        let directory = create_dirs(&ALL_DIRS);
        let layout = |number| DirLayout::new(directory.path(), number);
        layout(0).check_core_dirs(2).expect("both are there");
        let error = layout(0).check_core_dirs(3).expect_err("the third is not");
        assert!(error.to_string().contains("core-2"), "{error}");
        layout(3).check_core_dirs(1).expect_err("never made");
    }

    #[test]
    fn a_log_is_found_in_any_layout() {
        for (paths, expected) in [
            (&["core-0", "layout-1/core-0"][..], false),
            (&["core-0/log-end", "core-1/log-end.tmp"], false),
            (&["core-0/segment-0.log"], true),
            (&["core-0", "layout-1/core-1/1-1.snap"], true),
            (&["core-0.old/segment-0.log"], false),
        ] {
            let directory = create_dirs(paths);
            assert_eq!(has_log_data(directory.path()).expect("listed"), expected, "{paths:?}");
        }
    }
}
