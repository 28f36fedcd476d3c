//! Why a node did not start.

use std::io;
use std::path::PathBuf;

use sunstar_base::{CoreId, NodeId};
use sunstar_peering::OtherGroups;
use sunstar_reactor::RecoverError;

use super::preflight::PreflightError;
use crate::data_dir::{DataDirError, LoadError, RecoverFilesError};

/// Why a node did not start, or did not go on.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// It cannot start here.
    #[error(transparent)]
    Preflight(#[from] PreflightError),
    /// A core cannot read its data.
    #[error("core {core}: {source}")]
    RecoverFiles {
        /// The core.
        core: CoreId,
        /// Why.
        source: RecoverFilesError,
    },
    /// A core's reactor cannot start from its data.
    #[error("core {core} cannot go on from what is in `{}`: {source}", directory.display())]
    Recover {
        /// The core.
        core: CoreId,
        /// Its directory.
        directory: PathBuf,
        /// Why.
        source: RecoverError,
    },
    /// The system refused something a core needs.
    #[error("core {core} cannot start: {source}")]
    Core {
        /// The core.
        core: CoreId,
        /// What it said.
        source: io::Error,
    },
    /// The cluster that runs has another number of groups.
    #[error(transparent)]
    OtherGroups(#[from] OtherGroups),
    /// The cluster that runs began with another number of lanes.
    #[error(
        "{node} runs with --lanes {theirs}, which is fixed at a cluster's first start, and this node is to have \
         {ours}: leave --lanes out, or set it to {theirs}"
    )]
    OtherLanes {
        /// A node of that cluster.
        node: NodeId,
        /// Its lanes.
        theirs: u16,
        /// Those that this node was given.
        ours: u16,
    },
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
