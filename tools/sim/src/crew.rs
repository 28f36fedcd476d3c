//! Manages the worker processes: one per job, replaced when it exits.

use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc;

use sunstar_simulation::{Failure, Report, RunOptions};

use crate::worker::Order;

/// A process that runs seeds.
pub(crate) struct Worker {
    process: Option<Process>,
}

struct Process {
    child: Child,
    orders: ChildStdin,
    reports: BufReader<ChildStdout>,
}

impl Worker {
    pub(crate) const fn new() -> Self {
        Self { process: None }
    }

    /// Runs one seed in the worker process, and returns its report.
    ///
    /// # Errors
    /// If no process can be started.
    pub(crate) fn run(&mut self, order: &Order) -> io::Result<Report> {
        if self.process.is_none() {
            self.process = Some(Process::start()?);
        }
        let process = self.process.as_mut().expect("started above");
        let died = || Report { seed: order.seed, failure: Some(ended()), ..Report::default() };
        let report = process.ask(order).unwrap_or_else(died);
        if report.failure.is_some() {
            // The process may have panicked, so the next run gets a new one.
            self.process = None;
        }
        Ok(report)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

impl Process {
    fn start() -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--worker").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn()?;
        let orders = child.stdin.take().expect("piped");
        let reports = BufReader::new(child.stdout.take().expect("piped"));
        Ok(Self { child, orders, reports })
    }

    /// Sends an order, and returns the report, or `None` if the process exits first.
    fn ask(&mut self, order: &Order) -> Option<Report> {
        let line = serde_json::to_string(order).expect("plain data");
        writeln!(self.orders, "{line}").ok()?;
        let mut line = String::new();
        self.reports.read_line(&mut line).ok()?;
        serde_json::from_str(&line).ok()
    }
}

fn ended() -> Failure {
    Failure {
        what: "the process ended without a word".to_owned(),
        place: "the whole run".to_owned(),
        detail: "killed, or out of memory or stack: see --seed N --trace".to_owned(),
        ..Failure::default()
    }
}

/// Runs seeds on `jobs` workers while `more` returns true, each twice if `twice` is set. Passes every report
/// to `tell`.
///
/// # Errors
/// If workers cannot be started.
pub(crate) fn run_all(
    seeds: std::ops::Range<u64>,
    jobs: usize,
    limits: &RunOptions,
    twice: bool,
    more: &(dyn Fn() -> bool + Sync),
    tell: &mut dyn FnMut(Report),
) -> io::Result<()> {
    let next = AtomicU64::new(seeds.start);
    let broken = AtomicBool::new(false);
    let work = |reports: mpsc::Sender<io::Result<Report>>| {
        let mut worker = Worker::new();
        while more() && !broken.load(Relaxed) {
            let seed = next.fetch_add(1, Relaxed);
            if seed >= seeds.end {
                break;
            }
            let order = Order { seed, limits: limits.clone(), twice };
            if reports.send(worker.run(&order)).is_err() {
                break;
            }
        }
    };
    std::thread::scope(|scope| {
        let (sender, reports) = mpsc::channel();
        for _ in 0..jobs {
            let (sender, work) = (sender.clone(), &work);
            scope.spawn(move || work(sender));
        }
        drop(sender);
        let told = reports.iter().try_for_each(|report| report.map(&mut *tell));
        broken.store(true, Relaxed);
        told
    })
}
