//! Finds and runs the external programs that set up disks, and reports missing ones.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

use super::{DiskError, Result};

/// Programs of this crate and the Debian packages that bring them.
const PACKAGES: [(&str, &str); 8] = [
    ("ip", "iproute2"),
    ("losetup", "mount"),
    ("mkfs.ext4", "e2fsprogs"),
    ("mount", "mount"),
    ("nft", "nftables"),
    ("nsenter", "util-linux"),
    ("qemu-storage-daemon", "qemu-utils"),
    ("umount", "mount"),
];

/// Checks that this process runs as root.
///
/// # Errors
/// [`DiskError::NotRoot`].
pub fn require_root() -> Result<()> {
    if rustix::process::geteuid().is_root() { Ok(()) } else { Err(DiskError::NotRoot) }
}

/// Checks that all `programs` are installed.
///
/// # Errors
/// [`DiskError::Missing`] for the first that is not.
///
/// # Panics
/// If a program is not one of this crate's.
pub fn require(programs: &[&str]) -> Result<()> {
    programs.iter().try_for_each(|program| find(program).map(drop))
}

/// Runs a program to its end and returns what it printed.
///
/// # Errors
/// If it is missing or fails.
pub fn run<A: AsRef<OsStr>>(program: &str, arguments: &[A]) -> Result<String> {
    let path = find(program)?;
    let mut command = Command::new(&path);
    command.args(arguments);
    let output = command.output().map_err(super::at("run", &path))?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(said)
    } else {
        let status = output.status;
        Err(DiskError::Command { command: format!("{command:?}"), status, said })
    }
}

/// Finds libfaketime in the usual library directories.
///
/// # Errors
/// [`DiskError::Missing`].
pub fn faketime_library() -> Result<PathBuf> {
    const NAME: &str = "faketime/libfaketimeMT.so.1";
    let folders = ["/usr/lib", "/usr/lib64", "/usr/local/lib"].map(PathBuf::from);
    let triples = std::fs::read_dir("/usr/lib").into_iter().flatten();
    let triples = triples.filter_map(|entry| Some(entry.ok()?.path()));
    let mut found = folders.into_iter().chain(triples).map(|folder| folder.join(NAME));
    let missing = DiskError::Missing { program: "libfaketimeMT.so.1", package: "faketime" };
    found.find(|path| path.is_file()).ok_or(missing)
}

/// Finds a program on `PATH` or in the `sbin` directories.
pub(super) fn find(program: &str) -> Result<PathBuf> {
    let (program, package) =
        PACKAGES.into_iter().find(|(name, _)| *name == program).expect("a program of the table");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    directories
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
        .ok_or(DiskError::Missing { program, package })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_named_with_its_package() {
        let missing = DiskError::Missing { program: "losetup", package: "mount" };
        assert!(missing.to_string().contains("install the package mount"), "{missing}");
    }

    #[test]
    #[should_panic(expected = "a program of the table")]
    fn every_program_has_a_package() {
        let _ = find("fsck.floppy");
    }
}
