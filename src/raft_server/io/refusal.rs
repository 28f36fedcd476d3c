//! The error of a host that cannot start on this machine.

use crate::api::error::{Error, Reason};

/// The operating system, or a setting for it, keeps a host from starting.
pub(super) fn refusal(message: String) -> Error {
    Error::Rejected(Reason::System(message))
}
