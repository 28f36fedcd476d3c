//! The error of a host that cannot start on this machine.

use crate::api::error::{Error, Reason};

/// Builds the error for a host that cannot start because of the operating system or its settings.
pub(super) fn os_error(message: String) -> Error {
    Error::Rejected(Reason::System(message))
}
