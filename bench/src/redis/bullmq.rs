//! Jobs of BullMQ as a load: `bullmq.js`, with the libraries that the checks of frameworks pin.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::child::{Driver, Interrupt, consult, directory_in};
use crate::error::BenchError;

/// The program and its libraries, in a directory that is removed when this is dropped.
pub(crate) struct BullMq(TempDir);

impl BullMq {
    /// Returns the library's pinned version, having made sure that `node` and `npm` run.
    ///
    /// # Errors
    /// `Missing`, with what to install.
    pub(crate) fn version() -> Result<String, BenchError> {
        let remedy = "install Node.js 26 or later with npm, or leave BullMQ out of --loads";
        for program in ["node", "npm"] {
            consult(Path::new(program), "--version", remedy)?;
        }
        Ok(pinned_version())
    }

    /// # Errors
    /// If `npm` cannot get the libraries.
    pub(crate) fn install(parent: &Path, interrupt: &Interrupt) -> Result<Self, BenchError> {
        let directory = directory_in(parent)?;
        for (name, text) in FILES {
            std::fs::write(directory.path().join(name), text).map_err(BenchError::io(name))?;
        }
        let mut npm = Command::new("npm");
        npm.args(["ci", "--no-audit", "--no-fund", "--ignore-scripts", "--prefer-offline"]);
        let output = interrupt.output("npm", npm.current_dir(directory.path()))?;
        if !output.status.success() {
            let complaint = String::from_utf8_lossy(&output.stderr);
            return Err(BenchError::Failed(format!("npm could not install BullMQ: {complaint}")));
        }
        Ok(Self(directory))
    }

    /// Starts a program that warms up, and then adds and does `jobs` jobs, `clients` at a time.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(crate) fn start(
        &self,
        address: SocketAddr,
        clients: usize,
        jobs: u64,
    ) -> Result<Driver, BenchError> {
        let mut node = Command::new("node");
        node.arg(self.0.path().join(PROGRAM)).arg(address.ip().to_string());
        Driver::spawn(node.args([
            address.port().to_string(),
            clients.to_string(),
            jobs.to_string(),
        ]))
    }
}

fn pinned_version() -> String {
    let package: serde_json::Value = serde_json::from_str(PACKAGE).expect("npm reads it too");
    package["dependencies"]["bullmq"].as_str().expect("a test looks for it").to_owned()
}

const PROGRAM: &str = "bullmq.js";
const PACKAGE: &str = include_str!("../../../tests/system/clients/frameworks/package.json");
const FILES: [(&str, &str); 3] = [
    (PROGRAM, include_str!("../../scripts/bullmq.js")),
    ("package.json", PACKAGE),
    (
        "package-lock.json",
        include_str!("../../../tests/system/clients/frameworks/package-lock.json"),
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_library_is_pinned_to_one_version() {
        let version = pinned_version();
        assert!(version.split('.').all(|part| part.parse::<u32>().is_ok()), "{version}");
    }
}
