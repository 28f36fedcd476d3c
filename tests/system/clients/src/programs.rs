//! Runs the required external programs, and reports missing ones.

use std::process::{Command, ExitStatus};

/// An error that prevents the checks from running.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Trouble {
    #[error("build without --release: a check that fails must clean up")]
    Built,
    #[error(transparent)]
    NoServer(std::io::Error),
    #[error("`{program}` is missing: install {package}")]
    Missing { program: &'static str, package: &'static str },
    #[error("Node.js {found} is too old for the libraries: install {NODE_MIN} or newer")]
    OldNode { found: String },
    #[error("`{command}` failed ({status}): {said}")]
    Command { command: String, status: ExitStatus, said: String },
    #[error("cannot run `{command}`: {source}")]
    NotRun { command: String, source: std::io::Error },
}

/// The required programs and their sources, with Debian's package names.
const PROGRAMS: [(&str, &str); 6] = [
    ("cargo", "Rust from https://rustup.rs"),
    ("node", "nodejs, 20 or newer"),
    ("npm", "npm"),
    ("python3", "python3 and python3-venv"),
    ("redis-benchmark", "redis-tools"),
    ("redis-cli", "redis-tools"),
];

/// The oldest major version of Node.js that the libraries support.
const NODE_MIN: u32 = 20;

/// Checks that all required programs exist, including `redis-server` if `redis` is set.
///
/// # Errors
/// For the first that is missing.
pub(crate) fn require(redis: bool) -> Result<(), Trouble> {
    let stock = redis.then_some(("redis-server", "redis-server"));
    for (program, package) in PROGRAMS.into_iter().chain(stock) {
        let found = Command::new(program).arg("--version").output();
        if !found.is_ok_and(|output| output.status.success()) {
            return Err(Trouble::Missing { program, package });
        }
    }
    let version = run(Command::new("node").arg("--version"))?;
    let major = version.trim_start_matches('v').split('.').next();
    if major.and_then(|major| major.parse().ok()).is_none_or(|major: u32| major < NODE_MIN) {
        return Err(Trouble::OldNode { found: version.trim().to_owned() });
    }
    Ok(())
}

/// Runs a program to completion, and returns its standard output.
///
/// # Errors
/// If the program fails. The error includes its output.
pub(crate) fn run(command: &mut Command) -> Result<String, Trouble> {
    let (output, command) = (command.output(), format!("{command:?}"));
    let output = output.map_err(|source| Trouble::NotRun { command: command.clone(), source })?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(said);
    }
    let said = said + &String::from_utf8_lossy(&output.stderr);
    Err(Trouble::Command { command, status: output.status, said })
}
