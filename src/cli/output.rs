//! Standard output and standard error, without the panic of `println!` when a write fails.
//!
//! Standard output carries a command's result, so its loss fails the command. The command first runs to its end, since
//! it may be in the middle of a change. A message that standard error does not take is dropped.

use std::fmt::Arguments;
use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;
use std::sync::OnceLock;

/// Set once a write to standard output has failed. Nothing is written after that, so the result has no gap.
static RESULT_LOST: OnceLock<()> = OnceLock::new();

/// The function that takes messages in place of standard error.
static MESSAGE_SINK: OnceLock<fn(&[u8])> = OnceLock::new();

/// Prints a part of the command's result, like `print!`.
#[macro_export]
macro_rules! out {
    ($($format:tt)+) => { $crate::output::write_result(format_args!($($format)+)) };
}

/// Prints a line of the command's result, like `println!`.
#[macro_export]
macro_rules! outln {
    ($($format:tt)+) => { $crate::out!("{}\n", format_args!($($format)+)) };
}

/// Prints a message, like `eprintln!`.
#[macro_export]
macro_rules! errln {
    ($($format:tt)+) => { $crate::output::write_message(format_args!($($format)+)) };
}

/// Writes to standard output, and records a failure for [`exit_code`].
pub fn write_result(text: Arguments<'_>) {
    let mut output = io::stdout().lock();
    if RESULT_LOST.get().is_none()
        && let Err(error) = output.write_fmt(text).and_then(|()| output.flush())
    {
        _ = RESULT_LOST.set(());
        // A reader such as `head` leaves on purpose.
        if error.kind() != ErrorKind::BrokenPipe {
            errln!("sunstar: standard output: {error}. The command runs, but its output is lost");
        }
    }
}

/// Writes a line to standard error, if that takes it.
pub fn write_message(text: Arguments<'_>) {
    let line = format!("{text}\n");
    match MESSAGE_SINK.get() {
        Some(sink) => sink(line.as_bytes()),
        None => _ = io::stderr().write_all(line.as_bytes()),
    }
}

/// Passes all further messages to `sink`. Only the first call has an effect.
pub fn redirect_messages(sink: fn(&[u8])) {
    _ = MESSAGE_SINK.set(sink);
}

/// Returns a command's own exit code, or 1 if it has succeeded but its result could not be written.
pub fn exit_code(own: ExitCode) -> ExitCode {
    if own == ExitCode::SUCCESS && RESULT_LOST.get().is_some() { ExitCode::FAILURE } else { own }
}
