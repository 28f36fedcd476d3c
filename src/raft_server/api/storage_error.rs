//! Why a storage cannot be used.

use std::io;
use std::sync::Arc;

/// Why a storage cannot be opened, read or written. None of these is ever answered by dropping stored data.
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
        /// The file, log or snapshot.
        what: String,
        /// What is wrong with it.
        detail: String,
    },
    /// The storage is sound, but not this host's to use: another node's, in use, or of a later format.
    #[error("{what} cannot be used: {detail}")]
    Unusable {
        /// The directory or file.
        what: String,
        /// Why, and what to do.
        detail: String,
    },
}

impl StorageError {
    /// The system refused `action`.
    pub fn io(action: impl Into<String>, source: io::Error) -> Self {
        Self::Io { action: action.into(), source: Arc::new(source) }
    }

    /// `what` is damaged.
    pub fn damaged(what: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::Damaged { what: what.into(), detail: detail.into() }
    }
}
