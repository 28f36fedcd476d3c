//! Closes a node's files to the other users of its host.
//!
//! The program's umask does that for new files, but not for those of an earlier release, a copy, or a directory with a
//! default ACL. The data directory itself keeps its mode, because it may be shared, as a home directory is.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::layout::dir_kind;

const FILE_NAMES: [&str; 8] =
    ["addresses", "disk.json", "lock", "map", "peers", "skipped", "superblock", "users"];

const OTHERS_BITS: u32 = 0o077;

/// Closes the node's own entries in `data_dir`. A failure is only logged, since some volumes have fixed modes.
pub(super) fn close_to_others(data_dir: &Path) {
    let is_own = |path: &Path| {
        let is_named = |name: &&str| path.ends_with(name) || path.ends_with(format!("{name}.tmp"));
        FILE_NAMES.iter().any(is_named) || dir_kind(path).is_some()
    };
    if let Err(error) = close_entries(data_dir, &is_own) {
        let data_dir = data_dir.display();
        tracing::warn!(%data_dir, %error, "other users may read this node's files: `chmod -R go=` closes them");
    }
}

fn close_entries(directory: &Path, is_own: &dyn Fn(&Path) -> bool) -> io::Result<()> {
    let mut outcome = Ok(());
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if is_own(&entry.path()) {
            outcome = outcome.and(close(&entry.path(), entry.file_type()?.is_dir()));
        }
    }
    outcome
}

/// A link's target is closed too, as for a core's directory on another disk, but not descended into.
fn close(path: &Path, descends: bool) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & OTHERS_BITS != 0 {
        fs::set_permissions(path, Permissions::from_mode(mode & !OTHERS_BITS))?;
    }
    if descends { close_entries(path, &|_| true) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nodes_own_files_are_closed() {
        let directory = tempfile::tempdir().unwrap();
        let files = [("users", 0o600), ("layout-1/core-0/1-1.snap", 0o600), ("notes/users", 0o644)];
        for (name, _) in files {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, "").unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        }
        close_to_others(directory.path());
        for (name, mode) in files.into_iter().chain([("layout-1", 0o700)]) {
            let found = directory.path().join(name).metadata().unwrap().permissions().mode();
            assert_eq!(found & 0o777, mode, "{name}");
        }
    }
}
