//! What a node says when a bug ends it: the panic, and the entry and command that it was applying.

use std::io::{self, Cursor, Write};
use std::{panic, process};

use sunstar_reactor::CurrentEntry;

use crate::system::fatal_signals::on_fatal_signal;

/// Installs hooks that log any panic and end the process: a dead core would leave its groups in
/// doubt.
pub(super) fn report_crashes() {
    on_fatal_signal(report_entry);
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        tracing::error!(panic = %info, "bug: the process stops");
        before(info);
        process::abort();
    }));
}

/// Reports the entry that the crashing thread was applying. Runs in a signal handler. The log needs
/// the heap, which may be exhausted or damaged, so a plain line with all that recovery needs goes
/// first. The process ends anyway, so nothing is lost by trying the log after that.
fn report_entry(signal: i32) {
    let Some(entry) = CurrentEntry::take() else { return };
    // A failure to write could not be reported either.
    _ = write_plainly(&entry);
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
}

fn write_plainly(entry: &CurrentEntry) -> io::Result<usize> {
    let mut line = Cursor::new([0; 256]);
    write!(line, "sunstar: aborted in entry {} of {}, ", entry.index().0, entry.group())?;
    match entry.command() {
        Some(id) => writeln!(line, "in command {id}")?,
        None => writeln!(line, "outside any command")?,
    }
    let length = usize::try_from(line.position()).unwrap_or(0);
    Ok(rustix::io::write(io::stderr(), &line.get_ref()[..length])?)
}
