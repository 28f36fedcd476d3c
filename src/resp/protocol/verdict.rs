//! What becomes of a command when the gateway looks at it.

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
    Error(String),
}

impl<T: Into<String>> From<T> for Unresolved {
    fn from(error: T) -> Self {
        Self::Error(error.into())
    }
}
