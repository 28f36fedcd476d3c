//! Child processes that do not outlive their owner.
//!
//! Dropping a [`Process`] kills it. In case this process is killed or aborts, each child has a watchdog: a shell
//! that waits for the end of a pipe which only this process holds open, and then kills the child. The kernel's
//! parent-death signal would need unsafe code, and comes as soon as the starting *thread* ends.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Output, Stdio};

pub use rustix::process::Signal;
use rustix::process::{Pid, Resource, Rlimit, WaitId, WaitIdOptions};

use crate::wait::wait_for;

/// A child process. It is killed when this is dropped, and when this process ends.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// The watchdog, kept until the child is reaped. After that, the child's PID may be reused.
    watchdog: Option<Child>,
}

impl Process {
    /// Starts `command` as it is set up.
    ///
    /// # Errors
    /// If it cannot be started; the error names the program.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let child = command.spawn().map_err(|error| named(command.get_program(), &error))?;
        let mut process = Self { child, watchdog: None };
        let watchdog = Command::new("/bin/sh")
            .args(["-c", "read -r _; kill -9 \"$0\"", &process.pid().to_string()])
            // Ctrl-C must not kill the watchdog before it has killed the child.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        process.watchdog = Some(watchdog.map_err(|error| named("/bin/sh", &error))?);
        Ok(process)
    }

    /// Starts `command` without input, and with both outputs appended to the file `log`.
    ///
    /// # Errors
    /// If the log cannot be opened, or the program cannot be started.
    pub fn spawn_logged(command: &mut Command, log: &Path) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(log);
        let file = file.map_err(|error| named(log, &error))?;
        Self::spawn(command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file))
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Takes its standard input, if that is piped.
    pub fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// Takes its standard output, if that is piped.
    pub fn take_stdout(&mut self) -> Option<ChildStdout> {
        self.child.stdout.take()
    }

    /// Sends a signal, unless the process is known to have exited.
    pub fn signal(&self, signal: Signal) {
        if self.watchdog.is_some() {
            rustix::process::kill_process(Pid::from_child(&self.child), signal).expect(OURS);
        }
    }

    /// Sends SIGSTOP, and waits until all its threads stand still: a signal takes effect some time after it is sent.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        let wait = || rustix::process::waitid(WaitId::Pid(Pid::from_child(&self.child)), options);
        rustix::io::retry_on_intr(wait).expect(OURS);
    }

    /// Sends SIGKILL, and waits until it is gone.
    pub fn kill(&mut self) -> ExitStatus {
        self.child.kill().expect(OURS);
        self.wait()
    }

    /// Returns the exit status, if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect(OURS).map(|_| self.wait())
    }

    /// Waits for the process to exit by itself.
    ///
    /// # Panics
    /// If it does not within [`TIMEOUT`](crate::wait::TIMEOUT).
    #[track_caller]
    pub fn await_exit(&mut self) -> ExitStatus {
        wait_for(&format!("process {} ends", self.pid()), || self.exit_status())
    }

    /// Waits without a timeout for the process to exit, and returns its piped output.
    ///
    /// # Errors
    /// If a pipe cannot be read.
    pub fn wait_with_output(mut self) -> io::Result<Output> {
        let (stdout, stderr) = (self.child.stdout.take(), self.child.stderr.take());
        let (stdout, stderr) = std::thread::scope(|scope| {
            let stderr = scope.spawn(|| read_all(stderr));
            (read_all(stdout), stderr.join().expect("reading does not panic"))
        });
        Ok(Output { stdout: stdout?, stderr: stderr?, status: self.wait() })
    }

    /// Limits the process to `count` open file descriptors.
    pub fn limit_descriptors(&self, count: u64) {
        let limit = Rlimit { current: Some(count), maximum: Some(count) };
        let pid = Some(Pid::from_child(&self.child));
        rustix::process::prlimit(pid, Resource::Nofile, limit).expect(OURS);
    }

    /// Returns the resident memory of the process, in bytes.
    ///
    /// # Panics
    /// If it has ended.
    pub fn resident_bytes(&self) -> u64 {
        let resident = self.status_field("VmRSS").expect("a process that runs");
        resident.trim_end_matches(" kB").parse::<u64>().expect("as proc(5) says") << 10
    }

    /// Returns whether the process handles `signal`. That is false in its first milliseconds, and true once
    /// it no longer exists.
    pub fn catches(&self, signal: Signal) -> bool {
        let mask = self.status_field("SigCgt").and_then(|it| u64::from_str_radix(&it, 16).ok());
        mask.is_none_or(|mask| mask >> (signal.as_raw() - 1) & 1 == 1)
    }

    /// A field of its `/proc/PID/status`.
    pub fn status_field(&self, name: &str) -> Option<String> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).ok()?;
        let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        Some(value.trim().to_owned())
    }

    fn wait(&mut self) -> ExitStatus {
        let status = self.child.wait().expect(OURS);
        if let Some(mut watchdog) = self.watchdog.take() {
            // The watchdog is killed first, because `wait` closes its pipe and would trigger it.
            watchdog.kill().and_then(|()| watchdog.wait()).expect(OURS);
        }
        status
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A command for `program` without the testbed's own variables: a server warns of unknown ones named `SUNSTAR_…`.
/// Nor does it get the login that the user's shell has for a real cluster.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let is_login =
            ["SUNSTAR_PASSWORD", "SUNSTAR_USER", "SUNSTAR_CACERT"].iter().any(|it| name == *it);
        if is_login || name.as_encoded_bytes().starts_with(b"SUNSTAR_TESTBED_") {
            command.env_remove(name);
        }
    }
    command
}

/// The last lines of a log, for an error's text.
pub fn log_tail(log: &Path) -> String {
    let bytes = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
}

fn read_all(pipe: Option<impl Read>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    pipe.map(|mut pipe| pipe.read_to_end(&mut bytes)).transpose()?;
    Ok(bytes)
}

fn named(path: impl AsRef<Path>, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("`{}`: {error}", path.as_ref().display()))
}

const OURS: &str = "it is our child";
const TAIL_LINES: usize = 40;

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    fn sleeper() -> Process {
        Process::spawn(Command::new("/bin/sh").args(["-c", "read -r _"]).stdin(Stdio::piped()))
            .unwrap()
    }

    #[test]
    fn a_dropped_process_is_gone_with_its_watchdog() {
        let process = sleeper();
        let pids = [process.pid(), process.watchdog.as_ref().unwrap().id()];
        drop(process);
        assert!(pids.iter().all(|pid| !Path::new(&format!("/proc/{pid}")).exists()));
    }

    #[test]
    fn a_paused_process_is_killed_when_the_pipe_to_its_watchdog_closes() {
        let mut process = sleeper();
        process.pause();
        assert_eq!(process.status_field("State").unwrap(), "T (stopped)");
        // The kernel also closes this pipe when the parent process exits.
        drop(process.watchdog.as_mut().unwrap().stdin.take());
        assert_eq!(process.await_exit().signal(), Some(Signal::KILL.as_raw()));
    }

    #[test]
    fn a_missing_program_is_named() {
        let error = Process::spawn(&mut Command::new("/nonexistent/program")).unwrap_err();
        assert!(error.to_string().contains("`/nonexistent/program`"), "{error}");
    }

    #[test]
    fn a_tail_holds_the_last_lines_only() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines: Vec<_> = (0..65).map(|line| format!("line {line}")).collect();
        std::fs::write(file.path(), lines.join("\n")).unwrap();
        let tail = log_tail(file.path());
        assert!(tail.starts_with("line 25\n") && tail.ends_with("line 64"), "{tail}");
    }
}
