//! Why a node did not start.

use std::io;
use std::path::PathBuf;

use sunstar_base::CoreId;
use sunstar_peering::OtherSetting;
use sunstar_reactor::RecoverError;

use super::preflight::PreflightError;
use crate::data_dir::{DataDirError, LoadError, RecoverFilesError};

/// Why a node did not start, or did not go on.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The machine, the settings or the data directory are unfit.
    #[error(transparent)]
    Preflight(#[from] PreflightError),
    /// A core cannot read its data.
    #[error("core {core}: {source}")]
    RecoverFiles {
        /// The core.
        core: CoreId,
        /// Why the data cannot be read.
        source: RecoverFilesError,
    },
    /// A core's reactor cannot start from its data.
    #[error("core {core} cannot go on from what is in `{}`: {source}", directory.display())]
    Recover {
        /// The core.
        core: CoreId,
        /// The core's directory.
        directory: PathBuf,
        /// Why the reactor cannot start.
        source: RecoverError,
    },
    /// The system refused something a core needs.
    #[error("core {core} cannot start: {source}")]
    Core {
        /// The core.
        core: CoreId,
        /// The system's error.
        source: io::Error,
    },
    /// The running cluster began with another number of groups or lanes.
    #[error(transparent)]
    OtherSetting(#[from] OtherSetting),
    /// The node had begun to found a cluster that exists already. Its data directory is empty again.
    #[error("the cluster exists already: start this node again")]
    StartOver,
    /// The system refused something the process needs.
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
            LoadError::Recover { core, directory, source } => {
                Self::Recover { core, directory, source }
            }
        }
    }
}
