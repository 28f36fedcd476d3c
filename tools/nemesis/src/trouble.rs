//! The errors that end a run early.

use std::io;
use std::path::Path;

use sunstar_disks::DiskError;

pub(crate) type Result<T, E = Trouble> = std::result::Result<T, E>;

/// An error that ends a run early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Trouble {
    /// An operation on a disk, a network, a file or a program failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// This machine cannot make a fault.
    #[error("{kind} cannot be done on this machine: {why}; leave it out with --without {kind}")]
    Unable {
        /// The fault.
        kind: &'static str,
        /// What is missing.
        why: String,
    },
    /// The cluster violated a guarantee.
    #[error("BROKEN: {0}")]
    Broken(String),
    /// Ctrl-C.
    #[error("interrupted")]
    Interrupted,
    /// The command line is invalid.
    #[error("{0}")]
    Usage(String),
}

impl Trouble {
    /// Returns the exit code. A violation gives 1, like a failed check in the report.
    pub(crate) const fn exit_code(&self) -> u8 {
        match self {
            Self::Broken(_) => 1,
            Self::Interrupted => 130,
            Self::Disk(_) | Self::Unable { .. } | Self::Usage(_) => 2,
        }
    }

    /// Appends the last `ctl` output to the message of a violation.
    pub(crate) fn with(self, said: &str) -> Self {
        match self {
            Self::Broken(what) => Self::Broken(format!("{what}: {}", said.trim())),
            other => other,
        }
    }
}

/// Returns a function that adds the attempted action and its path to an I/O error.
pub(crate) fn at(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Trouble {
    move |source| sunstar_disks::at(action, path)(source).into()
}
