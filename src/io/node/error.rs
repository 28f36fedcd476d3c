//! Why a node did not start.

use std::io;
use std::path::PathBuf;

use sunstar_base::CoreId;
use sunstar_peering::SettingMismatch;
use sunstar_reactor::RecoverError;

use super::preflight::PreflightError;
use crate::data_dir::{DataDirError, LoadError, RecoverFilesError};

/// Why a node failed to start or to keep running.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// A preflight check of the machine, the settings or the data directory failed.
    #[error(transparent)]
    Preflight(#[from] PreflightError),
    /// A core cannot read its data.
    #[error("core {core}: {source}")]
    RecoverFiles {
        /// The core that failed.
        core: CoreId,
        /// Why the data cannot be read.
        source: RecoverFilesError,
    },
    /// A core cannot rebuild its state from its log and snapshots.
    #[error("core {core} cannot go on from what is in `{}`: {source}", directory.display())]
    RecoverCore {
        /// The core that failed.
        core: CoreId,
        /// The core's directory.
        directory: PathBuf,
        /// Why the reactor cannot start.
        source: RecoverError,
    },
    /// An operating system error prevented a core from starting.
    #[error("core {core} cannot start: {source}")]
    CoreStartFailed {
        /// The core that failed.
        core: CoreId,
        /// The system's error.
        source: io::Error,
    },
    /// The existing cluster was bootstrapped with a different number of groups or of lanes (Raft logs per group).
    #[error(transparent)]
    SettingMismatch(#[from] SettingMismatch),
    /// The node began to bootstrap a cluster that already exists. Its data directory was cleared.
    #[error("the cluster exists already: start this node again")]
    ClusterExists,
    /// An operating system error prevented the process from starting.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
}

impl From<DataDirError> for RunError {
    fn from(error: DataDirError) -> Self {
        Self::Preflight(error.into())
    }
}

impl From<LoadError> for RunError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::DataDir(error) => error.into(),
            LoadError::RecoverFiles { core, source } => Self::RecoverFiles { core, source },
            LoadError::RecoverCore { core, directory, source } => {
                Self::RecoverCore { core, directory, source }
            }
        }
    }
}
