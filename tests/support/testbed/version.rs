//! Finds the newest cluster version that a server binary supports.

use std::io;
use std::path::Path;

use crate::process;

/// Returns the newest cluster version that `program` supports, which is its default for `--cluster-version-max`.
///
/// # Errors
/// If the program does not print its settings.
pub fn newest_cluster_version(program: &Path) -> io::Result<u8> {
    let failed = |cause| io::Error::other(format!("`{} config print`: {cause}", program.display()));
    let mut command = process::command(program);

    let output =
        command.args(["config", "print"]).env_remove("SUNSTAR_CLUSTER_VERSION_MAX").output();
    let output = output.map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).into_owned()));
    }
    let settings = String::from_utf8_lossy(&output.stdout);
    match settings.lines().find_map(|line| line.strip_prefix("version_max = ")?.split(' ').next()) {
        Some(version) => version.parse().map_err(|_| failed(format!("version_max = {version}"))),
        // The first release has no such setting.
        None => Ok(1),
    }
}
