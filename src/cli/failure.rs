//! The error type of subcommands: a message and an exit code.

use std::fmt::Display;
use std::process::ExitCode;

/// Why a command ended early: what to print, and the exit code.
#[derive(Debug)]
pub struct Failure {
    /// The message, with the cause and the remedy.
    pub text: String,
    /// The exit code: 2 for invalid usage or configuration, 3 for no response, 4 for a missing key, 1 otherwise.
    pub exit_code: u8,
    /// Whether the message already tells the user what to do about partly written data, so callers add no advice.
    pub has_cleanup_hint: bool,
}

impl Failure {
    /// Creates a failure with the given message and exit code.
    pub fn new(cause: impl Display, exit_code: u8) -> Self {
        Self { text: cause.to_string(), exit_code, has_cleanup_hint: false }
    }

    /// Creates a general failure, with exit code 1.
    pub fn general(cause: impl Display) -> Self {
        Self::new(cause, 1)
    }

    /// Creates a failure for a missing response, with exit code 3. The request may or may not have taken effect.
    pub fn no_response(cause: impl Display) -> Self {
        Self::new(cause, 3)
    }

    /// Creates a failure for invalid arguments or configuration, with exit code 2.
    pub fn usage(cause: impl Display) -> Self {
        Self::new(cause, 2)
    }

    /// Creates a failure for a missing key, with exit code 4.
    pub fn not_found(cause: impl Display) -> Self {
        Self::new(cause, 4)
    }

    /// Records that the error message already tells the user what to do about partly written data.
    #[must_use]
    pub fn mark_has_cleanup_hint(self) -> Self {
        Self { has_cleanup_hint: true, ..self }
    }

    /// Prints the message to standard error and returns the exit code.
    pub fn report(&self) -> ExitCode {
        crate::errln!("sunstar: {}", self.text);
        ExitCode::from(self.exit_code)
    }
}
