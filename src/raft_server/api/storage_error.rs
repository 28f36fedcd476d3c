//! Why a storage cannot be used.

use std::io;
use std::sync::Arc;

/// Why a storage cannot be opened, read or written. These errors are never handled by dropping stored data.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The operating system reported an error.
    #[error("cannot {action}: {source}")]
    Io {
        /// What was tried, with the file's name: "write /data/segment-3.log".
        action: String,
        /// The system's error.
        source: Arc<io::Error>,
    },
    /// Something that was durable is damaged or missing.
    #[error(
        "{what} is damaged: {detail}. If a majority of each group is sound, move this host's data aside and start it \
         empty, and the others restore it"
    )]
    Damaged {
        /// The name of the damaged file, log or snapshot.
        what: String,
        /// A description of the damage.
        detail: String,
    },
    /// The storage is intact, but belongs to another node, is in use, or has a later format.
    #[error("{what} cannot be used: {detail}")]
    Unusable {
        /// The path of the unusable directory or file.
        what: String,
        /// Why the storage is unusable, and how to fix that.
        detail: String,
    },
}

impl StorageError {
    /// Creates an error for an `action` that the operating system failed.
    pub fn io(action: impl Into<String>, source: io::Error) -> Self {
        Self::Io { action: action.into(), source: Arc::new(source) }
    }

    /// Creates an error that reports `what` as damaged.
    pub fn damaged(what: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::Damaged { what: what.into(), detail: detail.into() }
    }
}
