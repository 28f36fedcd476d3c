//! Tests what the subcommands do with large files: their own temporary ones, and wrong ones that a user names.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use sunstar_testbed::{process, wait_for};

use crate::support::testbed;

#[test]
fn a_wrong_file_is_refused_before_its_end() {
    for (line, cause) in [
        ("config check /dev/stdin", "so it is a wrong file"),
        ("inspect history /dev/stdin", "no history of Sunstar's"),
        ("import - --dry-run", "not an RDB"),
    ] {
        let mut command = process::command(testbed().program());
        command.args(line.split(' ')).stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let written = child.stdin.take().unwrap().write_all(&vec![0; 32 << 20]);
        let error = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
        assert!(written.is_err() && error.contains(cause), "{line}: {written:?}, {error}");
    }
}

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
