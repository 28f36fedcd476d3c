//! Crash reporting: logs the panic, and the entry and command that were being applied.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Cursor, Write};
use std::{panic, process, thread};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use sunstar_reactor::EntryBeingApplied;

use crate::system::MessageLog;
use crate::system::fatal_signals::install_crash_handler;

/// Installs hooks that log any panic and abort the process, because a dead core would leave its groups in an unknown state.
pub(super) fn install_crash_hooks() {
    install_crash_handler(report_current_entry);
    // The default hook is not called, because it would block on a standard error that nobody reads.
    panic::set_hook(Box::new(|info| {
        tracing::error!(panic = %info, "bug: the process stops");
        let (thread, backtrace) = (thread::current(), Backtrace::capture());
        let name = thread.name().unwrap_or_default();
        MessageLog::push(format!("thread '{name}' {info}\n").as_bytes());
        if backtrace.status() == BacktraceStatus::Captured {
            MessageLog::push(backtrace.to_string().as_bytes());
        }
        process::abort();
    }));
}

/// Drains the log, and reports the entry that the crashing thread was applying.
///
/// Runs in a signal handler. Logging needs the heap, which may
/// be exhausted or corrupt, so the essentials are first written to stderr without allocating. Trying to log afterwards
/// is harmless, as the process ends anyway.
fn report_current_entry(signal: i32) {
    let Some(entry) = EntryBeingApplied::take() else { return MessageLog::drain() };
    // There is nowhere to report a failed write to stderr.
    _ = write_to_stderr(&entry);
    MessageLog::drain();
    tracing::error!(
        group = %entry.group(),
        index = entry.index().0,
        command = entry.describe().map(tracing::field::display),
        id = entry.command().map(tracing::field::display),
        written_at = entry.timestamp().0 / 1_000_000,
        signal,
        "the node aborts in a log entry. If it does so at every start, see \"A command that crashes nodes\" in \
         docs/recovery.md"
    );
    MessageLog::drain();
}

fn write_to_stderr(entry: &EntryBeingApplied) -> io::Result<usize> {
    let mut line = Cursor::new([0; 256]);
    write!(line, "sunstar: aborted in entry {} of {}, ", entry.index().0, entry.group())?;
    match entry.command() {
        Some(id) => writeln!(line, "in command {id}")?,
        None => writeln!(line, "outside any command")?,
    }
    let length = usize::try_from(line.position()).unwrap_or(0);
    let stderr = io::stderr();
    if poll(&mut [PollFd::new(&stderr, PollFlags::OUT)], Some(&Timespec::default()))? == 0 {
        return Err(io::ErrorKind::WouldBlock.into());
    }
    Ok(rustix::io::write(stderr, &line.get_ref()[..length])?)
}
