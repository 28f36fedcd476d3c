//! The path to inspect: a data directory, or one file in it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use sunstar_base::collections::ColdSort;
use sunstar_cli::failure::Failure;

use crate::base::{CoreId, GroupId, Index};
use crate::io::{layout_root, parse_segment_name, parse_snapshot_name};
use crate::wal::{BLOCK, LogConfig, SegmentId, Superblock};

/// The size up to which a file is read whatever it begins with, so that a report can show its damage.
const FOREIGN_FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Filter {
    /// The only core to show, or `None` for all.
    pub(super) core: Option<u16>,
    /// The only group to show, or `None` for all.
    pub(super) group: Option<GroupId>,
    pub(super) show_entries: bool,
}

/// The path to inspect: a data directory, or a single file.
#[derive(Debug)]
pub(super) struct PathToInspect {
    path: PathBuf,
    is_file: bool,
}

#[derive(Debug)]
pub(super) struct CoreDirectory {
    /// The directory's name, such as `core-0`.
    pub(super) name: String,
    pub(super) core: CoreId,
    /// The settings of the core's log, unless the superblock is unreadable.
    pub(super) log_config: Option<LogConfig>,
    pub(super) path: PathBuf,
    pub(super) segments: BTreeMap<SegmentId, PathBuf>,
    /// The paths of the snapshot files, by group and log index.
    pub(super) snapshots: BTreeMap<(GroupId, Index), PathBuf>,
}

impl Filter {
    pub(super) fn includes_group(&self, group: GroupId) -> bool {
        self.group.is_none_or(|only| only == group)
    }
}

impl PathToInspect {
    /// Opens the file or directory at `path`.
    ///
    /// # Errors
    /// If it does not exist or cannot be accessed.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let is_file = fs::metadata(path).map_err(read_error(path))?.is_file();
        Ok(Self { path: path.to_owned(), is_file })
    }

    /// Returns the path if the location is a single file.
    pub(super) fn single_file(&self) -> Option<&Path> {
        self.is_file.then_some(&self.path)
    }

    /// Returns the single file, or else the file called `name` in the data directory.
    pub(super) fn file_or(&self, name: &str) -> PathBuf {
        if self.is_file { self.path.clone() } else { self.path.join(name) }
    }

    fn read_superblock(&self) -> Option<Superblock> {
        let path = self.path.join("superblock");
        refuse_large_foreign_file(&path, "superblock", |_| false).ok()?;
        let mut bytes = fs::read(path).ok()?;
        bytes.resize(2 * BLOCK, 0);
        Superblock::decode([&bytes[..BLOCK], &bytes[BLOCK..]]).ok().map(|(block, _)| block)
    }

    /// Lists the selected cores' directories in the current on-disk layout.
    ///
    /// # Errors
    /// If a directory cannot be listed, or none matches.
    pub(super) fn core_directories(&self, wanted: &Filter) -> Result<Vec<CoreDirectory>, Failure> {
        let superblock = self.read_superblock();
        let root = layout_root(&self.path, superblock.as_ref().map_or(0, |it| it.generation));
        let mut cores = Vec::new();
        for (name, path) in list_directory(&root)? {
            let core = name.strip_prefix("core-").and_then(|number| number.parse().ok());
            if let Some(core) = core.filter(|core| wanted.core.is_none_or(|one| one == *core)) {
                cores.push(CoreDirectory::list(name, CoreId(core), &path, superblock.as_ref())?);
            }
        }
        cores.cold_sort_by_key(|directory| directory.core);
        if cores.is_empty() {
            let path = root.display();
            return Err(Failure::usage(match wanted.core {
                Some(core) => format!("`{path}` has no directory of core {core}"),
                None => format!("`{path}` holds no node's data: it has no directory `core-0`"),
            }));
        }
        Ok(cores)
    }

    /// Returns the PID that holds the data directory's lock, according to `/proc/locks`. Does not try the lock, which
    /// could make a starting node fail.
    pub(super) fn lock_holder(&self) -> Option<String> {
        let directory = if self.is_file { self.path.parent()? } else { &self.path };
        let mut lock = directory.ancestors().take(3).map(|above| above.join("lock"));
        let inode = lock.find_map(|path| fs::metadata(path).ok())?.ino();
        let locks = fs::read_to_string("/proc/locks").ok()?;
        locks.lines().find_map(|line| parse_lock_holder(line, inode))
    }
}

impl CoreDirectory {
    fn list(
        name: String,
        core: CoreId,
        path: &Path,
        superblock: Option<&Superblock>,
    ) -> Result<Self, Failure> {
        let (mut segments, mut snapshots) = (BTreeMap::new(), BTreeMap::new());
        for (name, path) in list_directory(path)? {
            if let Some(segment) = parse_segment_name(&name) {
                segments.insert(segment, path);
            } else if let Some(snapshot) = parse_snapshot_name(&name) {
                snapshots.insert(snapshot, path);
            }
        }
        let log_config = superblock.map(|it| it.log_config(core));
        Ok(Self { name, path: path.into(), core, log_config, segments, snapshots })
    }

    pub(super) fn newest_snapshots(&self) -> BTreeMap<GroupId, &Path> {
        self.snapshots.iter().map(|((group, _), path)| (*group, path.as_path())).collect()
    }
}

/// Refuses a large file before it is read into memory, unless `is_of_kind` accepts its first block.
pub(super) fn refuse_large_foreign_file(
    path: &Path,
    kind: &str,
    is_of_kind: impl FnOnce(&[u8]) -> bool,
) -> Result<(), Failure> {
    let size = fs::metadata(path).map_err(read_error(path))?.len();
    if size <= FOREIGN_FILE_BYTES_MAX {
        return Ok(());
    }
    let mut start = [0; BLOCK];
    File::open(path).and_then(|it| it.read_exact_at(&mut start, 0)).map_err(read_error(path))?;
    if is_of_kind(&start) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "`{}` has {size} bytes, and is no {kind} that this release reads: name a node's data directory",
        path.display()
    )))
}

pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, Failure> {
    fs::read(path).map_err(read_error(path))
}

pub(super) fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn list_directory(directory: &Path) -> Result<Vec<(String, PathBuf)>, Failure> {
    let entries = fs::read_dir(directory).map_err(read_error(directory))?;
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    let paths: Vec<PathBuf> = paths.collect::<Result<_, _>>().map_err(read_error(directory))?;
    Ok(paths.into_iter().map(|path| (file_name(&path), path)).collect())
}

/// Returns the PID in a line of `/proc/locks`, if the line is an exclusive lock on `inode`.
fn parse_lock_holder(line: &str, inode: u64) -> Option<String> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, "FLOCK", _, "WRITE", process, file, ..] = fields.as_slice() else { return None };
    let locked_inode: u64 = file.rsplit(':').next()?.parse().ok()?;
    (locked_inode == inode).then(|| (*process).to_owned())
}

pub(super) fn read_error(path: &Path) -> impl Fn(std::io::Error) -> Failure {
    let path = path.to_path_buf();
    move |error| Failure::usage(format!("cannot read `{}`: {error}", path.display()))
}
