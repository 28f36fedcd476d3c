//! Processes that a benchmark starts beside the nodes, and how Ctrl-C ends the waiting for them.

use std::ffi::OsStr;
use std::fmt::Display;
use std::io::{BufRead, BufReader, Lines};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use serde::de::DeserializeOwned;
use sunstar_testbed::process::log_tail;
use sunstar_testbed::wait::poll;
use sunstar_testbed::{Process, Signal};
use tempfile::TempDir;

use crate::cpu;
use crate::error::BenchError;

/// Set once the user wants an end. Registered before the first child starts, so that Ctrl-C ends
/// the children (they are of the same process group) but leaves this process to clean up.
#[derive(Clone, Debug)]
pub(crate) struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// Takes SIGINT and SIGTERM over.
    ///
    /// # Errors
    /// If the system refuses.
    pub(crate) fn register() -> Result<Self, BenchError> {
        let flag = Arc::new(AtomicBool::new(false));
        for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&flag))
                .map_err(BenchError::io("taking signals over"))?;
        }
        Ok(Self(flag))
    }

    /// # Errors
    /// `Interrupted` once a signal came.
    pub(crate) fn check(&self) -> Result<(), BenchError> {
        if self.0.load(Ordering::Relaxed) { Err(BenchError::Interrupted) } else { Ok(()) }
    }

    /// Says `Interrupted` where an error is but the consequence: the children got the signal too.
    ///
    /// # Errors
    /// As `result`, or `Interrupted`.
    pub(crate) fn explain<T>(&self, result: Result<T, BenchError>) -> Result<T, BenchError> {
        result.map_err(|error| self.check().err().unwrap_or(error))
    }

    /// Runs a program to its end, which may take minutes; what it said. One that is not waited for any longer ends
    /// with this process.
    ///
    /// # Errors
    /// `Interrupted`, or what the system says.
    pub(crate) fn output(&self, name: &str, command: &mut Command) -> Result<Output, BenchError> {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = Process::spawn(command).map_err(BenchError::io(format!("starting {name}")))?;
        let (done, output) = mpsc::channel();
        // Nobody listens any more after an interrupt.
        std::thread::spawn(move || done.send(child.wait_with_output()));
        loop {
            match output.recv_timeout(LOOK_EVERY) {
                Ok(output) => return output.map_err(BenchError::io(format!("running {name}"))),
                Err(_) => self.check()?,
            }
        }
    }

    /// Waits until `condition` holds.
    ///
    /// # Errors
    /// `Failed` with `what` when `patience` has passed, `Interrupted`, or what `condition` says.
    pub(crate) fn wait_until(
        &self,
        what: &str,
        patience: Duration,
        mut condition: impl FnMut() -> Result<bool, BenchError>,
    ) -> Result<(), BenchError> {
        let attempt = || {
            let holds = self.check().and_then(|()| condition());
            holds.map(|holds| holds.then_some(())).transpose()
        };
        poll(patience, attempt)
            .unwrap_or_else(|| Err(BenchError::Failed(format!("{what}: not within {patience:?}"))))
    }
}

/// How often it is looked whether the user wants an end.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// A server process with its output in a file. Killed when dropped.
#[derive(Debug)]
pub(crate) struct Server {
    child: Process,
    command: Box<Command>,
    name: String,
    log: PathBuf,
}

impl Server {
    /// Starts `program`, its output appended to the file `log`.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(crate) fn start(
        name: impl Into<String>,
        program: &Path,
        arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
        log: &Path,
    ) -> Result<Self, BenchError> {
        let name = name.into();
        let mut command = Box::new(Command::new(program));
        let child = Process::spawn_logged(command.args(arguments), log)
            .map_err(BenchError::io(format!("starting {name}")))?;
        Ok(Self { child, command, name, log: log.to_owned() })
    }

    pub(crate) fn kill(&mut self) {
        self.child.kill();
    }

    /// Sends SIGTERM, and waits until it has ended.
    pub(crate) fn terminate(mut self) {
        self.child.signal(Signal::TERM);
        self.child.await_exit();
    }

    /// Kills it, if it runs, and starts it as before.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(crate) fn restart(&mut self) -> Result<(), BenchError> {
        self.kill();
        self.child = Process::spawn_logged(&mut self.command, &self.log)
            .map_err(BenchError::io(format!("restarting {}", self.name)))?;
        Ok(())
    }

    /// Its process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.pid()
    }

    /// Its resident memory.
    pub(crate) fn resident_bytes(&self) -> u64 {
        self.child.resident_bytes()
    }

    /// # Errors
    /// If it has ended, with the end of its log.
    pub(crate) fn check_alive(&mut self) -> Result<(), BenchError> {
        self.child.exit_status().map_or(Ok(()), |status| Err(ended(&self.name, status, &self.log)))
    }
}

