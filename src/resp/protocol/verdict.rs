//! What becomes of a command when the gateway looks at it.

use super::failure::{Code, Failure};

/// What became of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The command is answered.
    Done,
    /// The command is in flight.
    Begun,
    /// The command was answered with an error before anything was done for it.
    Rejected,
    /// The command is to be executed again when what it waits for has happened.
    Wait,
}

/// What a handler returns if it uses `?`. An error's text becomes the command's reply.
pub(crate) type Handled = Result<Verdict, Unresolved>;

/// Why a command cannot go on.
#[derive(Debug)]
pub(crate) enum Unresolved {
    /// The command has to wait, and is executed again later.
    Wait,
    Failed(Failure),
    /// A check has answered the command.
    Answered(Verdict),
}

impl From<Verdict> for Handled {
    fn from(verdict: Verdict) -> Self {
        Ok(verdict)
    }
}

impl From<Verdict> for Unresolved {
    fn from(verdict: Verdict) -> Self {
        if verdict == Verdict::Wait { Self::Wait } else { Self::Answered(verdict) }
    }
}

impl From<Failure> for Unresolved {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<String> for Unresolved {
    fn from(error: String) -> Self {
        Self::Failed(Failure::Redis(Code::Other, error))
    }
}

impl From<&str> for Unresolved {
    fn from(error: &str) -> Self {
        error.to_owned().into()
    }
}
