//! Runs commands in a shell, as a reader of the manual would.

use std::env;
use std::ffi::OsString;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A working directory and variables for shell commands.
pub(crate) struct Terminal {
    directory: PathBuf,
    environment: Vec<(OsString, OsString)>,
    /// The shell that owns the background jobs. It kills them when its input closes, however this program ends.
    shell: Option<Child>,
}

impl Terminal {
    /// Creates a terminal in `directory`, where `sunstar` runs `program`. No proxy or credential is inherited.
    pub(crate) fn new(directory: &Path, program: &Path) -> io::Result<Self> {
        symlink(program, directory.join("sunstar"))?;
        let path = env::join_paths([directory.to_owned()].into_iter().chain(search_path()));
        let environment = vec![("PATH".into(), path.map_err(io::Error::other)?)];
        Ok(Self { directory: directory.to_owned(), environment, shell: None })
    }

    /// Runs `commands`, none of which may fail. Returns the terminal that they leave, with the variables that they
    /// have exported. Their background jobs run until that is dropped.
    pub(crate) fn follow(&self, commands: &str) -> io::Result<Self> {
        let mut command = self.bash(&format!("{PROLOGUE}\n{commands}\n{EPILOGUE}"));
        let mut shell = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(shell.stdout.take().expect("piped"));
        let directory = self.directory.clone();
        let mut after = Self { directory, environment: Vec::new(), shell: Some(shell) };
        for entry in output.split(0) {
            let entry = String::from_utf8(entry?).map_err(io::Error::other)?;
            let Some((name, value)) = entry.split_once('=') else { return Ok(after) };
            after.environment.push((name.into(), value.into()));
        }
        panic!("a command of the manual has failed");
    }

    /// Runs a command that must succeed.
    #[track_caller]
    pub(crate) fn run(&self, command: &str) {
        let status = self.bash(command).status().expect("bash was found");
        assert!(status.success(), "{command}: {status}");
    }

    /// Runs a command that must print `text`, however it ends.
    #[track_caller]
    pub(crate) fn says(&self, text: &str, command: &str) {
        let output = self.bash(command).output().expect("bash was found");
        let printed = [output.stdout, output.stderr].concat();
        let printed = String::from_utf8_lossy(&printed);
        assert!(printed.contains(text), "{command}: no '{text}' in: {printed}");
    }

    fn bash(&self, commands: &str) -> Command {
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", commands]).current_dir(&self.directory);
        command.env_clear().envs(self.environment.iter().cloned()).stdin(Stdio::null());
        command
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Some(shell) = &mut self.shell {
            // `wait` first closes the shell's input. The shell's exit status is irrelevant.
            _ = shell.wait();
        }
    }
}

/// Fails unless all these programs are installed.
pub(crate) fn require(programs: &[&str]) -> io::Result<()> {
    match programs.iter().find(|name| !search_path().iter().any(|it| it.join(name).is_file())) {
        Some(name) => Err(io::Error::other(format!("{name} is missing: install it"))),
        None => Ok(()),
    }
}

/// `ip` is often outside the path of ordinary users.
fn search_path() -> Vec<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).chain(["/usr/sbin".into()]).collect()
}

/// What the commands print goes to standard error, which leaves the pipe to the epilogue.
const PROLOGUE: &str = "exec 3>&1 >&2; trap 'exec 2>/dev/null; kill -9 $(jobs -p); wait' EXIT";

/// Sends the variables and an empty entry, and waits for the end of the input.
const EPILOGUE: &str = r"env -0 >&3; printf '\0' >&3; read -r _ || true";