/// The error for a server that has ended by itself.
pub(crate) fn ended(name: &str, status: ExitStatus, log: &Path) -> BenchError {
    BenchError::Failed(format!("{name} ended with {status}; its log ends:\n{}", log_tail(log)))
}

/// A client or a node of the floor, in a process that says lines on its standard output. Killed when dropped.
#[derive(Debug)]
pub(crate) struct Driver {
    child: Process,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Driver {
    /// Starts this program anew with `arguments`.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(crate) fn start(
        arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> Result<Self, BenchError> {
        Self::spawn(Command::new(own_program()?).args(arguments))
    }

    /// Starts another program that says the same lines.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(crate) fn spawn(command: &mut Command) -> Result<Self, BenchError> {
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = Process::spawn(command).map_err(BenchError::io("starting a client"))?;
        let output = child.take_stdout().expect("asked for a pipe");
        Ok(Self { child, lines: BufReader::new(output).lines() })
    }

    /// Its process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.pid()
    }

    /// Waits for the next line, which must be `wanted`.
    ///
    /// # Errors
    /// If the client says something else, or ends instead: then it has said why on stderr.
    fn expect(&mut self, wanted: &str) -> Result<(), BenchError> {
        let line = self.line()?;
        if line == wanted { Ok(()) } else { Err(misunderstood(&line, &wanted)) }
    }

    /// Waits for the next line, which must be the result.
    ///
    /// # Errors
    /// If the client says something else, or ends instead: then it has said why on stderr.
    pub(crate) fn result<T: DeserializeOwned>(&mut self) -> Result<T, BenchError> {
        let line = self.line()?;
        serde_json::from_str(&line).map_err(|error| misunderstood(&line, &error))
    }

    /// Waits the measured window through; what the client measured, and the CPU time that `pids` used
    /// meanwhile.
    ///
    /// # Errors
    /// If the client ends early, or one of them is gone.
    pub(crate) fn watch<T: DeserializeOwned>(
        &mut self,
        pids: &[u32],
    ) -> Result<(T, Duration), BenchError> {
        let (result, seconds) = self.watch_each(pids)?;
        Ok((result, seconds.into_iter().map(Duration::from_secs_f64).sum()))
    }

    /// Like `watch`, with the CPU seconds of each of `pids`.
    ///
    /// # Errors
    /// If the client ends early, or one of them is gone.
    pub(crate) fn watch_each<T: DeserializeOwned>(
        &mut self,
        pids: &[u32],
    ) -> Result<(T, Vec<f64>), BenchError> {
        self.expect("begin")?;
        let ((), seconds) = cpu::during_each(pids, || self.expect("end"))?;
        Ok((self.result()?, seconds))
    }

    fn line(&mut self) -> Result<String, BenchError> {
        self.lines
            .next()
            .ok_or_else(|| BenchError::Failed("the client ended early".into()))?
            .map_err(BenchError::io("reading from the client"))
    }
}

fn misunderstood(line: &str, wanted: &dyn Display) -> BenchError {
    BenchError::Failed(format!("the client said {line:?}: {wanted}"))
}

/// Returns what `program` prints for one `argument`, such as `--version`.
///
/// # Errors
/// `Missing`, with the `remedy`.
pub(crate) fn consult(program: &Path, argument: &str, remedy: &str) -> Result<String, BenchError> {
    match Command::new(program).arg(argument).output() {
        Ok(output) if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        }
        _ => Err(BenchError::Missing(format!("`{}` cannot be run; {remedy}", program.display()))),
    }
}

/// The first word of `text` that is a version number, such as `9.1.0`; failing that, all of it.
pub(crate) fn version_in(text: &str) -> &str {
    let mut words = text.split([' ', '=', '\n']);
    words.find(|word| word.starts_with(|first: char| first.is_ascii_digit())).unwrap_or(text)
}

/// This program's file.
///
/// # Errors
/// If the system does not say.
pub(crate) fn own_program() -> Result<PathBuf, BenchError> {
    std::env::current_exe().map_err(BenchError::io("finding this program's file"))
}

/// Makes a directory of its own under `parent`, removed when dropped.
///
/// # Errors
/// If the file system refuses.
pub(crate) fn directory_in(parent: &Path) -> Result<TempDir, BenchError> {
    let what = || BenchError::io(parent.display().to_string());
    std::fs::create_dir_all(parent).map_err(what())?;
    let parent = Path::canonicalize(parent).map_err(what())?;
    tempfile::Builder::new().prefix("sunstar-bench-").tempdir_in(&parent).map_err(what())
}
