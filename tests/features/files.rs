//! Tests what the subcommands do with large files: their own temporary ones, and wrong ones that a user names.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use sunstar_testbed::{process, wait_for};

use crate::support::testbed;

#[test]
fn temporary_files_go_to_var_tmp_unless_tmpdir_is_set() {
    let directory = testbed().new_directory();
    let chosen = directory.path().canonicalize().unwrap();
    for (variable, expected) in [(None, Path::new("/var/tmp")), (Some(&chosen), &chosen)] {
        let mut command = process::command(testbed().program());
        command.env_remove("TMPDIR").envs(variable.map(|it| ("TMPDIR", it)));
        command.args(["import", "-", "--dry-run"]).stdin(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().unwrap();
        let file = wait_for("a temporary file", || {
            let descriptors = fs::read_dir(format!("/proc/{}/fd", child.id())).ok()?;
            let mut files = descriptors.filter_map(|it| fs::read_link(it.ok()?.path()).ok());
            files.find(|it| it.to_string_lossy().ends_with("(deleted)"))
        });
        child.wait().unwrap();
        assert_eq!(file.parent(), Some(&*expected.canonicalize().unwrap()));
    }
}
