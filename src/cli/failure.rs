//! Why a command ended without doing what it was asked, for people and for scripts.

use std::fmt::Display;
use std::process::ExitCode;

/// Why a command ended early: what to print, and the exit code.
#[derive(Debug)]
pub struct Failure {
    /// Cause and remedy.
    pub text: String,
    /// 2 for what was typed or configured, 3 if nobody answers, 4 for a key that does not exist, 1 for the rest.
    pub code: u8,
    /// The remedy already allows for what the command has left behind, so no caller adds to it.
    pub covers_leftovers: bool,
}

impl Failure {
    /// A failure with this exit code.
    pub fn new(cause: impl Display, code: u8) -> Self {
        Self { text: cause.to_string(), code, covers_leftovers: false }
    }

    /// Something that was tried did not work.
    pub fn failed(cause: impl Display) -> Self {
        Self::new(cause, 1)
    }

    /// Nobody answers: what was asked for may have happened or not.
    pub fn unreachable(cause: impl Display) -> Self {
        Self::new(cause, 3)
    }

    /// What was asked for cannot be.
    pub fn usage(cause: impl Display) -> Self {
        Self::new(cause, 2)
    }

    /// The key does not exist.
    pub fn not_found(cause: impl Display) -> Self {
        Self::new(cause, 4)
    }

    /// Sets [`Self::covers_leftovers`].
    #[must_use]
    pub fn covering_leftovers(self) -> Self {
        Self { covers_leftovers: true, ..self }
    }

    /// Prints the cause and gives the exit code.
    pub fn report(&self) -> ExitCode {
        eprintln!("sunstar: {}", self.text);
        ExitCode::from(self.code)
    }
}
