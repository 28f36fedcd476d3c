//! The results of dispatching a command.

use super::failure::{ErrorClass, Failure};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The command is answered.
    Done,
    InFlight,
    /// The command was answered with an error before anything was done for it.
    Rejected,
    /// The command cannot run yet, and is executed again later.
    Wait,
}

/// The return type of a handler that uses `?`. An error's text becomes the command's reply.
pub(crate) type Handled = Result<Verdict, EarlyExit>;

#[derive(Debug)]
pub(crate) enum EarlyExit {
    /// The command has to wait, and is executed again later.
    Wait,
    Failed(Failure),
    Answered(Verdict),
}

impl From<Verdict> for Handled {
    fn from(status: Verdict) -> Self {
        Ok(status)
    }
}

impl From<Verdict> for EarlyExit {
    fn from(status: Verdict) -> Self {
        if status == Verdict::Wait { Self::Wait } else { Self::Answered(status) }
    }
}

impl From<Failure> for EarlyExit {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<String> for EarlyExit {
    fn from(error: String) -> Self {
        Self::Failed(Failure::Redis(ErrorClass::Other, error))
    }
}

impl From<&str> for EarlyExit {
    fn from(error: &str) -> Self {
        error.to_owned().into()
    }
}
