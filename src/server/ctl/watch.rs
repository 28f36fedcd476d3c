//! Prints a command's output once, or repeatedly with `--watch`.

use std::io::{ErrorKind, IsTerminal, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, ArgMatches};
use sunstar_cli::{duration_flag, errln, wants_json};
use sunstar_remote::admin_request::AdminError;

#[derive(Debug, Default)]
pub(crate) struct CommandOutput {
    /// The text for standard output.
    pub(crate) text: String,
    pub(crate) error: Option<String>,
    pub(crate) exit_code: u8,
}

impl CommandOutput {
    /// Builds the output for a failed request.
    pub(crate) fn from_error(error: &AdminError, as_json: bool) -> Self {
        let text = if as_json { format!("{}\n", error.json()) } else { String::new() };
        Self { text, error: Some(error.text()), exit_code: error.exit_code() }
    }
}

pub(super) fn watch_flag() -> Arg {
    let flag =
        duration_flag("watch").help("Refresh at this interval (default 2) until interrupted");
    flag.num_args(0..=1).require_equals(true).default_missing_value("2")
}

/// Returns the interval of `--watch`. `None` also if the command has no such flag.
fn watch_interval(matches: &ArgMatches) -> Option<Duration> {
    let &seconds = matches.try_get_one::<u64>("watch").ok().flatten()?;
    Some(Duration::from_secs(seconds.max(1)))
}

/// Like [`print_or_watch`], for a command that succeeds whenever `query` gets an answer.
pub(crate) fn print_answer(
    matches: &ArgMatches,
    mut query: impl FnMut() -> Result<String, AdminError>,
) -> ExitCode {
    print_or_watch(matches, || match query() {
        Ok(text) => CommandOutput { text, ..CommandOutput::default() },
        Err(error) => CommandOutput::from_error(&error, wants_json(matches)),
    })
}

/// Prints the output of `render` once, or with `--watch` at intervals until interrupted.
pub(crate) fn print_or_watch(
    matches: &ArgMatches,
    mut render: impl FnMut() -> CommandOutput,
) -> ExitCode {
    let interval = watch_interval(matches);
    let is_screen = std::io::stdout().is_terminal();
    loop {
        let CommandOutput { text, error, exit_code } = render();
        let (clear, mut out) =
            (if interval.is_some() && is_screen { CLEAR_SCREEN } else { "" }, std::io::stdout());
        // Flush so that a pipe's reader gets the output now. A closed pipe is not an error.
        let is_read = match write!(out, "{clear}{text}").and_then(|()| out.flush()) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => {
                errln!("sunstar: cannot write the answer: {error}");
                return ExitCode::FAILURE;
            }
            written => written.is_ok(),
        };
        if let Some(error) = error {
            errln!("sunstar: {error}");
        }
        let Some(interval) = interval.filter(|_| is_read) else { return ExitCode::from(exit_code) };
        sleep(interval);
    }
}

#[expect(clippy::disallowed_methods, reason = "somebody watches, and wants to see it now and then")]
fn sleep(time: Duration) {
    std::thread::sleep(time);
}

/// The ANSI sequence that clears the screen and moves the cursor to the top.
const CLEAR_SCREEN: &str = "\u{1b}[H\u{1b}[2J";
