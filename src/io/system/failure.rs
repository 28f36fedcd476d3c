//! Handling of transient and fatal I/O errors.

use std::fmt::Display;
use std::io;

use super::message_log::MessageLog;

/// Logs `error` and aborts, after a system failure that leaves the node unable to keep its guarantees.
pub(crate) fn die(context: &str, error: &dyn Display) -> ! {
    tracing::error!(%error, "{context} failed: the process stops at once; restart it once the cause is removed");
    // The crash handler drains the log.
    std::process::abort();
}

/// Ends the process once its last log lines are out.
pub(crate) fn exit(code: i32) -> ! {
    MessageLog::drain();
    std::process::exit(code);
}

/// Whether an I/O error means that the disk or a quota is full, so that a later attempt may
/// succeed.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
