//! What becomes of a command when the gateway looks at it.

use super::failure::{Code, Failure};

/// What became of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It is answered.
    Done,
    /// It is in flight.
    Begun,
    /// It was answered with an error before anything was done for it.
    Rejected,
    /// It is to be tried again when what is in flight has its outcome.
    Wait,
}

/// Why a command cannot go on.
#[derive(Debug)]
pub(crate) enum Unresolved {
    /// It is to be looked at again.
    Wait,
    Failed(Failure),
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
