//! The exit code of `sunstar-compat`, on which the gate relies.

use std::process::Command;

#[test]
fn a_check_that_finds_no_release_fails() {
    let (program, releases) = (env!("CARGO_BIN_EXE_sunstar-compat"), tempfile::tempdir().unwrap());
    // No node is started, so any file serves as the server.
    let mut command = Command::new(program);
    command.args(["stored", program, "--releases"]).arg(releases.path());
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("no release has stored anything"));
}
